/* A database is *damaged* when no node has an intact copy to repair the others from.
 *
 * A transaction cannot replace it, because it is logged as differences from the old pages, and SQLite
 * may not even open the file. So `flotilla restore` drops it and makes it anew. Each node keeps its
 * files at that drop, since any of them may have the last copy of a row. The position file is marked for
 * that as soon as the damage is found, because the drop may be applied only after a restart. */
#ifndef FLOTILLA_DB_DAMAGE_H
#define FLOTILLA_DB_DAMAGE_H

struct db;

enum db_damage {
    DB_NOT_DAMAGED,   /* this replica is intact, or can be repaired as far as is known */
    DB_MAYBE_DAMAGED, /* only a node that does not answer could have an intact copy */
    DB_DAMAGED
};

enum db_damage db_damage(const struct db *db);

/* True if this replica is corrupt or unreadable, or the source of its resync was. */
bool db_has_met_corruption(const struct db *db);

/* True if no replica hashes to what the log says, and the operator has been asked to choose one. Damage
 * to closed files looks like that, so a restore and a drop treat the two alike. */
bool db_awaits_choice(const struct db *db);

/* True if it is damaged or awaits that choice, and all nodes have answered. */
bool db_is_beyond_repair(const struct db *db);

/* Brings db->removal.keeps_files and the files' mark up to date. At each tick, and before a finding is reported. */
void db_mark_damage(struct db *db);

#endif
