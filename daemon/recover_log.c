/* See recover_log.h. */
#include "daemon/recover_log.h"

#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/fsm.h"

static int add(struct name_list *chains, const char *name, const struct manifest_db *db)
{
    size_t name_size = strlen(name) + 1;
    struct chain *c = malloc(sizeof *c + name_size);

    if (c == NULL) {
        return FLO_NOMEM;
    }
    *c = (struct chain){.name = c->name_bytes, .life = db->life, .end = db->position,
                        .n_pages = db->n_pages, .page_size = db->page_size};
    memcpy(c->name_bytes, name, name_size);
    buf_init(&c->records, SIZE_MAX / 2);
    if (!name_list_add(chains, c)) {
        free(c);
        return FLO_NOMEM;
    }
    return FLO_OK;
}

static int read_manifest(struct name_list *chains, const struct raft_buffer *manifest)
{
    struct cursor c;
    uint64_t index;
    uint32_t count;
    int rc = manifest_open(manifest->base, manifest->len, &count, &index, &c);

    while (rc == FLO_OK && count-- > 0) {
        struct manifest_db db;

        if (!manifest_next(&c, &db) || name_list_find(chains, db.name) != NULL) {
            return FLO_CORRUPT;
        }
        rc = add(chains, db.name, &db);
    }
    return rc;
}

/* An entry that the manifest covers changes no position, but a replica may need its pages. */
static int read_record(struct name_list *chains, struct wire_blob bytes, struct log_place place,
                       bool is_covered)
{
    struct record rec;
    struct chain *c;
    int rc = record_decode(bytes.data, bytes.len, &rec);

    if (rc != FLO_OK) {
        return rc;
    }
    c = name_list_find(chains, rec.db);
    if (c == NULL) {
        if (rec.kind == RECORD_CREATE && !is_covered) {
            return add(chains, rec.db, &(struct manifest_db){.life = {place.index, place.term}});
        }
    } else if (rec.kind == RECORD_DROP) {
        buf_close(&c->records);
        if (!is_covered) {
            name_list_remove(chains, c);
            free(c);
        }
    } else if (rec.kind == RECORD_TRANSACTION) {
        if (!is_covered && record_is_last(&rec) && rec.txid > c->end.txid) {
            c->end = (struct position){rec.txid, rec.after};
            c->n_pages = rec.n_pages;
            c->page_size = rec.page_size;
        }
        if (record_is_last(&rec)) {
            c->last_entry = place;
        }
        return buf_append(&c->records, &bytes, sizeof bytes);
    }
    return FLO_OK;
}

static int read_entry(struct name_list *chains, const struct raft_buffer *entry, struct log_place place,
                      bool is_covered)
{
    struct cursor c;
    int rc = entry_open(entry->base, entry->len, &c);

    while (rc == FLO_OK) {
        const void *bytes;
        size_t n;

        rc = entry_next(&c, &bytes, &n);
        if (rc == FLO_OK) {
            rc = read_record(chains, (struct wire_blob){bytes, (uint32_t)n}, place, is_covered);
        }
    }
    return rc == FLO_NOTFOUND ? FLO_OK : rc;
}

int chains_read(struct name_list *chains, const struct journal_content *log)
{
    uint64_t covered = 0;
    int rc = FLO_OK;

    if (log->snapshot != NULL) {
        covered = log->snapshot->index;
        rc = read_manifest(chains, &log->snapshot->bufs[0]);
    }
    for (size_t i = 0; i < log->n && rc == FLO_OK; i++) {
        struct log_place place = {log->first + i, log->entries[i].term};

        if (log->entries[i].type == RAFT_COMMAND) {
            rc = read_entry(chains, &log->entries[i].buf, place, place.index <= covered);
        }
    }
    return rc;
}

void chains_free(struct name_list *chains)
{
    for (size_t i = 0; i < chains->n; i++) {
        buf_close(&((struct chain *)chains->items[i])->records);
    }
    name_list_free(chains);
}

bool chain_record(const struct chain *c, size_t i, struct record *out)
{
    struct wire_blob bytes;

    if (i >= c->records.len / sizeof bytes) {
        return false;
    }
    memcpy(&bytes, c->records.data + i * sizeof bytes, sizeof bytes);
    return record_decode(bytes.data, bytes.len, out) == FLO_OK;
}
