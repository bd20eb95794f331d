/* See fork.h. */
#include "daemon/fork.h"

#include <errno.h>
#include <string.h>

#include "core/error.h"
#include "core/home_record.h"
#include "core/moment.h"
#include "core/nodefile.h"
#include "core/parcel.h"
#include "core/plain_text.h"
#include "daemon/base/node.h"
#include "daemon/db/catalog.h"
#include "daemon/db/tree.h"
#include "daemon/fsm.h"
#include "daemon/journal/begin.h"
#include "daemon/members/identity.h"
#include "daemon/survivor.h"

static int open_copy(struct survivor *s, const char *dir)
{
    static struct settings set;
    char text[IDENTITY_FILE_BYTES];
    struct identity_file f;

    if (strlen(dir) >= sizeof set.dir || dirfile_read(dir, IDENTITY_FILE, text, sizeof text) != FLO_OK ||
        identity_parse(text, &f) != FLO_OK) {
        return settings_fail("%s: " IDENTITY_FILE " is missing, unreadable or damaged: copy the node again", dir);
    }
    snprintf(set.dir, sizeof set.dir, "%s", dir);
    snprintf(set.cluster, sizeof set.cluster, "%s", f.cluster);
    set.id = f.node;
    return survivor_open(s, &set);
}

static bool is_of_earlier_life(const struct survivor *s, const char *name)
{
    const struct chain *c = name_list_find(&s->chains, name);
    uint64_t created = replica_created(s->node->settings.dir, name, s->node->identity);

    return created != 0 && (c != NULL ? created < c->created : created <= s->end.index);
}

/* Under a new identity, the files of dropped databases would pass for the user's, and be adopted. */
static int set_leftovers_aside(const struct survivor *s)
{
    const char *dir = s->node->settings.dir;
    struct tree_look look = {.is_whole = true};
    struct tree tree;
    int rc = 0;

    tree_init(&tree, dir);
    tree_look(&tree, &look);
    if (!look.is_whole) {
        rc = settings_fail("%s: its folders cannot be read: check the disk", dir);
    }
    for (size_t i = 0; i < look.seen.n && rc == 0; i++) {
        const struct sighting *seen = look.seen.items[i];
        struct replica r = {0};
        char kept[sizeof r.kept];

        if (seen->kind == SEEN_NAME && is_of_earlier_life(s, seen->name) &&
            replica_clear(&r, dir, seen->name, s->node->identity, kept, sizeof kept) != FLO_OK) {
            rc = settings_fail("the files of the dropped database %s: %s", db_label(seen->name), r.errmsg);
        }
    }
    name_list_free(&look.seen);
    tree_close(&tree);
    return rc;
}

static int build_databases(const struct survivor *s)
{
    for (size_t i = 0; i < s->chains.n; i++) {
        if (!salvage_build(&s->plans[i], s->node)) {
            return settings_fail("remove the cause, and repeat this command");
        }
    }
    return set_leftovers_aside(s);
}

static int make_manifest(const struct survivor *s, struct buf *out)
{
    for (size_t i = 0; i < s->chains.n; i++) {
        const struct chain *c = s->chains.items[i];
        struct db_row *row = catalog_add(s->node->catalog, c->name, ROW_UNCHECKED);

        if (row == NULL) {
            return FLO_NOMEM;
        }
        row->created = c->created;
        row->created_exact = c->created != 0;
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
    int rc = open_copy(&s, dir);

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
    rc = build_databases(&s);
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
