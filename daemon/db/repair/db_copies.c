/* Which copy of a database is worth what; see db_copies.h.
 *
 * All of it comes from the members' reports (PROGRESS): health, txid and checksum of
 * each replica. A member that is still replaying its log may find its copy there, so
 * until it follows the leader it has not been heard. */
#include "daemon/db/repair/db_copies.h"

#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#include "daemon/base/node.h"
#include "daemon/db/db.h"
#include "daemon/members/peers.h"
#include "daemon/members/voters.h"

/* ---- Looking ------------------------------------------------------------------- */

static enum copy_kind kind_of(const struct db *db, enum db_health health,
                              struct position p)
{
    switch (health) {
        case DB_HEALTHY:
        case DB_LAGGING: /* nothing of what there is: not for long */
            return p.txid > 0 || db->fsm.txid == 0 ? COPY_GOOD : COPY_UNHEARD;
        case DB_DESYNCED:
            return p.txid == 0 && p.checksum != 0 ? COPY_CHANGED : COPY_USELESS;
        case DB_UNKNOWN:
            break;
    }
    return COPY_UNHEARD;
}

static struct db_copy look_at(const struct db *db, uint32_t id)
{
    struct node *n = db->node;
    const struct peer *peer = peers_find(n->peers, id);
    struct peer_db d;
    struct db_copy c = {.node = id};

    if (id == n->settings.id) {
        c.kind = kind_of(db, db_health(db), db->applied);
        c.txid = db->applied.txid;
        c.checksum = db->applied.checksum;
        return c;
    }
    if (peer != NULL && peer->link != NULL && n->view.ready &&
        peer->leader_term == n->view.term &&
        db_on_peer(peer, db, false, &d)) {
        c.kind = kind_of(db, d.health, d.position);
        c.txid = d.position.txid;
        c.checksum = d.position.checksum;
    }
    return c;
}

void db_copies_look(const struct db *db, struct db_copies *c)
{
    const struct raft_configuration *conf = &db->node->raft.configuration;

    c->n = 0;
    for (unsigned i = 0; i < conf->n && c->n < DB_COPIES_MAX; i++) {
        if (conf->servers[i].role != RAFT_SPARE) { /* it gets no log */
            c->of[c->n++] = look_at(db, (uint32_t)conf->servers[i].id);
        }
    }
}

bool db_copies_any_good(const struct db_copies *c)
{
    for (unsigned i = 0; i < c->n; i++) {
        if (c->of[i].kind == COPY_GOOD) {
            return true;
        }
    }
    return false;
}

bool db_copies_all_alike(const struct db_copies *c)
{
    for (unsigned i = 0; i < c->n; i++) {
        if (c->of[i].kind != COPY_CHANGED ||
            c->of[i].checksum != c->of[0].checksum) {
            return false;
        }
    }
    return c->n > 0;
}

/* ---- Telling ------------------------------------------------------------------- */

static bool same_group(const struct db_copy *a, const struct db_copy *b)
{
    return a->kind == b->kind &&
           (a->kind != COPY_CHANGED || a->checksum == b->checksum);
}

static bool is_first(const struct db_copies *c, unsigned i)
{
    for (unsigned k = 0; k < i; k++) {
        if (same_group(&c->of[k], &c->of[i])) {
            return false;
        }
    }
    return true;
}

/* "node 1, 2: 7c4eeb08": all that are in the group of i, and what they have. */
static void put_group(const struct db_copies *c, unsigned i, FILE *f)
{
    static const char *const what[] = {[COPY_UNHEARD] = "not heard of",
                                       [COPY_GOOD] = "as committed",
                                       [COPY_USELESS] = "unreadable"};

    fprintf(f, "%snode %u", i > 0 ? "; " : "", c->of[i].node);
    for (unsigned k = i + 1; k < c->n; k++) {
        if (same_group(&c->of[k], &c->of[i])) {
            fprintf(f, ", %u", c->of[k].node);
        }
    }
    if (c->of[i].kind == COPY_CHANGED) {
        fprintf(f, ": %08x", (unsigned)(c->of[i].checksum >> 32));
    } else {
        fprintf(f, ": %s", what[c->of[i].kind]);
    }
}

void db_copies_text(const struct db_copies *c, char *text, size_t n)
{
    FILE *f = fmemopen(text, n, "w");

    text[0] = '\0';
    for (unsigned i = 0; f != NULL && i < c->n; i++) {
        if (is_first(c, i)) {
            put_group(c, i, f);
        }
    }
    if (f != NULL) {
        fclose(f); /* ends the text, if there is room */
    }
    text[n - 1] = '\0';
}

/* What is in the WAL came later; an empty one says when a program opened the files. */
int64_t db_files_modified_ms(const struct db *db)
{
    static const char *const ends[] = {"-wal", ""};
    char path[DB_PATH_BYTES];

    for (size_t i = 0; i < sizeof ends / sizeof ends[0]; i++) {
        struct stat st;
        db_path(path, db->node->settings.dir, db->name, ends[i]);
        if (stat(path, &st) == 0 && st.st_size > 0) {
            return (int64_t)st.st_mtim.tv_sec * 1000 +
                   st.st_mtim.tv_nsec / 1000000;
        }
    }
    return 0;
}

/* ---- Is it on enough disks? ------------------------------------------------------ */

/* Is the newest transaction the one by which the log followed a file? */
static bool was_adopted(const struct db *db)
{
    uint64_t id;

    return db_newest_commit(db, &id) && id == 0;
}

bool db_is_spread(const struct db *db)
{
    struct db_copies c;
    unsigned voters = 0, have = 0, changed = 0;

    db_copies_look(db, &c);
    for (unsigned i = 0; i < c.n; i++) {
        if (voters_role(db->node, c.of[i].node) == RAFT_VOTER) {
            voters++;
            have += c.of[i].kind == COPY_GOOD && c.of[i].txid >= db->fsm.txid;
            changed += c.of[i].kind == COPY_CHANGED;
        }
    }
    return (was_adopted(db) ? have : voters - changed) > voters / 2;
}
