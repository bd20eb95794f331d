/* Recovery from a lost majority; see recover.h.
 *
 * - lock the directory, so that no daemon uses it
 * - read the log: the term of its last entry and its index are what raft compares
 *   logs by (raft paper, section 5.4.1)
 * - find out what can be built of each database (recover_db.h), compare that with the archive, and print it
 * - if anything is given up, keep the log, that list and the unused parcels in one folder
 * - append a configuration with this node as the only voter
 * - build the databases. This comes last, so that the old cluster never sees a renumbered
 *   replica. If it is interrupted, the same token resumes it
 *
 * A damaged log is used as far as it is whole: a new one begins with that, and the
 * old one is kept beside it.
 *
 * When the node is started, it elects itself at once; whoever was a member and
 * is not in the configuration is removed through the log a few seconds later
 * (membership.c), and its directory refused from then on. */
#include "daemon/recover.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/format/parcel.h"
#include "lib/base/plain_text.h"
#include "daemon/base/node.h"
#include "daemon/fsm.h"
#include "daemon/raft/begin.h"
#include "daemon/journal/configuration.h"
#include "daemon/survivor.h"

static void show(struct survivor *s)
{
    struct settings *set = &s->node->settings;

    plain_text(set->cluster, '?');
    plain_text(s->journal.errmsg, '?');
    printf("node %u of cluster %s: the last log entry has term %" PRIu64
           " and index %" PRIu64 "\n\n",
           set->id, set->cluster, s->end.term, s->end.index);
    if (s->damaged) {
        printf("Its log is damaged; only the intact part counts:\n%s\n\n",
               s->journal.errmsg);
    }
    puts(s->report);
    printf("Compare all surviving nodes, and choose the highest term, then the highest index.\n"
           "But if transactions are missing there, choose the node that builds the highest txids.\n"
           "If that differs by database, choose one node, and restore the other databases from\n"
           "their best survivors afterwards: see \"No majority\" in troubleshooting.md.\n"
           "On that node only, run again with\n\n"
           "  --recover %s%s\n\n"
           "It becomes a cluster of one. Commits that are not in its log are lost. Never start\n"
           "the other nodes with their old directories again: keep those elsewhere, and add\n"
           "the nodes again (flotilla join, or flotilla member add).\n",
           s->token, s->consent);
}

/* ---- Recovering ------------------------------------------------------------------------------ */

/* The entry that leaves this node alone. The caller frees e->batch. */
static int alone_entry(const struct survivor *s, struct raft_entry *e)
{
    struct raft_configuration conf;
    char label[16];
    int rc = FLO_NOMEM;

    snprintf(label, sizeof label, "%u", s->node->settings.id);
    raft_configuration_init(&conf);
    if (raft_configuration_add(&conf, s->node->settings.id, label, RAFT_VOTER) == 0) {
        rc = configuration_entry(&conf, s->end.term, e);
    }
    raft_configuration_close(&conf);
    return rc;
}

static int append_alone(const struct survivor *s, struct journal *j)
{
    struct raft_entry e;
    const struct journal_run run = {.entries = &e, .n = 1};
    int rc = alone_entry(s, &e);

    if (rc == FLO_OK) {
        rc = journal_append(j, s->end.index + 1, &run, 1);
        raft_free(e.batch);
    }
    return rc;
}

/* True if a run with this token has appended that entry, and nothing has followed it. */
static bool resumes(const struct survivor *s, const char *token)
{
    const struct raft_entry *last;
    struct raft_entry e;
    char before[TOKEN_SIZE];
    bool is_alone;

    survivor_token(s, s->end.index - 1, before);
    if (s->log.n == 0 || strcmp(token, before) != 0 || alone_entry(s, &e) != FLO_OK) {
        return false;
    }
    last = &s->log.entries[s->log.n - 1];
    is_alone = last->type == e.type && last->buf.len == e.buf.len &&
               memcmp(last->buf.base, e.buf.base, e.buf.len) == 0;
    raft_free(e.batch);
    return is_alone;
}

/* True if the file is a parcel whose transaction will be in no database. */
static bool is_unused_parcel(const struct survivor *s, const char *file)
{
    char db[DB_NAME_MAX + 1];
    const struct salvage *p;
    uint64_t commit_id, txid;

    if (!parcel_parse_name(file, db, &commit_id)) {
        return false;
    }
    if (name_list_find(&s->chains, db) == NULL) {
        return true;
    }
    p = &s->plans[name_list_seek(&s->chains, db)];
    txid = parcel_txid(s->node->settings.dir, db, commit_id);
    return p->kind != SALVAGE_FAILED && (txid == 0 || txid > p->to.txid);
}

/* Counts the unused parcels. Unless folder is NULL, moves them there, because the daemon would delete
 * them. -1 if a parcel cannot be moved. */
static int unused_parcels(const struct survivor *s, const char *folder)
{
    char path[PARCEL_PATH_BYTES];
    const struct dirent *e;
    int n = 0;
    DIR *d;

    dirfile_path(s->node->settings.dir, PARCEL_DIRECTORY, path);
    d = opendir(path);
    if (d == NULL) {
        return 0;
    }
    while (n >= 0 && (e = readdir(d)) != NULL) {
        if (!is_unused_parcel(s, e->d_name)) {
            continue;
        }
        n++;
        if (folder != NULL) {
            snprintf(path, sizeof path, "%s/%s", folder, e->d_name);
            n = renameat(dirfd(d), e->d_name, AT_FDCWD, path) == 0 ? n : -1;
        }
    }
    closedir(d);
    return n;
}

static int begin(struct survivor *s, struct journal *j)
{
    char kept[DIRFILE_PATH_BYTES + 40];
    int rc;

    if (!s->damaged && s->n_incomplete == 0 && unused_parcels(s, NULL) == 0) {
        static struct journal_content again; /* the chains point into s->log */

        rc = journal_own(s->dir);
        return rc != FLO_OK ? rc : journal_begin(j, s->dir, NULL, fsm_covers, &again);
    }
    rc = journal_replace(j, s->dir, &s->log, s->damaged ? "damaged" : "recovered", kept, sizeof kept);
    if (rc != FLO_OK) {
        return rc;
    }
    /* Writing the report also syncs the folder. */
    if (unused_parcels(s, kept) < 0 || dirfile_write(kept, "report.txt", s->report) != FLO_OK) {
        snprintf(j->errmsg, sizeof j->errmsg, "%.300s: %s", kept, strerror(errno));
        return FLO_IO;
    }
    plain_text(kept, '?');
    printf("the %s log is kept in %s\n", s->damaged ? "damaged" : "old", kept);
    printf("that folder also has the list above, and any parcels that cannot be applied\n");
    return FLO_OK;
}

static int make_alone(struct survivor *s, bool is_resumed)
{
    struct journal j = {0};
    bool all_built = true;
    int rc;

    puts(s->report);
    fflush(stdout);
    rc = begin(s, &j);
    if (rc == FLO_OK && !is_resumed) {
        rc = append_alone(s, &j);
    }
    if (rc != FLO_OK) {
        return settings_fail("raft's log cannot be written: %s", j.errmsg[0] != '\0' ? j.errmsg : flo_strerror(rc));
    }
    for (size_t i = 0; i < s->chains.n; i++) {
        all_built &= salvage_build(&s->plans[i], s->node);
    }
    if (!all_built) {
        return settings_fail("the databases named above were not recovered. Remove the cause and "
                             "repeat this command, or start the node and restore or drop them");
    }
    printf("node %u is now a cluster of one. Start it as usual; then add the others,\neach with an "
           "empty directory: flotilla invite here, and flotilla join there.\n"
           "By hand, start them with --join, and run: flotilla member add NUMBER=HOST:PORT\n",
           s->node->settings.id);
    return 0;
}

int recover(const struct settings *set)
{
    static struct survivor s;
    bool shows = strcmp(set->recover, "show") == 0, is_resumed;
    size_t n = strspn(set->recover, "0123456789-");
    char state[TOKEN_SIZE]; /* the token without its consent */
    int rc;

    rc = survivor_open(&s, set);
    if (rc != 0) {
        return rc;
    }
    n -= n > 0 && set->recover[n] != '\0';
    snprintf(state, sizeof state, "%.*s", (int)n, set->recover);
    is_resumed = resumes(&s, state);
    if (!shows && !is_resumed && strcmp(state, s.token) != 0) {
        return settings_fail("--recover %s is not this node's state, which is %s; run --recover "
                             "show on every survivor first",
                             set->recover, s.token);
    }
    rc = survivor_plan(&s);
    if (rc != 0) {
        return rc;
    }
    if (shows) {
        show(&s);
        return 0;
    }
    if (!is_resumed && s.consent[0] != '\0' && strcmp(set->recover + n, s.consent) != 0) {
        puts(s.report);
        return settings_fail("nothing was changed, because of the archive: see its report. To go on without "
                             "those commits, use --recover %s%s", s.token, s.consent);
    }
    return make_alone(&s, is_resumed);
}
