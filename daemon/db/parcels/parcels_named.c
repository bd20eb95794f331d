/* Parcels that raft's log names, or is about to; see parcels.h, and gate.h for the rules. */
#include <string.h>
#include <sys/stat.h>

#include "daemon/db/parcels/parcels_impl.h"
#include "daemon/raft/raft_guard.h"

bool kept_is_named(const struct kept_parcel *k)
{
    return raft_guard_has(k->of->node->guard, k->named);
}

bool parcels_has(const struct parcels *p, const struct record *rec)
{
    const struct kept_parcel *k = rec->parcel_bytes != 0 ? parcels_find(p, rec->db, rec->commit_id) : NULL;

    return k != NULL ? k->is_synced && k->bytes == rec->parcel_bytes && !k->unwanted && !k->deleting
                     : rec->parcel_bytes == 0;
}

bool parcels_name(struct parcels *p, const struct record *rec, struct log_place entry)
{
    struct kept_parcel *k = rec->parcel_bytes != 0 ? parcels_find_or_add(p, rec->db, rec->txid, rec->commit_id) : NULL;

    if (k == NULL || k->unwanted || k->deleting) {
        return rec->parcel_bytes == 0;
    }
    k->named = entry;
    k->is_awaited = !parcels_has(p, rec);
    return true;
}

/* If the record came in before the file was synced, lack_file.h names the database. */
void parcels_found_in_log(struct parcels *p, const struct record *rec, struct log_place entry)
{
    struct kept_parcel *k = parcels_find(p, rec->db, rec->commit_id);
    char path[PARCEL_PATH_BYTES];
    struct stat s;

    parcel_path(p->node->settings.dir, rec->db, rec->commit_id, path);
    if (k != NULL && stat(path, &s) == 0 && (uint64_t)s.st_size == rec->parcel_bytes) {
        k->named = entry;
        kept_set_synced(k, rec->parcel_bytes);
    }
}

bool kept_is_awaited_by(const struct kept_parcel *k, const struct db *db)
{
    return k->is_awaited && k->named.index > db->created && k->txid <= db->fsm.txid && strcmp(k->db, db->name) == 0;
}

bool parcels_are_awaited(const struct db *db, uint64_t after)
{
    const struct kept_parcel *k = db->node->parcels->list;

    while (k != NULL && !(kept_is_awaited_by(k, db) && k->txid > after)) {
        k = k->next;
    }
    return k != NULL;
}

/* A daemon and its client of another release may have packed the transaction in different ways. */
void parcels_want(struct parcels *p, const struct record *rec)
{
    struct kept_parcel *k = rec != NULL ? parcels_find(p, rec->db, rec->commit_id) : NULL;

    p->wanted = rec != NULL ? rec->commit_id : 0;
    if (k != NULL && k->bytes != 0 && k->bytes != rec->parcel_bytes && !kept_is_named(k)) {
        k->unwanted = true;
    }
}

bool parcels_wanted_is_arriving(const struct parcels *p, const char *db)
{
    const struct kept_parcel *k = parcels_find(p, db, p->wanted);

    return k != NULL && kept_is_coming(k) && (k->n_jobs > 0 || now(p) - k->heard_at < AGAIN_MS);
}
