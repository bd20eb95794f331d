/* See fork.h. */
#include "daemon/fork.h"

#include <errno.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/directory/home_record.h"
#include "lib/base/moment.h"
#include "lib/directory/nodefile.h"
#include "lib/format/parcel.h"
#include "lib/base/plain_text.h"
#include "daemon/base/node.h"
#include "daemon/config/config.h"
#include "daemon/db/catalog.h"
#include "daemon/fsm.h"
#include "daemon/raft/begin.h"
#include "daemon/members/identity.h"
#include "daemon/members/registry.h"
#include "daemon/survivor.h"

/* The fork keeps the cluster's settings, except those that tie it to the original. */
static int keep_settings(struct node *n)
{
    char *lines = n->config->lines;
    int rc = dirfile_read(n->settings.dir, SETTING_LINES_FILE, lines, SETTING_LINES_BYTES);

    if (rc == FLO_NOTFOUND) {
        return 0;
    }
    if (rc == FLO_OK) {
        (void)setting_lines_change(lines, "archive");
        (void)setting_lines_change(lines, "archive_recipients");
        (void)setting_lines_change(lines, "prefer_leader");
        rc = dirfile_write(n->settings.dir, SETTING_LINES_FILE, lines);
    }
    return rc == FLO_OK ? 0 : settings_fail("%s/" SETTING_LINES_FILE ": %s", n->settings.dir, flo_strerror(rc));
}

/* Of the registry, it keeps who may use the databases. Its members and tokens are the original's. */
static int keep_access(struct node *n)
{
    struct registry_table all = {};
    const struct registry_entry *e;
    int rc = registry_table_read(&all, n->settings.dir);

    for (size_t at = 0; rc == FLO_OK && (e = registry_table_next(&all, "access/", &at)) != NULL;) {
        rc = registry_table_set(&n->registry->log, e->key, e->value, e->index);
    }
    registry_table_close(&all);
    return rc == FLO_OK || rc == FLO_NOTFOUND ? 0 : settings_fail("%s/" REGISTRY_FILE ": %s", n->settings.dir, flo_strerror(rc));
}

static int make_manifest(const struct survivor *s, struct buf *out)
{
    for (size_t i = 0; i < s->chains.n; i++) {
        const struct chain *c = s->chains.items[i];
        struct db_row *row = catalog_add(s->node->catalog, c->name, ROW_UNCHECKED);

        if (row == NULL) {
            return FLO_NOMEM;
        }
        row->created = c->life.index;
        row->created_term = c->life.term;
        row->created_exact = c->life.index != 0;
        row->fsm = c->end;
        row->n_pages = c->n_pages;
        row->page_size = c->page_size;
    }
    return manifest_encode(s->node, s->end.index, out);
}

/* kept: the folder that has the old log then. */
static int replace_log(const struct survivor *s, char kept[DIRFILE_PATH_BYTES])
{
    struct raft_buffer bytes;
    struct raft_snapshot snapshot = {
        .index = s->end.index, .term = s->end.term, .configuration_index = s->end.index, .bufs = &bytes, .n_bufs = 1};
    const struct journal_content log = {.term = s->end.term, .snapshot = &snapshot, .first = s->end.index + 1};
    struct journal j = {0};
    struct buf manifest;
    int rc;

    buf_init(&manifest, SIZE_MAX / 2);
    raft_configuration_init(&snapshot.configuration);
    rc = raft_configuration_add(&snapshot.configuration, 1, "1", RAFT_VOTER) == 0 ? make_manifest(s, &manifest) : FLO_NOMEM;
    if (rc == FLO_OK) {
        bytes = (struct raft_buffer){.base = manifest.data, .len = manifest.len};
        rc = journal_replace(&j, s->dir, &log, "forked", kept, DIRFILE_PATH_BYTES);
    }
    raft_configuration_close(&snapshot.configuration);
    buf_close(&manifest);
    if (rc != FLO_OK) {
        return settings_fail("raft's log cannot be written: %s", j.errmsg[0] != '\0' ? j.errmsg : flo_strerror(rc));
    }
    journal_close(&j);
    return 0;
}

/* In a copy of a running node, these may describe transactions that the fork will number differently. */
static int move_past(const char *dir, const char *kept)
{
    static const char *const names[] = {HISTORY_DIRECTORY, PARCEL_DIRECTORY};
    char from[DIRFILE_PATH_BYTES], to[DIRFILE_PATH_BYTES];

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        dirfile_path(dir, names[i], from);
        dirfile_path(kept, names[i], to);
        if (rename(from, to) != 0 && errno != ENOENT) {
            return settings_fail("%s cannot be moved aside: %s", from, strerror(errno));
        }
    }
    return 0;
}

int fork_data(const char *dir)
{
    static struct survivor s;
    char kept[DIRFILE_PATH_BYTES];
    int rc = survivor_open_directory(&s, dir);

    rc = rc != 0 ? rc : survivor_plan(&s);
    if (rc != 0) {
        return rc;
    }
    if (home_record_write(dir, HOME_FORKING) != FLO_OK) {
        return settings_fail("%s/" HOME_RECORD_FILE ": %s", dir, strerror(errno));
    }
    if (s.damaged || s.n_incomplete > 0) {
        printf("This copy's files do not match its log. Unless you have changed them, the node was writing\n"
               "meanwhile: for a sound copy, stop it or take a snapshot.%s\n%s\n", s.damaged ? " Only a part of its log counts." : "", s.report);
    }
    rc = survivor_build(&s);
    rc = rc != 0 ? rc : keep_settings(s.node);
    rc = rc != 0 ? rc : keep_access(s.node);
    rc = rc != 0 ? rc : replace_log(&s, kept);
    rc = rc != 0 ? rc : move_past(dir, kept);
    if (rc != 0) {
        return rc;
    }
    plain_text(kept, '?');
    printf("The original's log and history are in %s; the fork does not need them.\n", kept);
    s.node->settings.id = 1;
    s.node->joined = true;
    return identity_make(s.node) == FLO_OK ? 0 : settings_fail("%s", s.node->errmsg);
}
