/* See log_tail.h. */
#include "daemon/db/log/log_tail.h"

#include <string.h>
#include <xxhash.h>

#include "lib/base/error.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"
#include "daemon/db/parcels/parcels.h"
#include "daemon/raft/raft_guard.h"

struct tail_record
{
    struct log_place place;
    uint64_t name_hash;
    struct position after; /* txid 0: a DROP */
};

static uint64_t hash_of(const char *name)
{
    return XXH3_64bits(name, strlen(name));
}

/* What cannot be read is left out here, and stops the node when it is applied. */
static int read_entry(struct node *n, const struct raft_entry *e, uint64_t index)
{
    struct record rec;
    struct cursor c;
    const void *bytes;
    size_t len;
    int rc = FLO_OK;

    if (e->type != RAFT_COMMAND || entry_peek(e->buf.base, e->buf.len, &c) != FLO_OK) {
        return FLO_OK;
    }
    while (rc == FLO_OK && entry_next(&c, &bytes, &len) == FLO_OK && record_decode(bytes, len, &rec) == FLO_OK) {
        struct tail_record r = {{index, e->term}, hash_of(rec.db), {rec.txid, rec.after}};

        if (rec.parcel_bytes != 0) {
            parcels_found_in_log(n->parcels, &rec, r.place);
        }
        if (rec.kind == RECORD_DROP || (rec.kind == RECORD_TRANSACTION && record_is_last(&rec))) {
            rc = buf_append(&n->log_tail->records, &r, sizeof r);
        }
    }
    return rc;
}

int log_tail_read(struct node *n, const struct journal_content *log)
{
    int rc = FLO_OK;

    buf_init(&n->log_tail->records, SIZE_MAX / 2); /* smaller than the log, which is in memory */
    for (size_t i = 0; i < log->n && rc == FLO_OK; i++) {
        if (log->snapshot == NULL || log->first + i > log->snapshot->index) {
            rc = read_entry(n, &log->entries[i], log->first + i);
        }
    }
    return rc;
}

void log_tail_close(struct node *n)
{
    struct log_tail *t = n->log_tail;

    buf_close(&t->records);
}

/* The search ends at a DROP, because later records are of another database. */
static const struct tail_record *search(const struct db *db, uint64_t checksum)
{
    const struct node *n = db->node;
    const struct tail_record *all = (const struct tail_record *)n->log_tail->records.data;
    uint64_t name_hash = hash_of(db->name);

    for (size_t i = 0; i < n->log_tail->records.len / sizeof *all; i++) {
        const struct tail_record *r = &all[i];

        if (r->name_hash == name_hash && (r->after.txid == 0 || r->after.checksum == checksum) &&
            r->place.index > n->raft.last_applied && raft_guard_has(n->guard, r->place)) {
            return r;
        }
    }
    return NULL;
}

uint64_t log_tail_find(const struct db *db, uint64_t checksum)
{
    const struct tail_record *r = search(db, checksum);

    return r != NULL ? r->after.txid : 0;
}

bool log_tail_drops(const struct db *db)
{
    const struct tail_record *r = search(db, 0);

    return r != NULL && r->after.txid == 0;
}

const struct module log_tail_module = {MODULE_STATE(log_tail), .stop[STOP_LAST] = log_tail_close};
