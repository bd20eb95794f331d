/* Each connection's last attempt to commit.
 *
 * It is kept by connection, not by file: a connection may write to several files and detach them, and
 * connections that share a cache share the file. A record lives as long as its connection's
 * flotilla_last_commit(). The table is under registry_enter(), and a record under its connection's mutex. */
#include "ext/internal.h"

#include <stdlib.h>

#define BUCKETS 251

static struct last_commit *buckets[BUCKETS];

static struct last_commit **link_of(const sqlite3 *db)
{
    struct last_commit **link = &buckets[(uintptr_t)db % BUCKETS];

    while (*link != NULL && (*link)->db != db) {
        link = &(*link)->next;
    }
    return link;
}

struct last_commit *last_commit_open(sqlite3 *db)
{
    struct last_commit **link, *c;

    registry_enter();
    link = link_of(db);
    c = *link != NULL ? *link : calloc(1, sizeof *c);
    if (c != NULL) {
        c->db = db;
        c->n_users++;
        *link = c;
    }
    registry_leave();
    return c;
}

void last_commit_close(void *record)
{
    struct last_commit *c = record;

    registry_enter();
    if (--c->n_users == 0) {
        *link_of(c->db) = c->next;
        free(c);
    }
    registry_leave();
}

struct last_commit *last_commit_of(const sqlite3 *db)
{
    struct last_commit *c;

    registry_enter();
    c = *link_of(db);
    registry_leave();
    return c;
}

static struct last_commit *of_writer(const struct replicated *r)
{
    return last_commit_of(r->pdb != NULL ? *r->pdb : r->joined);
}

void last_commit_begin(const struct replicated *r)
{
    struct last_commit *c = of_writer(r);

    if (c != NULL && !c->is_partial) {
        c->file = r->id;
        c->txid = r->commit_txid;
        c->id = r->commit_id;
    }
}

bool last_commit_set_partial(const struct replicated *r, bool is_partial)
{
    struct last_commit *c = of_writer(r);
    bool was_partial = c != NULL && c->is_partial;

    if (c != NULL) {
        c->is_partial = is_partial && r->client.program == 0; /* a supervisor's has one database */
    }
    return was_partial;
}
