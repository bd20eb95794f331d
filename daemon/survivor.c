/* See survivor.h. */
#include "daemon/survivor.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "daemon/db/files/tree.h"
#include "daemon/fsm.h"
#include "daemon/modules.h"
#include "daemon/raft/begin.h"
#include "daemon/members/identity.h"

#define LISTED_MAX 20 /* with more databases, the complete ones are only counted */

static int complain(const char *what, const char *why)
{
    return settings_fail("%s: %s", what, why);
}

void survivor_token(const struct survivor *s, uint64_t index, char out[TOKEN_SIZE])
{
    snprintf(out, TOKEN_SIZE, "%u-%" PRIu64 "-%" PRIu64, s->node->settings.id, s->end.term, index);
}

static int look(struct survivor *s)
{
    const struct journal_content *log = &s->log;
    int rc = journal_open(&s->journal, s->dir, &s->log);

    if (rc == FLO_NOTFOUND) {
        rc = format1_read(s->dir, fsm_covers, &s->log, s->journal.errmsg,
                          sizeof s->journal.errmsg);
    }
    s->damaged = rc == FLO_CORRUPT;
    if (rc != FLO_OK && rc != FLO_CORRUPT && rc != FLO_NOTFOUND) {
        return complain("raft's log cannot be read", s->journal.errmsg);
    }
    if (log->n > 0) {
        s->end = (struct log_end){log->entries[log->n - 1].term, log->first + log->n - 1};
    } else if (log->snapshot != NULL) {
        s->end = (struct log_end){log->snapshot->term, log->snapshot->index};
    }
    if (s->end.index == 0) {
        return complain(s->dir, s->damaged ? s->journal.errmsg
                                           : "raft's log is empty: there is nothing to recover");
    }
    survivor_token(s, s->end.index, s->token);
    return 0;
}

int survivor_open(struct survivor *s, const struct settings *set)
{
    struct node *n = modules_new_node(); /* lasts until the process ends */

    if (n == nullptr) {
        return complain(set->dir, flo_strerror(FLO_NOMEM));
    }
    n->settings = *set;
    n->lock_fd = -1;
    s->node = n;
    if (identity_open(n) != 0) {
        return complain("cannot use the directory", n->errmsg);
    }
    if (n->fresh) {
        identity_undo(n);
        return complain(set->dir, "there is no node in it");
    }
    dirfile_path(set->dir, "raft", s->dir);
    return look(s);
}

int survivor_plan(struct survivor *s)
{
    size_t n, size;
    FILE *out;
    int rc = chains_read(&s->chains, &s->log);

    if (rc != FLO_OK) {
        return complain("raft's log cannot be read", flo_strerror(rc));
    }
    n = s->chains.n;
    s->plans = calloc(n + 1, sizeof *s->plans);
    out = s->plans != NULL ? open_memstream(&s->report, &size) : NULL;
    if (out == NULL) {
        return complain("cannot list the databases", strerror(errno));
    }
    fprintf(out, "From its files, log and parcels, this node can build:\n");
    for (size_t i = 0; i < n; i++) {
        salvage_plan(&s->plans[i], s->node, s->chains.items[i]);
        s->n_incomplete += s->plans[i].kind != SALVAGE_ALL;
        if (s->plans[i].kind != SALVAGE_ALL || n <= LISTED_MAX) {
            salvage_print(&s->plans[i], out);
        }
    }
    fprintf(out, "Databases with every transaction that its log names: %zu of %zu.\n",
            n - s->n_incomplete, n);
    s->consent = s->node->settings.recover[0] != '\0' ? survivor_survey(s, out) : "";
    return fclose(out) == 0 ? 0 : complain("cannot list the databases", strerror(errno));
}

int survivor_open_directory(struct survivor *s, const char *dir)
{
    static struct settings set;
    char text[IDENTITY_FILE_BYTES];
    struct identity_file f;

    if (strlen(dir) >= sizeof set.dir || dirfile_read(dir, IDENTITY_FILE, text, sizeof text) != FLO_OK ||
        identity_parse(text, &f) != FLO_OK) {
        return settings_fail("%s: " IDENTITY_FILE " is missing, unreadable or damaged: see troubleshooting.md", dir);
    }
    snprintf(set.dir, sizeof set.dir, "%s", dir);
    snprintf(set.cluster, sizeof set.cluster, "%s", f.cluster);
    set.id = f.node;
    return survivor_open(s, &set);
}

/* Removes the files if they are of an earlier life. Those of another history may be the last copy. */
static int clear_if_outlived(const struct survivor *s, const char *name, struct replica *r)
{
    const char *dir = s->node->settings.dir;
    const struct chain *c = name_list_find(&s->chains, name);
    struct life there = replica_life(dir, name, s->node->identity);
    bool is_earlier = there.index != 0 && (c != NULL ? there.index < c->life.index : there.index <= s->end.index);
    bool is_rival = c != NULL && life_is_rival(there, c->life);
    char kept[sizeof r->kept];
    int rc = is_rival ? replica_keep_files(dir, name, kept, sizeof kept) : FLO_OK;

    if (rc != FLO_OK && rc != FLO_NOTFOUND) {
        return rc;
    }
    return is_earlier || is_rival ? replica_clear(r, dir, name, s->node->identity, kept, sizeof kept) : FLO_OK;
}

/* Without this node's identity, the files of dropped databases would pass for the user's. */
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
        int cleared = seen->kind == SEEN_NAME ? clear_if_outlived(s, seen->name, &r) : FLO_OK;

        if (cleared != FLO_OK) {
            rc = settings_fail("the files of the dropped database %s: %s", db_label(seen->name),
                               r.errmsg[0] != '\0' ? r.errmsg : flo_strerror(cleared));
        }
    }
    name_list_free(&look.seen);
    tree_close(&tree);
    return rc;
}

int survivor_build(const struct survivor *s)
{
    for (size_t i = 0; i < s->chains.n; i++) {
        if (!salvage_build(&s->plans[i], s->node)) {
            return settings_fail("remove the cause, and repeat this command");
        }
    }
    return set_leftovers_aside(s);
}
