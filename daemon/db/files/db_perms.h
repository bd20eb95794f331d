/* Who may use a database is the same on all nodes. The registry has it, as perms_text.h writes it:
 *
 *   access/db/NAME    absent: the default. It may come before the database, for a restore or a rename
 *   access/was/NAME   what all dropped databases of that name allowed, for their restores
 *
 * The position file has a note of the file's permissions and the registry's value when the two last agreed. It tells
 * which of them has changed since, also across restarts:
 *
 *   the registry   the file gets its value, before the transactions that follow in the log
 *   the file       its permissions are proposed
 *   both           what both allow is proposed
 *   not known      the same; but a file with the default says nothing, and neither does an absent key
 *
 * A note is also void if the registry is older than it, as after --recover or a fork.
 * A replay passes through outdated values. Until it ends, new files stay closed, and others follow only what is news.
 * Loop thread, unless noted. */
#ifndef FLOTILLA_DB_PERMS_H
#define FLOTILLA_DB_PERMS_H

#include "lib/format/posfile.h"
#include "daemon/db/catalog.h"

struct db_perms
{
    uint64_t version; /* the registry's, when it was last looked at */
    struct pos_perms asked;
    unsigned n_steps;
    bool are_proposed;
    bool have_failed; /* the last step could not set the files' permissions */
};

/* One comparison of file and registry. The caller's job runs it on the database's worker; perms_step_end frees it. */
struct perms_step *perms_step_new(struct db *db);
void perms_step_make_file(const struct perms_step *s); /* worker, before the replica is opened */
void perms_step_run(struct perms_step *s);             /* worker */
void perms_step_end(struct perms_step *s);

/* Changes with the permissions of the database's file. Any thread. */
uint64_t db_perms_hash(const struct db *db);

/* Queue a step if the registry has news; or if this is not the hash that the last one found. */
void db_follow_perms(struct db *db);
void db_perms_seen(struct db *db, uint64_t hash);

/* Does this result of db_perms_hash differ from the last comparison with the registry? Then the database must stay
 * open. False after a failed comparison, or the database could never be closed. */
bool db_perms_are_new(const struct db *db, uint64_t hash);

/* True until file and registry agree, as far as they can. First content waits for that. */
bool db_perms_are_pending(struct db *db);

/* Has the registry news for it? dbs_perms_tick has the sweep open those that are asleep. */
bool db_perms_are_due(const struct node *n, const struct db_row *row);
void dbs_perms_tick(struct node *n);

/* For Raft's state machine. If the drop has overtaken a chmod on this node, restores of it will be closed. */
void db_perms_dropped(struct node *n, const struct db_row *row, uint64_t index);

/* Answers WIRE_VERB_LIKE. */
int db_perms_inherit(struct node *n, const char *name, char kind, const char *source, bool is_admin);

#endif
