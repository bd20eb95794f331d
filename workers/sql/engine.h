/* The engine behind the key-value API, /sql and libSQL's routes. An interface parses its request,
 * and gives sql_attempts a function that runs the statements and prints the answer into k->body.
 *
 * Attempts. Until a request has committed something, nobody has seen anything of it, so it can be
 * rolled back and run again. That is done when
 *
 *   - SQLite says BUSY: until the deadline
 *   - it needs a slot of another class, because it writes or leaves a stream open: the daemon
 *     gives it one
 *   - its first write transaction was pipelined (doc/reference/sql.md) and did not commit. Such a transaction
 *     is committed together with others, which is several times faster, but what it has read counts
 *     only if its COMMIT succeeds. The second attempt has the lock alone.
 *
 * Each attempt begins its stream anew, so it sees no counter, option or temporary table of the one
 * before. A request that continues a stream has one attempt.
 *
 * Outcomes. A COMMIT is done, certainly not done, or unknown. In the last case
 * flotilla_committed() is asked for a while before the client is told so. A request that fails
 * after it has written gets "partly_written" in place of its error's own code.
 *
 * Streams. The slot keeps a stream that has a transaction open, stored texts, temporary tables or
 * changed options. If an error rolls its transaction back, all statements are refused until the
 * client has ended the transaction, too: they would otherwise be committed one by one.
 *
 * Functions return SQLite's extended codes, and leave the words in k->error. */
#ifndef FLOTILLA_SQL_ENGINE_H
#define FLOTILLA_SQL_ENGINE_H

#include "workers/sql/slot.h"

#define SQL_RETRY_MS 10
#define SQL_STREAM_IDLE_MS 10000 /* between two requests of a stream */
#define SQL_LOCK_IDLE_MS 5000    /* if it has the write lock */
#define SQL_ABANDONED (-1)       /* in statements_until */
#define SQL_TEXT_KEYS_OFF "use the client's migrate(), or the URL /_libsql/NAME/migration/db, where foreign keys are off"

/* A client's statement. */
struct sql_statement
{
    sqlite3_stmt *st; /* NULL: there was none, only comments */
    enum sql_kind kind;
    bool writes;
    unsigned sets, resets; /* as in struct sql_guard */
    int (*instead)(struct sql_slot *k, sqlite3_stmt *st); /* runs st in its own way; or NULL */
};

/* ---- connection.c: the connection, and compiled statements ---- */

/* Make db the connection; close it, which rolls back what is open. */
void sql_set_db(struct sql_slot *k, sqlite3 *db);
void sql_disconnect(struct sql_slot *k);

/* Give a new connection the node's sqlite_extensions. */
int sql_extend(struct sql_slot *k);

/* For SQL from outside: have a connection to the request's database, and a stream on it. */
int sql_connect(struct sql_slot *k);

/* Roll back, and leave nothing on the connection that the next stream could notice. */
void sql_end_stream(struct sql_slot *k);

/* Would the client lose something if the stream ended now? */
bool sql_stream_has_state(const struct sql_slot *k);

/* Has it temporary tables, or options that a PRAGMA has changed? */
bool sql_stream_has_settings(const struct sql_slot *k);

/* Forget its paused statement, and the pieces of its next one. */
void sql_drop_pending(struct sql_slot *k);

/* The baton for a client that always needs one. If the slot keeps the stream, that is the daemon's
 * (service.h). Otherwise it is "0.ROWID.CHANGES", and for a script "….TOTAL.NODE.CREATED": what struct
 * sql_stream remembers. Such a stream never expires, and goes on in any slot of any node. */
const char *sql_stream_baton(const struct sql_slot *k, const struct sql_answer *a, wire_str room);

/* Set an option of the extension. Plain SQLite ignores it. */
void sql_option(struct sql_slot *k, const char *name, const char *value);

/* A new connection calls this, too, so that the node's setting `pipeline` never applies. */
void sql_set_pipeline(struct sql_slot *k, bool on);
void sql_set_level(struct sql_slot *k, enum read_level level);

/* Our own statements; sql is a literal. Give *st back with sql_release, also if it is NULL. */
int sql_prepare(struct sql_slot *k, const char *sql, sqlite3_stmt **st);
void sql_release(struct sql_slot *k, sqlite3_stmt *st);
void sql_bind_text(sqlite3_stmt *st, int i, const char *text, size_t n);

/* Step once and release. SQLITE_OK, or why not. */
int sql_finish(struct sql_slot *k, sqlite3_stmt *st);
int sql_exec(struct sql_slot *k, const char *sql);

/* The first column of the first row; *found is false if there is none, or it is NULL. */
int sql_ask_int(struct sql_slot *k, const char *sql, const char *arg, int64_t *value, bool *found);

/* The first statement of *sql, which is moved behind it. Give s->st back with sql_release. */
int sql_compile(struct sql_slot *k, const char **sql, struct sql_statement *s);

/* Compile clients' statements anew from now on. None may be in use. */
void sql_forget_compiled(struct sql_slot *k);

/* ---- engine.c: requests, transactions, statements ---- */

/* Call attempt until it is done or has failed for good. If it has, a is the error. */
int sql_attempts(struct sql_slot *k, int (*attempt)(struct sql_slot *k, void *data), void *data,
                 struct sql_answer *a);

/* For an attempt that would go on after the error rc: must it return rc instead? */
bool sql_ends_attempt(const struct sql_slot *k, int rc);

/* Have the daemon give the request a slot of that class. The attempt returns the result. */
int sql_move_to(struct sql_slot *k, enum sql_class class);

/* A transaction of our own, with the write lock if the slot is a writer's. */
int sql_begin(struct sql_slot *k);
int sql_commit(struct sql_slot *k);
void sql_roll_back(struct sql_slot *k);

/* Prints a statement's columns, which come first, or the row that it is at. A printer pauses the
 * statement by making it the stream's cursor; the next sql_execute goes on with the same row. */
enum sql_part { SQL_NAMES, SQL_FIRST_ROW, SQL_NEXT_ROW };
typedef void sql_printer(struct sql_slot *k, sqlite3_stmt *st, enum sql_part part, void *data);

/* Run a client's statement. Outside a transaction it commits by itself. */
int sql_execute(struct sql_slot *k, const struct sql_statement *s, sql_printer *print, void *data);

/* Append to k->body; or note in run.printed that something else has failed to. */
void sql_put(struct sql_slot *k, const char *text);
void sql_printed(struct sql_slot *k, int flo_rc);

/* What is left until then, at least 1. */
int sql_left_ms(int64_t deadline);

/* Sets the busy timeout: the request's time, but at most SQL_FRESH_MS for a fresh read. */
void sql_set_wait(struct sql_slot *k, bool only_reads);

/* ---- explain.c: what went wrong, in words ---- */

/* Busy, in one way or another: worth trying again. */
bool sql_passes(int rc);

int sql_extended(struct sql_slot *k, int rc);

/* Keep what SQLite says of rc, before something else is asked of it. Returns rc. */
int sql_note_error(struct sql_slot *k, int rc);

/* An error of ours; code and field are literals. Returns a code that is not tried again. */
int sql_refuse(struct sql_slot *k, unsigned status, const char *code, const char *field,
               const char *format, ...) __attribute__((format(printf, 5, 6)));
int sql_refuse_result(struct sql_slot *k);

/* Make k->error what the client is told about rc; and make it the answer. */
void sql_explain(struct sql_slot *k, int rc);
void sql_answer_failure(struct sql_slot *k, int rc, struct sql_answer *a);
void sql_forget_error(struct sql_slot *k);

/* For a request that ends its stream while run.unused is not 0: the client's next one would run unprepared. */
int sql_refuse_unused(struct sql_slot *k);

/* Change e, which is explained, for work that had committed something before it failed. */
void sql_explain_partly(struct sql_error *e);

/* The request's body as a JSON object whose baton, if any, is the request's. NULL: k->error says
 * why not. */
json_t *sql_parse(struct sql_slot *k, size_t flags);

#endif
