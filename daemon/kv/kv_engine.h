/* The engine behind the key-value API, /sql and libSQL's routes. An interface parses its request,
 * and gives kv_attempts a function that runs the statements and prints the answer into k->body.
 *
 * Attempts. Until a request has committed something, nobody has seen anything of it, so it can be
 * rolled back and run again. That is done when
 *
 *   - SQLite says BUSY: until the deadline
 *   - it needs a slot of another class, because it writes or leaves a stream open: the daemon
 *     gives it one
 *   - its first write transaction was pipelined (doc/sql.md) and did not commit. Such a transaction
 *     is committed together with others, which is several times faster, but what it has read counts
 *     only if its COMMIT succeeds. The second attempt has the lock alone.
 *
 * A request that continues a stream has one attempt.
 *
 * Outcomes. A COMMIT is done, certainly not done, or unknown. In the last case
 * flotilla_committed() is asked for a while before the client is told so.
 *
 * Streams. The slot keeps a stream that has a transaction open, stored texts, temporary tables or
 * changed options. If an error rolls its transaction back, all statements are refused until the
 * client has ended the transaction, too: they would otherwise be committed one by one.
 *
 * Functions return SQLite's extended codes, and leave the words in k->error. */
#ifndef FLOTILLA_KV_ENGINE_H
#define FLOTILLA_KV_ENGINE_H

#include "daemon/kv/kv_sql.h"

#define KV_RETRY_MS 10
#define KV_STREAM_IDLE_MS 10000 /* between two requests of a stream */
#define KV_LOCK_IDLE_MS 5000    /* if it has the write lock */
#define KV_ABANDONED (-1)       /* in statements_until */

/* A client's statement. */
struct kv_statement
{
    sqlite3_stmt *st; /* NULL: there was none, only comments */
    enum kv_kind kind;
};

/* ---- kv_connection.c: the connection, and compiled statements ---- */

/* Make db the connection; close it, which rolls back what is open. */
void kv_set_db(struct kv_sql *k, sqlite3 *db);
void kv_disconnect(struct kv_sql *k);

/* For SQL from outside: have a connection to the request's database, and a stream on it. */
int kv_connect(struct kv_sql *k);

/* Roll back, and leave nothing on the connection that the next stream could notice. */
void kv_end_stream(struct kv_sql *k);

/* Would the client lose something if the stream ended now? */
bool kv_stream_has_state(const struct kv_sql *k);

/* What changes() returns. */
int64_t kv_stream_changes(const struct kv_sql *k);

/* Set an option of the extension. Plain SQLite ignores it. */
void kv_option(struct kv_sql *k, const char *name, const char *value);

/* A new connection calls this, too, so that the node's setting `pipeline` never applies. */
void kv_set_pipeline(struct kv_sql *k, bool on);

/* Our own statements; sql is a literal. Give *st back with kv_release, also if it is NULL. */
int kv_prepare(struct kv_sql *k, const char *sql, sqlite3_stmt **st);
void kv_release(struct kv_sql *k, sqlite3_stmt *st);
void kv_bind_text(sqlite3_stmt *st, int i, const char *text, size_t n);

/* Step once and release. SQLITE_OK, or why not. */
int kv_finish(struct kv_sql *k, sqlite3_stmt *st);
int kv_exec(struct kv_sql *k, const char *sql);

/* The first column of the first row; *found is false if there is none, or it is NULL. */
int kv_ask_int(struct kv_sql *k, const char *sql, const char *arg, int64_t *value, bool *found);

/* The first statement of *sql, which is moved behind it. Give s->st back with kv_release. */
int kv_compile(struct kv_sql *k, const char **sql, struct kv_statement *s);

/* Compile clients' statements anew from now on. None may be in use. */
void kv_forget_compiled(struct kv_sql *k);

/* ---- kv_engine.c: requests, transactions, statements ---- */

/* Call attempt until it is done or has failed for good. If it has, a is the error. */
int kv_attempts(struct kv_sql *k, int (*attempt)(struct kv_sql *k, void *data), void *data,
                struct kv_answer *a);

/* For an attempt that would go on after the error rc: must it return rc instead? */
bool kv_ends_attempt(const struct kv_sql *k, int rc);

/* A transaction of our own, with the write lock if the slot is a writer's. */
int kv_begin(struct kv_sql *k);
int kv_commit(struct kv_sql *k);

/* Prints a statement's columns, which come first, or the row that it is at. */
enum kv_part { KV_NAMES, KV_FIRST_ROW, KV_NEXT_ROW };
typedef void kv_printer(struct kv_sql *k, sqlite3_stmt *st, enum kv_part part, void *data);

/* Run a client's statement. Outside a transaction it commits by itself. */
int kv_execute(struct kv_sql *k, const struct kv_statement *s, kv_printer *print, void *data);

/* Append to k->body; or note in run.printed that something else has failed to. */
void kv_put(struct kv_sql *k, const char *text);
void kv_printed(struct kv_sql *k, int flo_rc);

void kv_pause_ms(int ms);

/* What is left until then, at least 1. */
int kv_left_ms(int64_t deadline);

/* ---- kv_error.c: what went wrong, in words ---- */

/* Busy, in one way or another: worth trying again. */
bool kv_passes(int rc);

int kv_extended(struct kv_sql *k, int rc);

/* Keep what SQLite says of rc, before something else is asked of it. Returns rc. */
int kv_note_error(struct kv_sql *k, int rc);

/* An error of ours; code and field are literals. Returns a code that is not tried again. */
int kv_refuse(struct kv_sql *k, unsigned status, const char *code, const char *field,
              const char *format, ...) __attribute__((format(printf, 5, 6)));
int kv_refuse_result(struct kv_sql *k);

/* Make k->error what the client is told about rc; and make it the answer. */
void kv_explain(struct kv_sql *k, int rc);
void kv_answer_failure(struct kv_sql *k, int rc, struct kv_answer *a);
void kv_forget_error(struct kv_sql *k);

/* The request's body as a JSON object whose baton, if any, is the request's. NULL: k->error says
 * why not. */
json_t *kv_parse(struct kv_sql *k, size_t flags);

#endif
