/* See notices.h. */
#include "daemon/status/notices.h"

#include <stdio.h>

#include "lib/wire/handshake.h"

static const struct
{
    const char *cause, *why, *remedy;
} notices[NOTICES] = {
    [NOTICE_RELOAD] = {"reload_failed", "could not reload its settings",
                       "correct them and reload again; it keeps the old ones for now, but could not restart"},
    [NOTICE_SETTINGS_IGNORED] = {"settings_ignored", "ignores some of the cluster's settings",
                                 "change the node's own settings or the cluster's; 'flotilla config' shows both"},
    [NOTICE_SETTINGS_UNCLEAR] = {"settings_unclear", "keeps everything, because a setting is unclear",
                                 "give it a unit where it is set; for the cluster's, use 'flotilla config set'"},
    [NOTICE_SETTINGS_UNSAVED] = {"settings_unsaved", "cannot save the cluster's settings for its next start",
                                 "make its directory writable, or free some disk space"},
    [NOTICE_ARCHIVE_ABSENT] = {"archive_absent", "has no archive, and makes no backups as leader",
                               "run 'flotilla config set archive URL'; or, to do without, remove it from all nodes' "
                               "own settings and run 'flotilla config unset archive'"},
    [NOTICE_ARCHIVE_UNWRITABLE] = {"archive_unwritable", "could not write the archive as leader",
                                   "check its keys, mounts and network before it is elected"},
    [NOTICE_ARCHIVE_CLEAR] = {"archive_clear", "cannot keep the archive encrypted", "upgrade or remove that member"},
    [NOTICE_DNS] = {"dns", "has trouble with DNS",
                    "check that name, and the name servers in this machine's /etc/resolv.conf"},
    [NOTICE_LOOPBACK] = {"name_is_loopback", "listens on loopback only", LOOPBACK_REMEDY},
    [NOTICE_CLOCK] = {"clock_behind", "cannot use its certificate yet", "it works again once the clocks are right"},
    [NOTICE_AUTHORITY_EXPOSED] = {"authority_exposed", "uses an authority that a removed machine held",
                                  "run 'flotilla cert rotate'; until then that machine can pose as a node to clients"},
    [NOTICE_WAL_HELD] = {"wal_held", "cannot checkpoint", WAL_HELD_REMEDY},
    [NOTICE_MEMBER_TOO_OLD] = {"member_too_old", "refuses a member whose release is too old", HANDSHAKE_UPGRADE},
    [NOTICE_HISTORY_FILLING] = {"history_filling", "is fetching history that it has missed",
                                "keep the other nodes running until it has finished"},
    [NOTICE_HISTORY_MISSING] = {"history_missing", "could not fill a gap in its history",
                                HISTORY_MISSING_REMEDY},
    [NOTICE_HISTORY_MINORITY] = {"history_minority", "finds too few voters with a history of every database",
                                 "give them the same setting 'history', and free some disk space or raise "
                                 "history-bytes"}};

void notice_set(struct node_status *s, enum notice kind, const char *detail)
{
    snprintf(s->notices[kind], sizeof s->notices[kind], "%s", detail);
}

unsigned notices_each(const struct node_status *s, problem_cb *cb, void *data)
{
    char name[24], why[STATUS_PROBLEM_BYTES];
    unsigned n = 0;

    snprintf(name, sizeof name, "node %u", s->id);
    for (unsigned i = 0; i < NOTICES; i++) {
        if (s->notices[i][0] == '\0') {
            continue;
        }
        n++;
        snprintf(why, sizeof why, "%.60s: %.*s", notices[i].why, STATUS_ERROR_BYTES - 1, s->notices[i]);
        if (cb != NULL) {
            cb(data, &(struct problem){.check = name, .why = why, .remedy = notices[i].remedy, .fix.kind = FIX_LOG,
                                       .cause = notices[i].cause, .node = s->id});
        }
    }
    return n;
}
