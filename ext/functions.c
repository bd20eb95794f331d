/* SQL functions. They speak for the main database of the connection, or else
 * for the first replicated one that is attached:
 *
 *   flotilla_position()         'txid:checksum' of this node's replica
 *   flotilla_wait(txid [,ms])   1 when the replica has applied txid, 0 when it
 *                               has not within ms (default 5000)
 *   flotilla_sync([ms])         waits until this node has all that was acknowledged,
 *                               in every database of the connection
 *   flotilla_leader()           the leader's address, NULL when none is known
 *   flotilla_last_commit()      'txid:id' of this connection's last commit
 *                               attempt in any database, NULL before the first
 *   flotilla_committed(token)   of such a token: 1 committed, 0 certainly not,
 *                               NULL not known (yet, or any more)
 *   flotilla_resync(target)     repair a follower, named by address or number;
 *                               not from triggers and views
 *   flotilla_drop(name)         remove a database from the whole cluster; not from
 *                               triggers and views
 *   flotilla_at(moment [,name]) the path of a file that has the database as it was
 *                               then, to ATTACH; not from triggers and views
 *   flotilla_version()          this extension's version
 *
 * On a plain database (plain.h) there is nothing to wait for, and no position, leader or token. */
#include "ext/internal.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/format/commit_id.h"
#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/directory/home_record.h"
#include "lib/wire/moment_ask.h"
#include "lib/base/sql_token.h"
#include "lib/format/wal.h"
#include "ext/guest/leader_link.h"
#include "ext/lock/lock_impl.h"
#include "ext/plain.h"

#define CALL_MS 5000
#define AGAIN_MS 10
#define HERE_MS 2000 /* until what is committed is readable here */
#define POSITION_ATTEMPTS 3
#define WAIT_MS_MAX 3600000
#define DROP_MS 30000 /* the daemon's own limits are 5 s for the lock, and a commit */

/* ---- Asking the daemon ---------------------------------------------------------------- */

char *daemon_missing(const struct replicated *r, int rc)
{
    switch (rc) {
    case FLO_TIMEOUT:
        return sqlite3_mprintf("flotillad in %s does not answer: it hangs, or the "
                               "machine is very busy; try again", r->dir);
    case FLO_IO:
        if (home_is_copy(r->dir)) {
            return sqlite3_mprintf("flotillad is not running in %s: %s", r->dir,
                                   home_explain(r->dir, "this is a copy: " HOME_COPY_ADVICE));
        }
        return sqlite3_mprintf("flotillad is not running in %s: start it with its "
                               "flags or \"flotilla cluster start\" (%s)", r->dir,
                               r->client.error);
    default:
        return sqlite3_mprintf("flotilla: %s", rc == FLO_VERSION ? r->client.error : flo_strerror(rc));
    }
}

/* Takes the message. */
static void result_message(sqlite3_context *ctx, char *message)
{
    if (message == NULL) {
        sqlite3_result_error_nomem(ctx);
        return;
    }
    sqlite3_result_error(ctx, message, -1);
    sqlite3_free(message);
}

/* What the daemon answered. */
static void result_refusal(sqlite3_context *ctx, int code, const char *text)
{
    result_message(ctx, sqlite3_mprintf("flotilla: %s%s%s", flo_strerror(code),
                                        text[0] != '\0' ? ": " : "", text));
}

static struct replicated *database_of(sqlite3_context *ctx)
{
    struct replicated *r = replicated_of(sqlite3_context_db_handle(ctx));

    if (r == NULL) {
        sqlite3_result_error(ctx, PLAIN_NONE_REPLICATED, -1);
    }
    return r;
}

static bool is_plain(sqlite3_context *ctx)
{
    return plain_answers(sqlite3_context_db_handle(ctx));
}

/* Without a daemon: the code, if the stand-in can tell it. */
static bool ask_failover(struct replicated *r, const struct wire_msg *m,
                        int64_t deadline, int *code, wire_str text)
{
    if (!r->client.once || r->write >= WRITE_CLUSTER) {
        return false;
    }
    switch (m->type) {
    case MSG_WAIT:
        *code = failover_read(r, m->wait.txid, deadline);
        return true;
    case MSG_OUTCOME:
        *code = failover_outcome(r, m->outcome.txid, m->outcome.commit_id,
                                 deadline, text);
        return true;
    default:
        return false;
    }
}

/* A request with a RESULT for answer: *code, and in text what the daemon says. */
static int call_once(struct replicated *r, struct wire_msg *m, int64_t deadline,
                     int *code, wire_str text, bool *stood_in)
{
    struct wire_msg answer;
    int rc;

    *code = 0;
    text[0] = '\0';
    r->client.once = failover_possible(r);
    rc = client_call(&r->client, m, &answer, deadline);
    if (rc == FLO_OK && answer.type != MSG_RESULT) {
        rc = FLO_PROTOCOL;
    }
    if (rc == FLO_OK) {
        *code = (int)answer.result.code;
        memcpy(text, answer.result.text, sizeof answer.result.text);
    }
    *stood_in = (rc == FLO_IO || *code == FLO_SHUTDOWN) &&
                ask_failover(r, m, deadline, code, text);
    return *stood_in ? FLO_OK : rc;
}

/* The same until the time is up, if a daemon comes back meanwhile. Under the
 * mutex. */
static int call(struct replicated *r, struct wire_msg *m, int ms, int *code,
                wire_str text)
{
    int64_t deadline = uptime_ms() + ms;
    bool stood_in;

    for (;;) {
        int rc = call_once(r, m, deadline, code, text, &stood_in);
        int64_t left = deadline - uptime_ms();

        if (!stood_in || *code != FLO_BUSY || left <= 0) {
            return rc;
        }
        if (m->type == MSG_WAIT && m->wait.timeout_ms > left) {
            m->wait.timeout_ms = (uint32_t)left;
        }
    }
}

/* The code; or -1 after the function was made to fail. A daemon that is too late to say
 * that the time of MSG_WAIT is up says so all the same. */
static int call_result(sqlite3_context *ctx, struct replicated *r,
                       struct wire_msg *m, int ms, wire_str text)
{
    int rc, code;

    sqlite3_mutex_enter(r->mutex);
    rc = call(r, m, ms, &code, text);
    if (rc == FLO_TIMEOUT && m->type == MSG_WAIT) {
        rc = FLO_OK;
        code = FLO_TIMEOUT;
    }
    if (rc != FLO_OK) {
        result_message(ctx, daemon_missing(r, rc));
    }
    sqlite3_mutex_leave(r->mutex);
    return rc != FLO_OK ? -1 : code;
}

/* Reads the next row of a table. False if the answer is cut short. */
static bool read_row(struct cursor *c, wire_str *cells, unsigned n_columns)
{
    for (unsigned i = 0; i < n_columns; i++) {
        wire_get_str(c, cells[i]);
    }
    return !c->bad;
}

static bool node_has(const struct replicated *r, const char *name)
{
    char path[DB_PATH_BYTES];

    db_path(path, r->dir, name, "-pos");
    return access(path, F_OK) == 0;
}

/* The files x and x.db have the same label. If the node has only the other one, the row "x" is not
 * this database's. */
static bool label_is_taken(const struct replicated *r)
{
    const char *label = db_label(r->db);
    char bare[DB_EXACT_MAX + 1];

    snprintf(bare, sizeof bare, "./%s", label);
    return db_name_is_plain(label) && !node_has(r, r->db) &&
           (node_has(r, label) || node_has(r, bare));
}

/* This database's row of flotilla_databases. The first match is right, because "./x" is listed
 * before "x". FLO_OK, FLO_NOTFOUND, or why the daemon cannot be asked. */
static int find_own_row(struct replicated *r, wire_str cells[DATABASES_COLUMNS])
{
    struct wire_msg rows;
    int rc = table_fetch(r, TABLE_DATABASES, &rows, DATABASES_COLUMNS);

    while (rc == FLO_OK) {
        struct cursor c = cursor_of(rows.rows.cells.data, rows.rows.cells.len);

        for (uint32_t i = 0; i < rows.rows.n_rows && read_row(&c, cells, DATABASES_COLUMNS); i++) {
            if (strcmp(cells[0], r->db) == 0 || strcmp(cells[0], db_label(r->db)) == 0) {
                return label_is_taken(r) ? FLO_NOTFOUND : FLO_OK;
            }
        }
        if (rows.rows.cells.len < WIRE_ROWS_FULL) {
            return FLO_NOTFOUND;
        }
        rc = table_fetch(r, TABLE_MORE_DATABASES, &rows, DATABASES_COLUMNS);
    }
    return rc;
}

/* The one row of flotilla_status. Returns as find_own_row does. */
static int find_status_row(struct replicated *r, wire_str cells[STATUS_COLUMNS])
{
    struct wire_msg rows;
    struct cursor c;
    int rc = table_fetch(r, TABLE_STATUS, &rows, STATUS_COLUMNS);

    if (rc != FLO_OK) {
        return rc;
    }
    c = cursor_of(rows.rows.cells.data, rows.rows.cells.len);
    return rows.rows.n_rows > 0 && read_row(&c, cells, STATUS_COLUMNS) ? FLO_OK : FLO_NOTFOUND;
}

/* ---- Without the daemon --------------------------------------------------------------- */

/* The position file may also have the next position, or lack the last, so a slot counts only if it describes
 * the published WAL. An empty WAL that SQLite has recovered has no salts to compare. */
bool read_position(struct replicated *r, struct position *out)
{
    char path[DB_PATH_BYTES];

    db_path(path, r->dir, r->db, "-pos");
    for (int attempt = 0; attempt < POSITION_ATTEMPTS && r->index.shared != NULL; attempt++) {
        uint64_t inode = db_inode(r->path, "");
        struct pos_slot slots[2];
        struct wal_index_hdr h;
        int n = wal_index_read(r->index.shared, &h) ? posfile_slots_of(path, inode, slots) : 0;

        for (const struct pos_slot *s = slots; s < slots + n; s++) {
            bool has_salts = memcmp(s->salt, h.salt, sizeof h.salt) == 0;

            if (s->txid != 0 && s->mx_frame == h.mx_frame &&
                (h.mx_frame > 0 ? has_salts && memcmp(s->frame_cksum, h.frame_cksum, sizeof h.frame_cksum) == 0
                                : (has_salts || s == slots) && !posfile_predates_boot(path, inode))) {
                *out = (struct position){s->txid, s->checksum};
                return lock_check_files(r) == SQLITE_OK;
            }
        }
    }
    return false;
}

/* SQLite maps the wal-index when it reads the schema. If that fails, the daemon is asked. */
static void map_index(sqlite3_context *ctx, const struct replicated *r)
{
    if (r->index.shared == NULL) {
        lock_read_schema(sqlite3_context_db_handle(ctx));
    }
}

/* This needs neither a leader nor the right to write, as a guest would. */
static bool is_here_without_daemon(sqlite3_context *ctx, struct replicated *r, uint64_t txid)
{
    struct position p;
    bool is_down;

    sqlite3_mutex_enter(r->mutex);
    client_listen(&r->client);
    is_down = client_connect(&r->client, uptime_ms()) == FLO_IO;
    sqlite3_mutex_leave(r->mutex);
    if (is_down) {
        map_index(ctx, r);
    }
    return is_down && read_position(r, &p) && p.txid >= txid;
}

/* Asks each member once, on a link of its own: the connection's may hold the write lock. False: none can be asked. */
static bool result_leader_of_members(sqlite3_context *ctx, const struct replicated *r)
{
    struct leader_link g;
    int rc;

    leader_link_init(&g, r->dir);
    g.database = r->db;
    rc = leader_link_connect(&g, uptime_ms());
    for (unsigned i = 0; rc == FLO_OK && i < g.n_members; i++) {
        if (g.members[i].id == g.leader) {
            sqlite3_result_text(ctx, g.members[i].address, -1, SQLITE_TRANSIENT);
        }
    }
    leader_link_close(&g);
    return rc == FLO_OK || (rc == FLO_NOLEADER && !home_is_copy(r->dir));
}

/* ---- The functions -------------------------------------------------------------------- */

/* The files come first: a daemon that is down or drained does not see what guests write. If they have no
 * position, as after a commit beside a daemon that hung, a guest finds it in the leader's log. */
static int find_position(struct replicated *r, struct position *out)
{
    enum { TXID = 1, CHECKSUM = 2 };
    wire_str cells[DATABASES_COLUMNS];
    int rc;

    if (read_position(r, out)) {
        return FLO_OK;
    }
    r->client.once = failover_possible(r);
    rc = find_own_row(r, cells);
    if (rc == FLO_OK) {
        *out = (struct position){strtoull(cells[TXID], NULL, 10), strtoull(cells[CHECKSUM], NULL, 16)};
    } else if (rc == FLO_IO && r->client.once && r->write < WRITE_CLUSTER &&
               failover_read(r, 0, uptime_ms() + CALL_MS) == FLO_OK) {
        if (read_position(r, out) || create_is_empty(r)) {
            return FLO_OK;
        }
    }
    return rc;
}

static void position_function(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    struct replicated *r = replicated_of(sqlite3_context_db_handle(ctx));
    struct position p = {0};
    char text[64];
    int rc;

    (void)n;
    (void)v;
    if (r == NULL) {
        return; /* NULL */
    }
    map_index(ctx, r);
    sqlite3_mutex_enter(r->mutex);
    rc = find_position(r, &p);
    if (rc == FLO_OK || (rc == FLO_NOTFOUND && create_is_empty(r))) { /* new, and not one that was dropped */
        snprintf(text, sizeof text, "%" PRIu64 ":%016" PRIx64, p.txid, p.checksum);
        sqlite3_result_text(ctx, text, -1, SQLITE_TRANSIENT);
    } else if (rc != FLO_NOTFOUND) {
        result_message(ctx, daemon_missing(r, rc));
    }
    sqlite3_mutex_leave(r->mutex);
}

static void leader_function(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    enum { LEADER = 4 };
    struct replicated *r = is_plain(ctx) ? NULL : database_of(ctx);
    wire_str cells[STATUS_COLUMNS];
    int rc;

    (void)n;
    (void)v;
    if (r == NULL) {
        return;
    }
    sqlite3_mutex_enter(r->mutex);
    r->client.once = r->readonly || failover_possible(r);
    rc = find_status_row(r, cells);
    if (rc == FLO_OK && cells[LEADER][0] != '\0') {
        sqlite3_result_text(ctx, cells[LEADER], -1, SQLITE_TRANSIENT);
    } else if (rc != FLO_OK && rc != FLO_NOTFOUND && !(rc == FLO_IO && result_leader_of_members(ctx, r))) {
        result_message(ctx, daemon_missing(r, rc));
    }
    sqlite3_mutex_leave(r->mutex);
}

/* As call_result. A new database is unknown to this node until its first write arrives. */
static int wait_for_txid(sqlite3_context *ctx, struct replicated *r, uint64_t txid, int64_t ms,
                         wire_str text)
{
    struct wire_msg m = {.type = MSG_WAIT, .wait.txid = txid};
    int64_t deadline = uptime_ms() + ms;

    if (is_here_without_daemon(ctx, r, txid)) {
        return FLO_OK;
    }
    snprintf(m.wait.db, sizeof m.wait.db, "%s", r->db);
    for (;;) {
        int code;

        m.wait.timeout_ms = (uint32_t)ms;
        code = call_result(ctx, r, &m, (int)ms + CLIENT_GRACE_MS, text);
        if (code != FLO_NOTFOUND || !create_is_empty(r)) {
            return code;
        }
        if (txid == 0) {
            return FLO_OK;
        }
        sleep_ms(ms < AGAIN_MS ? (int)ms : AGAIN_MS);
        ms = deadline - uptime_ms();
        if (ms <= 0) {
            return FLO_TIMEOUT;
        }
    }
}

static void wait_function(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    struct replicated *r;
    sqlite3_int64 ms = n > 1 ? sqlite3_value_int64(v[1]) : CALL_MS;
    wire_str text;
    int code;

    if ((sqlite3_value_type(v[0]) == SQLITE_NULL && !is_plain(ctx)) ||
        sqlite3_value_int64(v[0]) < 0 || ms < 0 || ms > WAIT_MS_MAX) {
        sqlite3_result_error(ctx, "flotilla_wait(txid [, milliseconds]): txid must not be "
                                  "negative, and milliseconds must be at most 3600000", -1);
        return;
    }
    /* A plain database's position is NULL, so any real txid is another database's. */
    if (sqlite3_value_int64(v[0]) == 0 && is_plain(ctx)) {
        sqlite3_result_int(ctx, 1);
        return;
    }
    r = database_of(ctx);
    if (r == NULL) {
        return;
    }
    code = wait_for_txid(ctx, r, (uint64_t)sqlite3_value_int64(v[0]), ms, text);
    if (code == FLO_OK || code == FLO_TIMEOUT || code == FLO_BUSY) {
        sqlite3_result_int(ctx, code == FLO_OK);
    } else if (code > 0) {
        result_refusal(ctx, code, text);
    }
}

/* A failure is an error, because callers rarely look at the result. */
static void sync_function(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    sqlite3 *db = sqlite3_context_db_handle(ctx);
    sqlite3_int64 ms = n > 0 ? sqlite3_value_int64(v[0]) : connection_busy_timeout(db);
    struct replicated *first;
    bool is_visible = true;

    if (n > 0 && (ms < 1 || ms > WAIT_MS_MAX)) {
        sqlite3_result_error(ctx, "flotilla_sync([milliseconds]): milliseconds must be 1 to 3600000", -1);
        return;
    }
    if (is_plain(ctx)) {
        sqlite3_result_int(ctx, plain_sees_all(db));
        return;
    }
    first = database_of(ctx);
    if (first == NULL) {
        return;
    }
    for (struct replicated *r = first; r != NULL; r = replicated_after(db, r)) {
        int rc = lock_sync(r, (int)ms);

        if (rc == FLO_NOTFOUND || (rc == FLO_OK && r->wal != NULL && lock_check_files(r) != SQLITE_OK)) {
            sqlite3_result_error(ctx, "flotilla_sync(): the database was dropped or replaced: open it again", -1);
            return;
        }
        if (rc != FLO_OK) {
            result_message(ctx, rc == FLO_IO ? daemon_missing(r, rc)
                                             : sqlite3_mprintf("flotilla_sync(): this node may be behind (%s): "
                                                               "'flotilla status' shows why", flo_strerror(rc)));
            return;
        }
        is_visible = is_visible && lock_sees_all(r);
    }
    sqlite3_result_int(ctx, is_visible);
}

static void last_commit_function(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    const struct last_commit *last = sqlite3_user_data(ctx);
    char text[64];

    (void)n;
    (void)v;
    if ((is_plain(ctx) || database_of(ctx) != NULL) && last->txid != 0) {
        snprintf(text, sizeof text, "%" PRIu64 ":%016" PRIx64, last->txid, last->id);
        sqlite3_result_text(ctx, text, -1, SQLITE_TRANSIENT);
    }
}

/* "12:00ab…": decimal, colon, 1 to 16 hexadecimal digits, nothing else. */
static bool parse_token(const char *s, size_t n, uint64_t *txid, uint64_t *id)
{
    char rest;

    return s != NULL && n < 48 && strspn(s, "0123456789:abcdefABCDEF") == n &&
           sscanf(s, "%20" SCNu64 ":%16" SCNx64 "%c", txid, id, &rest) == 2;
}

/* Who is told that it is committed may read it at once: the cluster may know before
 * this node's own replica. One that is being repaired is not waited for longer. */
void wait_until_here(struct replicated *r, uint64_t txid, uint64_t bytes)
{
    int most_ms = HERE_MS + (int)(bytes / BYTES_PER_MS);
    struct wire_msg m = {.type = MSG_WAIT};
    wire_str text;
    int code;

    snprintf(m.wait.db, sizeof m.wait.db, "%s", r->db);
    m.wait.txid = txid;
    m.wait.timeout_ms = (uint32_t)most_ms;
    sqlite3_mutex_enter(r->mutex);
    (void)call(r, &m, most_ms + CLIENT_GRACE_MS, &code, text);
    sqlite3_mutex_leave(r->mutex);
}

/* "Not committed" counts only from the token's own database. Either the answer's text vouches for that,
 * or this connection has written the transaction there. */
static bool is_token_of(sqlite3 *db, struct replicated *r, uint64_t id, const char *text)
{
    const struct last_commit *last = last_commit_of(db);

    if (commit_id_prefix(id) != 0 && strcmp(text, WIRE_ORIGIN_CHECKED) == 0) {
        return true;
    }
    return last != NULL && last->id == id && last->file == r->id && lock_check_files(r) == SQLITE_OK;
}

static void committed_function(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    struct wire_msg m = {.type = MSG_OUTCOME};
    const char *token = (const char *)sqlite3_value_text(v[0]);
    sqlite3 *db = sqlite3_context_db_handle(ctx);
    struct replicated *r;
    wire_str text;
    int code = FLO_UNKNOWN;

    (void)n;
    if (token == NULL && is_plain(ctx)) {
        return; /* flotilla_last_commit() is NULL there */
    }
    if (!parse_token(token, (size_t)sqlite3_value_bytes(v[0]), &m.outcome.txid,
                     &m.outcome.commit_id)) {
        sqlite3_result_error(ctx, "flotilla_committed(token): the token must be a result of "
                                  "flotilla_last_commit()", -1);
        return;
    }
    for (r = is_plain(ctx) ? NULL : database_of(ctx); r != NULL && code == FLO_UNKNOWN; r = replicated_after(db, r)) {
        snprintf(m.outcome.db, sizeof m.outcome.db, "%s", r->db);
        code = call_result(ctx, r, &m, CALL_MS, text);
        if (code == FLO_OK) {
            wait_until_here(r, m.outcome.txid, 0);
            fresh_await(r, m.outcome.txid, true);
        } else if (code == FLO_NOTFOUND && !is_token_of(db, r, m.outcome.commit_id, text)) {
            code = FLO_UNKNOWN;
        }
    }
    if (code == FLO_OK || code == FLO_NOTFOUND) {
        sqlite3_result_int(ctx, code == FLO_OK);
    } else if (code > 0 && code != FLO_UNKNOWN) {
        result_refusal(ctx, code, text);
    }
}

/* Whoever may write a database can put an order into its schema, for a user with more rights to
 * run. SQLITE_DIRECTONLY does not cover CHECK constraints in every version of SQLite. */
static bool is_called_by_name(sqlite3_context *ctx, const char *verb)
{
    sqlite3 *db = sqlite3_context_db_handle(ctx);
    char name[32];

    snprintf(name, sizeof name, "flotilla_%s", verb);
    for (sqlite3_stmt *s = sqlite3_next_stmt(db, NULL); s != NULL; s = sqlite3_next_stmt(db, s)) {
        const char *sql = sqlite3_stmt_busy(s) ? sqlite3_sql(s) : NULL;

        if (sql != NULL && strcasestr(sql_first_word(sql), name) != NULL) {
            return true;
        }
    }
    result_message(ctx, sqlite3_mprintf("unsafe use of %s(): the schema may not call it", name));
    return false;
}

/* An order to the cluster; says what came of it. */
static void give_order(sqlite3_context *ctx, const char *verb, const char *argument,
                       int ms)
{
    struct wire_msg m = {.type = MSG_ADMIN};
    struct replicated *r = database_of(ctx);
    wire_str text;
    int code;

    if (r == NULL || !is_called_by_name(ctx, verb)) {
        return;
    }
    snprintf(m.admin.verb, sizeof m.admin.verb, "%s", verb);
    snprintf(m.admin.arg, sizeof m.admin.arg, "%s", argument);
    code = call_result(ctx, r, &m, ms, text);
    if (code == FLO_OK) {
        sqlite3_result_text(ctx, text[0] != '\0' ? text : "ok", -1,
                            SQLITE_TRANSIENT);
    } else if (code > 0) {
        result_refusal(ctx, code, text);
    }
}

static void resync_function(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    const char *target = (const char *)sqlite3_value_text(v[0]);

    (void)n;
    if (target == NULL || sqlite3_value_bytes(v[0]) > WIRE_STR_MAX) {
        sqlite3_result_error(ctx, "flotilla_resync(target): the target must be a "
                                  "node's address or number", -1);
        return;
    }
    give_order(ctx, "resync", target, CALL_MS);
}

static void drop_function(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    const char *name = (const char *)sqlite3_value_text(v[0]);

    (void)n;
    if (name == NULL || strlen(name) > DB_EXACT_MAX ||
        strlen(name) != (size_t)sqlite3_value_bytes(v[0])) {
        sqlite3_result_error(ctx, "flotilla_drop(name): give a database's name, as listed in "
                                  "flotilla_databases", -1);
        return;
    }
    give_order(ctx, "drop", name, DROP_MS);
}

static bool is_interrupted(void *db)
{
    return connection_interrupted(db);
}

static void at_function(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    const char *at = (const char *)sqlite3_value_text(v[0]);
    const char *name = n > 1 ? (const char *)sqlite3_value_text(v[1]) : "";
    struct replicated *r;
    struct moment_file f;
    char own[DB_EXACT_MAX + 1];

    if (at == NULL || name == NULL || strlen(name) > DB_EXACT_MAX) {
        sqlite3_result_error(ctx, "flotilla_at(moment [, database]): the moment must be a time, an "
                                  "age or a transaction number", -1);
        return;
    }
    r = database_of(ctx);
    if (r == NULL || !is_called_by_name(ctx, "at")) {
        return;
    }
    if (moment_ask(r->dir, n > 1 ? name : db_exact(r->db, own), at, is_interrupted,
                   sqlite3_context_db_handle(ctx), &f) == FLO_OK) {
        sqlite3_result_text(ctx, f.path, -1, SQLITE_TRANSIENT);
    } else {
        result_message(ctx, sqlite3_mprintf("flotilla: %s", f.why));
    }
}

static void version_function(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    (void)n;
    (void)v;
    sqlite3_result_text(ctx, FLOTILLA_VERSION, -1, SQLITE_STATIC);
}

int functions_register(sqlite3 *db)
{
    static const struct
    {
        const char *name;
        int n_args;
        int flags;
        void (*call)(sqlite3_context *, int, sqlite3_value **);
    } functions[] = {
        {"flotilla_position", 0, 0, position_function},
        {"flotilla_leader", 0, 0, leader_function},
        {"flotilla_wait", 1, 0, wait_function},
        {"flotilla_wait", 2, 0, wait_function},
        {"flotilla_sync", 0, 0, sync_function},
        {"flotilla_sync", 1, 0, sync_function},
        {"flotilla_committed", 1, 0, committed_function},
        {"flotilla_resync", 1, SQLITE_DIRECTONLY, resync_function},
        {"flotilla_label", 1, SQLITE_DIRECTONLY, note_label_function},
        {"flotilla_drop", 1, SQLITE_DIRECTONLY, drop_function},
        {"flotilla_at", 1, SQLITE_DIRECTONLY, at_function},
        {"flotilla_at", 2, SQLITE_DIRECTONLY, at_function},
        {"flotilla_version", 0, SQLITE_INNOCUOUS, version_function},
    };
    struct last_commit *last = last_commit_open(db);
    unsigned i;
    int rc;

    if (last == NULL) {
        return SQLITE_NOMEM;
    }
    rc = sqlite3_create_function_v2(db, "flotilla_last_commit", 0, SQLITE_UTF8, last, last_commit_function, NULL,
                                    NULL, last_commit_close);
    for (i = 0; i < sizeof functions / sizeof *functions && rc == SQLITE_OK;
         i++) {
        rc = sqlite3_create_function_v2(
            db, functions[i].name, functions[i].n_args,
            SQLITE_UTF8 | functions[i].flags, NULL, functions[i].call, NULL,
            NULL, NULL);
    }
    return rc;
}
