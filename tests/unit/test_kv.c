/* The key-value service without a cluster: its frames, its SQL on plain SQLite,
 * and how the daemon treats its worker.
 *
 * The worker processes are this program, started again by daemon/sql/process.c just as
 * flotillad is. What is given as the path of the database says how they behave:
 *
 *   a path         the real worker, on plain SQLite
 *   :quits         ends at once
 *   :dies          ends by SIGKILL at a request that is not marked `again`;
 *                  answers one that is
 *   :slow          answers with the request's id, after 50 ms
 *   :hangs         takes requests and answers none
 *   :garbage       sends what is no frame, the first time it is started
 *   :answers       answers a request that nobody made
 *
 * Unknown outcomes come from a VFS that fails a write to the WAL with the code
 * of the extension, as often as it is told, before anything is committed; what
 * flotilla_committed() then says is given by the test. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <jansson.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <uv.h>

#include "lib/base/error.h"
#include "daemon/sql/service.h"
#include "workers/kv/kv_table.h"
#include "workers/sql/slot.h"
#include "workers/sql/worker.h"
#include "tests/unit/kind.h"

/* ---- Fixture: workers that behave badly ---------------------------------- */

static void put(const struct buf *b)
{
    if (write(SQL_WORKER_FD, b->data, b->len) != (ssize_t)b->len) {
        _exit(3);
    }
}

static void answer(uint8_t slot, const char *text)
{
    struct sql_answer a = {.slot = slot, .status = 200};
    struct buf out;

    a.body = (struct wire_blob){(const uint8_t *)text, (uint32_t)strlen(text)};
    buf_init(&out, SQL_FRAME_MAX);
    if (sql_encode_answer(&out, &a) != FLO_OK) {
        _exit(3);
    }
    put(&out);
    buf_close(&out);
}

/* The next request; ends with the stream. */
static void take(struct buf *in, struct sql_frame *f, size_t *n)
{
    buf_consume(in, *n);
    for (;;) {
        ssize_t got;

        if (sql_decode(in->data, in->len, f, n) != FLO_OK) {
            _exit(3);
        }
        if (*n > 0) {
            return;
        }
        if (buf_reserve(in, 4096) != FLO_OK) {
            _exit(3);
        }
        got = read(SQL_WORKER_FD, in->data + in->len, 4096);
        if (got <= 0) {
            _exit(0);
        }
        in->len += (size_t)got;
    }
}

static void serve(const char *how)
{
    static struct sql_frame f;
    struct buf in, ready;
    size_t n = 0;

    buf_init(&in, SQL_FRAME_MAX);
    buf_init(&ready, SQL_FRAME_MAX);
    if (sql_encode_state(&ready, true, "") != FLO_OK) {
        _exit(3);
    }
    put(&ready);
    buf_close(&ready);
    for (;;) {
        take(&in, &f, &n);
        if (f.type != SQL_REQUEST || strcmp(how, ":hangs") == 0) {
            continue;
        }
        if (strcmp(how, ":dies") == 0 && !f.request.again) {
            raise(SIGKILL);
        }
        if (strcmp(how, ":slow") == 0) {
            usleep(50000);
            answer(f.request.slot, f.request.id);
            continue;
        }
        answer(f.request.slot, f.request.again ? "again" : "first");
    }
}

/* The first of all processes with this name makes the file. */
static bool first_time(const char *name)
{
    char path[128];
    FILE *f;

    snprintf(path, sizeof path, "%s", name);
    f = fopen(path, "wx");
    if (f != NULL) {
        fclose(f);
    }
    return f != NULL;
}

static int bad_worker(const char *how)
{
    static const char nonsense[] = "\0\0\0\0nonsense";
    const char *mark = strchr(how + 1, ':');

    if (strcmp(how, ":quits") == 0) {
        return 1;
    }
    if (mark != NULL && first_time(mark + 1)) {
        if (strncmp(how, ":garbage", 8) == 0) {
            struct buf b = {.data = (uint8_t *)(uintptr_t)nonsense,
                            .len = sizeof nonsense};
            put(&b);
        } else {
            answer(3, "nobody asked");
        }
    }
    serve(how);
    return 0;
}

/* ---- Fixture: a VFS whose WAL fails -------------------------------------- */

static struct
{
    sqlite3_vfs vfs;
    sqlite3_io_methods wal;
    int (*write)(sqlite3_file *, const void *, int, sqlite3_int64);
    int fail;      /* so many writes to come */
    int failed;    /* how many did */
    int committed; /* what flotilla_committed() says: 1, 0, or -1 for NULL */
    int asked;
    int code;      /* of a write that fails */
    atomic_int writes; /* the txid in the last token */
} bad;

static int bad_write(sqlite3_file *f, const void *p, int n, sqlite3_int64 at)
{
    bad.writes++;
    if (bad.fail > 0) {
        bad.fail--;
        bad.failed++;
        return bad.code;
    }
    return bad.write(f, p, n, at);
}

static int bad_open(sqlite3_vfs *v, const char *path, sqlite3_file *f,
                    int flags, int *out)
{
    sqlite3_vfs *real = v->pAppData;
    int rc = real->xOpen(real, path, f, flags, out);

    if (rc == SQLITE_OK && (flags & SQLITE_OPEN_WAL) != 0) {
        bad.wal = *f->pMethods;
        bad.write = bad.wal.xWrite;
        bad.wal.xWrite = bad_write;
        f->pMethods = &bad.wal;
    }
    return rc;
}

static const char *last_token(void)
{
    static thread_local char token[32];

    snprintf(token, sizeof token, "%d:ab", atomic_load(&bad.writes));
    return token;
}

static void last_commit(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    (void)n;
    (void)v;
    sqlite3_result_text(ctx, last_token(), -1, SQLITE_TRANSIENT);
}

static void committed(sqlite3_context *ctx, int n, sqlite3_value **v)
{
    (void)n;
    bad.asked += strcmp((const char *)sqlite3_value_text(v[0]), last_token()) == 0;
    if (bad.committed >= 0) {
        sqlite3_result_int(ctx, bad.committed);
    }
}

static int add_functions(sqlite3 *db, char **error,
                         const struct sqlite3_api_routines *api)
{
    (void)error;
    (void)api;
    sqlite3_create_function(db, "flotilla_last_commit", 0, SQLITE_UTF8, NULL,
                            last_commit, NULL, NULL);
    return sqlite3_create_function(db, "flotilla_committed", 1, SQLITE_UTF8,
                                   NULL, committed, NULL, NULL);
}

static void register_bad_vfs(void)
{
    sqlite3_vfs *real = sqlite3_vfs_find(NULL);

    bad.vfs = *real;
    bad.vfs.zName = "bad";
    bad.vfs.pAppData = real;
    bad.vfs.xOpen = bad_open;
    sqlite3_vfs_register(&bad.vfs, 1);
    sqlite3_auto_extension((void (*)(void))add_functions);
}

/* ---- Fixture: a database of its own for each test ------------------------ */

static char dir[64];
static char path[96];
static atomic_bool stopping;
static struct sql_slot a_sql, b_sql; /* two slots that write */
static struct sql_slot reader;
static struct sql_limits limits;    /* of ask() */
static uint32_t ask_ms;

static int setup(void **state)
{
    static int number;
    sqlite3 *db;

    (void)state;
    memset(&bad.fail, 0, sizeof bad.fail);
    bad.failed = bad.asked = 0;
    bad.code = FLOTILLA_SQLITE_UNKNOWN;
    limits = (struct sql_limits){0};
    ask_ms = 60000; /* a test that waits for the deadline sets a short one */
    snprintf(path, sizeof path, "%s/%d.db", dir, number++);
    assert_int_equal(sqlite3_open(path, &db), SQLITE_OK);
    assert_int_equal(sqlite3_exec(db, "PRAGMA journal_mode = wal", NULL, NULL,
                                  NULL), SQLITE_OK);
    sqlite3_close(db);
    atomic_store(&stopping, false);
    sql_slot_init(&a_sql, path, 3, (uint8_t)sql_slots_of(false, SQL_WRITE).first, &stopping);
    sql_slot_init(&b_sql, path, 3, (uint8_t)(sql_slots_of(false, SQL_WRITE).first + 1), &stopping);
    sql_slot_init(&reader, path, 3, (uint8_t)sql_slots_of(false, SQL_LOCAL).first, &stopping);
    a_sql.run_table = b_sql.run_table = reader.run_table = kv_table_run;
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    sql_slot_close(&a_sql);
    sql_slot_close(&b_sql);
    sql_slot_close(&reader);
    return 0;
}

/* ---- Helpers ------------------------------------------------------------- */

static const char one[] = "{\"key\":\"k\",\"value\":\"1\"}";
static struct sql_answer got;

static unsigned ask(struct sql_slot *k, enum sql_op op, const char *id,
                    const char *body, uint64_t number, bool again)
{
    struct sql_request r = {.op = op,
                           .slot = k->slot,
                           .again = again,
                           .continues = k->stream.is_kept,
                           .may_write = sql_class_of_slot(k->slot) >= SQL_WRITE,
                           .limit = 100,
                           .timeout_ms = ask_ms,
                           .limits = limits,
                           .write = number};

    snprintf(r.id, sizeof r.id, "%s", id);
    r.body = (struct wire_blob){(const uint8_t *)body, (uint32_t)strlen(body)};
    sql_slot_run(k, &r, &got);
    return got.status;
}

/* A member of the entry that was answered, or of the stored one. */
static const char *member(const char *name)
{
    static char text[256];
    json_t *v = json_loadb((const char *)got.body.data, got.body.len, 0, NULL);

    assert_non_null(v);
    snprintf(text, sizeof text, "%s",
             json_string_value(json_object_get(v, name)));
    json_decref(v);
    return text;
}

static const char *stored(const char *id)
{
    return ask(&reader, KV_GET, id, "", 0, false) == 200 ? member("value") : "none";
}

/* ---- Frames -------------------------------------------------------------- */

/* A frame is what was encoded, and nothing shorter; one byte more in it, or a
 * wrong type, op, slot or flag, is refused. */
static void test_frames(void **state)
{
    struct sql_request r = {.op = KV_PUT, .slot = 7, .again = true,
                           .has_key = true, .limit = 5, .after = 1ull << 40,
                           .timeout_ms = 9, .write = ~0ull, .id = "an id",
                           .key = {(const uint8_t *)"key", 3},
                           .body = {(const uint8_t *)"body", 4}};
    static struct sql_frame f;
    struct buf b;
    size_t n = 1;

    (void)state;
    buf_init(&b, 4096);
    assert_int_equal(sql_encode_request(&b, &r), FLO_OK);
    for (size_t i = 0; i < b.len; i++) {
        assert_int_equal(sql_decode(b.data, i, &f, &n), FLO_OK);
        assert_int_equal(n, 0);
    }
    assert_int_equal(sql_decode(b.data, b.len, &f, &n), FLO_OK);
    assert_int_equal(n, b.len);
    assert_true(f.request.again && f.request.has_key);
    assert_int_equal(f.request.after, 1ull << 40);
    assert_int_equal(f.request.write, ~0ull);
    assert_string_equal(f.request.id, "an id");
    assert_memory_equal(f.request.body.data, "body", 4);
    for (unsigned at = 4; at < 7; at++) { /* type, op, slot; every bit of the flags has a meaning */
        uint8_t right = b.data[at];
        b.data[at] = 199;
        assert_int_equal(sql_decode(b.data, b.len, &f, &n), FLO_PROTOCOL);
        b.data[at] = right;
    }
    b.data[0]++;
    assert_int_equal(buf_put_u8(&b, 0), FLO_OK);
    assert_int_equal(sql_decode(b.data, b.len, &f, &n), FLO_PROTOCOL);
    store_u32(b.data, SQL_FRAME_MAX + 1);
    assert_int_equal(sql_decode(b.data, b.len, &f, &n), FLO_PROTOCOL);
    buf_close(&b);
}

/* What does not fit a frame is refused, and leaves nothing behind. */
static void test_frames_have_a_limit(void **state)
{
    uint8_t *large = calloc(1, SQL_FRAME_MAX);
    struct sql_answer a = {.slot = 0, .status = 200};
    struct buf b;

    (void)state;
    assert_non_null(large);
    a.body = (struct wire_blob){large, SQL_FRAME_MAX};
    buf_init(&b, 2 * SQL_FRAME_MAX);
    assert_int_equal(sql_encode_answer(&b, &a), FLO_TOOBIG);
    assert_int_equal(b.len, 0);
    buf_close(&b);
    free(large);
}

/* Each slot belongs to one kind, and each kind has its own. */
static void test_slots(void **state)
{
    unsigned n = 0;

    (void)state;
    for (int is_sql = 0; is_sql <= 1; is_sql++) {
        for (enum sql_class c = SQL_LOCAL; c < SQL_CLASSES; c++) {
            assert_int_equal(sql_slots_of(is_sql, c).first, n);
            while (n < sql_slots_of(is_sql, c).end) {
                assert_int_equal(sql_class_of_slot(n++), c);
            }
        }
    }
    assert_int_equal(n, SQL_SLOTS);
}

/* ---- SQL ----------------------------------------------------------------- */

/* A write whose process was killed after its COMMIT is not done again, and is
 * answered as if it had not been killed; what others wrote since stays. */
static void test_done_before(void **state)
{
    (void)state;
    assert_int_equal(ask(&a_sql, KV_POST, "i", one, 7, false), 201);
    assert_int_equal(ask(&a_sql, KV_POST, "i", one, 7, true), 201);
    assert_string_equal(member("value"), "1");
    assert_int_equal(ask(&a_sql, KV_PUT, "i", "{\"value\":\"2\"}", 8, false),
                     200);
    assert_int_equal(ask(&b_sql, KV_PUT, "i", "{\"value\":\"3\"}", 9, false),
                     200);
    assert_int_equal(ask(&a_sql, KV_PUT, "i", "{\"value\":\"2\"}", 8, true),
                     200);
    assert_string_equal(member("value"), "2");
    assert_string_equal(stored("i"), "3");
    assert_int_equal(ask(&a_sql, KV_DELETE, "i", "", 10, false), 204);
    assert_int_equal(ask(&a_sql, KV_DELETE, "i", "", 10, true), 204);
    assert_int_equal(ask(&a_sql, KV_DELETE, "i", "", 11, true), 404);
}

/* One that was killed before its COMMIT is done now. */
static void test_not_done_before(void **state)
{
    (void)state;
    assert_int_equal(ask(&a_sql, KV_POST, "i", one, 7, true), 201);
    assert_int_equal(ask(&a_sql, KV_PUT, "i", "{\"value\":\"2\"}", 8, true),
                     200);
    assert_string_equal(stored("i"), "2");
}

/* The killed process's proposal may still arrive, so the next one's failure proves nothing. */
static void test_not_done_yet(void **state)
{
    (void)state;
    assert_int_equal(ask(&a_sql, KV_POST, "i", one, 7, false), 201);
    bad.code = SQLITE_FULL;
    bad.fail = 2; /* pipelined, and then with the lock alone */
    assert_int_equal(ask(&a_sql, KV_DELETE, "i", "", 8, false), 503);
    bad.fail = 1;
    assert_int_equal(ask(&a_sql, KV_DELETE, "i", "", 9, true), 504);
}

/* Its entry was deleted by another meanwhile: nobody can say what it was. */
static void test_done_before_and_gone(void **state)
{
    (void)state;
    ask(&a_sql, KV_POST, "i", one, 7, false);
    assert_int_equal(ask(&b_sql, KV_DELETE, "i", "", 8, false), 204);
    assert_int_equal(ask(&a_sql, KV_POST, "i", one, 7, true), 504);
    assert_string_equal(stored("i"), "none");
}

/* Without the write lock: a new write was certainly not done, one of a killed
 * process may have been. Reads go on. */
static void test_busy(void **state)
{
    sqlite3 *db;

    (void)state;
    ask(&a_sql, KV_POST, "i", one, 7, false);
    assert_int_equal(sqlite3_open(path, &db), SQLITE_OK);
    sqlite3_exec(db, "BEGIN IMMEDIATE", NULL, NULL, NULL);
    ask_ms = 300;
    assert_int_equal(ask(&a_sql, KV_PUT, "i", "{\"value\":\"2\"}", 8, false),
                     503);
    assert_string_equal(got.code, "busy");
    assert_int_equal(ask(&a_sql, KV_PUT, "i", "{\"value\":\"2\"}", 8, true),
                     504);
    assert_string_equal(got.code, "unknown_outcome");
    assert_string_equal(got.id, "i");
    assert_string_equal(stored("i"), "1");
    sqlite3_close(db);
    assert_int_equal(ask(&a_sql, KV_PUT, "i", "{\"value\":\"2\"}", 8, true),
                     200);
}

static unsigned post_with_unknown(int n, int outcome)
{
    int asked = bad.asked, failed = bad.failed;

    ask(&a_sql, KV_GET, "x", "", 0, false); /* the connection is open */
    bad.fail = n;
    bad.committed = outcome;
    ask(&a_sql, KV_POST, "u", one, 7, false);
    bad.fail = 0;
    assert_int_equal(bad.failed - failed, n);
    assert_true(bad.asked > asked);
    return got.status;
}

/* An unknown outcome is asked for: committed is success, certainly not is tried
 * again, and what nobody knows is told as such. (The test's VFS commits
 * nothing, so that "committed" is a lie here, and the row is not there.) */
static void test_unknown_outcome(void **state)
{
    (void)state;
    assert_int_equal(post_with_unknown(1, 1), 201);
    assert_string_equal(stored("u"), "none");
    assert_int_equal(post_with_unknown(1, -1), 504);
    assert_string_equal(got.code, "unknown_outcome");
    assert_string_equal(got.id, "u");
    assert_string_equal(stored("u"), "none");
    assert_int_equal(post_with_unknown(1, 0), 201);
    assert_string_equal(stored("u"), "1");
}

/* Numbers of entries are not given twice, whatever is deleted. */
static void test_seq_is_not_given_twice(void **state)
{
    (void)state;
    ask(&a_sql, KV_POST, "i", one, 1, false);
    assert_non_null(strstr((const char *)got.body.data, "\"seq\":1,"));
    assert_int_equal(ask(&a_sql, KV_DELETE, "i", "", 2, false), 204);
    ask(&a_sql, KV_POST, "j", one, 3, false);
    assert_non_null(strstr((const char *)got.body.data, "\"seq\":2,"));
}

/* A table of that name with other columns: an error that says so, each time,
 * and no write. */
static void test_another_table(void **state)
{
    sqlite3 *db;

    (void)state;
    assert_int_equal(sqlite3_open(path, &db), SQLITE_OK);
    sqlite3_exec(db, "CREATE TABLE kv (a)", NULL, NULL, NULL);
    sqlite3_close(db);
    for (int i = 0; i < 2; i++) {
        assert_int_equal(ask(&a_sql, KV_GET, "i", "", 1, false), 500);
        assert_string_equal(got.code, "sql_error");
        assert_non_null(strstr(got.message, "no such column: key"));
    }
}

/* ---- SQL ----------------------------------------------------------------- */

#define FOR_EVER \
    "WITH RECURSIVE c(x) AS (VALUES(1) UNION ALL SELECT x + 1 FROM c) SELECT count(*) FROM c"

static char any[96];
static char name[16]; /* of the test's database */

/* The request's JSON, in a slot of that class. */
static unsigned query(enum sql_class class, const char *body)
{
    struct sql_slot k;
    static char answer[4096];
    unsigned rc;

    snprintf(any, sizeof any, "%s/" SQL_ANY_DATABASE, dir);
    snprintf(name, sizeof name, "%.*s", (int)strcspn(strrchr(path, '/') + 1, "."),
             strrchr(path, '/') + 1);
    sql_slot_init(&k, any, 3, (uint8_t)sql_slots_of(true, class).first, &stopping);
    rc = ask(&k, SQL_QUERY, name, body, 0, false);
    snprintf(answer, sizeof answer, "%.*s", (int)got.body.len, (const char *)got.body.data);
    got.body = (struct wire_blob){(uint8_t *)answer, (uint32_t)strlen(answer)};
    sql_slot_close(&k);
    return rc;
}

static void assert_answer(enum sql_class class, const char *body, const char *answer)
{
    assert_int_equal(query(class, body), 200);
    assert_string_equal((const char *)got.body.data, answer);
}

/* Each value comes back as what was given, of the same type. */
static void test_values(void **state)
{
    static const char *const values[] = {
        "null", "0", "-1", "9007199254740991", "{\"integer\":\"9007199254740993\"}",
        "{\"integer\":\"-9223372036854775808\"}", "1.0", "0.10000000000000001",
        "4.9406564584124654e-324", "1.7976931348623157e+308", "{\"real\":\"Inf\"}", "{\"real\":\"-Inf\"}",
        "\"\"", "\"\\u001B\\\"\\\\ é\"", "{\"text\":\"ff00\"}", "{\"text\":\"6100\"}",
        "{\"blob\":\"\"}", "{\"blob\":\"00ff\"}"};

    (void)state;
    for (size_t i = 0; i < sizeof values / sizeof values[0]; i++) {
        char body[256], wanted[256];

        snprintf(body, sizeof body, "{\"sql\":\"SELECT ? AS a\",\"params\":[%s]}", values[i]);
        snprintf(wanted, sizeof wanted, "{\"results\":[{\"columns\":[\"a\"],\"rows\":[[%s]]}]}\n",
                 values[i]);
        assert_answer(SQL_LOCAL, body, wanted);
    }
}

static void test_wrong_queries(void **state)
{
    static const struct
    {
        const char *body, *field;
    } wrong[] = {
        {"", "body"}, {"[]", "body"}, {"{}", "sql"}, {"{\"sql\":1}", "sql"},
        {"{\"sql\":\"a\\u0000\"}", "sql"}, {"{\"sql\":\"\",\"params\":{}}", "params"},
        {"{\"sql\":\"SELECT ?\"}", "params"}, {"{\"sql\":\"SELECT 1\",\"params\":[1]}", "params"},
        {"{\"sql\":\"SELECT ?\",\"params\":[[]]}", "params"},
        {"{\"sql\":\"SELECT ?\",\"params\":[{\"blob\":\"0\"}]}", "params"},
        {"{\"sql\":\"SELECT ?\",\"params\":[{\"blob\":\"0g\"}]}", "params"},
        {"{\"sql\":\"SELECT ?\",\"params\":[{\"integer\":\"9223372036854775808\"}]}", "params"},
        {"{\"sql\":\"SELECT ?\",\"params\":[{\"real\":\"nan\"}]}", "params"}};

    (void)state;
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        assert_int_equal(query(SQL_LOCAL, wrong[i].body), 400);
        assert_string_equal(got.field, wrong[i].field);
    }
}

/* All statements of a request are done, or none. */
static void test_all_or_nothing(void **state)
{
    (void)state;
    assert_int_equal(query(SQL_WRITE, "{\"sql\":\"CREATE TABLE t(a); INSERT INTO t VALUES (1), (2)\"}"),
                     200);
    assert_int_equal(query(SQL_WRITE, "{\"sql\":\"DELETE FROM t; SELECT nonsense\"}"), 500);
    assert_int_equal(query(SQL_WRITE, "{\"sql\":\"DELETE FROM t; SELECT zeroblob(4000000)\"}"), 413);
    assert_string_equal(got.code, "result_too_large");
    assert_answer(SQL_LOCAL, "{\"sql\":\"SELECT sum(a) AS s FROM t -- all\"}",
                  "{\"results\":[{\"columns\":[\"s\"],\"rows\":[[3]]}]}\n");
    assert_answer(SQL_LOCAL, "{\"sql\":\" ; -- nothing\"}", "{\"results\":[]}\n");
}

/* Nobody reaches another file, ends the transaction, or changes how SQLite works. */
static void test_refused_sql(void **state)
{
    static const char *const refused[] = {
        "BEGIN", "COMMIT", "END", "ROLLBACK", "ATTACH 'x.db' AS x", "ATTACH ':memory:' AS x",
        "DETACH main", "SELECT load_extension('x')", "PRAGMA journal_mode = delete", "PRAGMA wal_checkpoint",
        "PRAGMA locking_mode = exclusive", "PRAGMA writable_schema = 1", "PRAGMA query_only = 0",
        "PRAGMA temp_store_directory = '/tmp'", "PRAGMA hard_heap_limit = 0",
        "PRAGMA foreign_keys = on", "PRAGMA schema_version = 1",
        "PRAGMA temp_store = memory", "PRAGMA flotilla_buffer_size = 1", "SELECT flotilla_drop('x')"};

    (void)state;
    for (size_t i = 0; i < 2 * sizeof refused / sizeof refused[0]; i++) {
        char body[200];

        snprintf(body, sizeof body, "{\"sql\":\"%s\"}", refused[i / 2]);
        assert_int_equal(query(i % 2 == 0 ? SQL_LOCAL : SQL_WRITE, body), 400);
        assert_string_equal(got.code, "not_allowed");
    }
    assert_int_equal(query(SQL_WRITE, "{\"sql\":\"VACUUM INTO 'x.db'\"}"), 500);
    assert_int_equal(query(SQL_WRITE, "{\"sql\":\"VACUUM\"}"), 500);
}

/* A stream that a stopping node cannot keep is not answered as if it had nothing to keep. */
static void test_stream_of_a_stopping_node(void **state)
{
    struct sql_slot k;

    (void)state;
    assert_int_equal(query(SQL_LOCAL, "{\"sql\":\"SELECT 1\"}"), 200); /* sets any and name */
    sql_slot_init(&k, any, 3, (uint8_t)sql_slots_of(true, SQL_STREAM).first, &stopping);
    assert_int_equal(ask(&k, SQL_QUERY, name, "{\"baton\":null,\"sql\":\"BEGIN\"}", 0, false), 200);
    atomic_store(&stopping, true);
    assert_int_equal(ask(&k, SQL_QUERY, name, "{\"baton\":null,\"sql\":\"\"}", 0, false), 503);
    sql_slot_close(&k);
}

/* A reader writes nothing, in whatever way. */
static void test_readers(void **state)
{
    static const char *const writes[] = {
        "INSERT INTO t VALUES (1)", "DELETE FROM t", "DROP TABLE t", "CREATE TEMP TABLE x(a)",
        "PRAGMA user_version = 3", "PRAGMA application_id = 3", "REINDEX", "ANALYZE",
        "SELECT 1; CREATE VIEW v AS SELECT 1", "INSERT INTO t VALUES (1) RETURNING a"};

    (void)state;
    assert_int_equal(query(SQL_WRITE, "{\"sql\":\"CREATE TABLE t(a); CREATE INDEX i ON t(a)\"}"),
                     200);
    for (size_t i = 0; i < sizeof writes / sizeof writes[0]; i++) {
        char body[200];

        snprintf(body, sizeof body, "{\"sql\":\"%s\"}", writes[i]);
        assert_int_equal(query(SQL_LOCAL, body), 403);
        assert_int_equal(query(SQL_LINEARIZABLE, body), 403);
    }
}

/* What never ends is ended at its time; a file that is not there is not made. */
static void test_limits_of_sql_in_time(void **state)
{
    int64_t begun = uptime_ms();

    (void)state;
    ask_ms = 300;
    assert_int_equal(query(SQL_LOCAL, "{\"sql\":\"" FOR_EVER "\"}"), 400);
    assert_string_equal(got.code, "timeout");
    assert_in_range(uptime_ms() - begun, 300, 5000);
    unlink(path);
    assert_int_equal(query(SQL_WRITE, "{\"sql\":\"CREATE TABLE t(a)\"}"), 500);
    assert_int_equal(access(path, F_OK), -1);
}

/* Temporary files count together, and for one request only. Each of these has about 3 MiB. */
static void test_temporary_files(void **state)
{
#define MATERIALIZED(name) name " AS MATERIALIZED (SELECT zeroblob(5000) || x AS b FROM c)"
#define WITH "WITH RECURSIVE c(x) AS (VALUES(1) UNION ALL SELECT x + 1 FROM c LIMIT 1000), "
    static const char one_file[] =
        "{\"sql\":\"" WITH MATERIALIZED("a") " SELECT count(b) FROM a\"}";
    static const char three_files[] =
        "{\"sql\":\"" WITH MATERIALIZED("a") ", " MATERIALIZED("d") ", " MATERIALIZED("e")
        " SELECT 1 FROM a, d, e LIMIT 1\"}";

    (void)state;
    assert_int_equal(query(SQL_LOCAL, three_files), 200);
    limits.temp_mib = 6;
    assert_int_equal(query(SQL_LOCAL, three_files), 500);
    assert_non_null(strstr(got.message, "6 MiB of temporary files"));
    assert_int_equal(query(SQL_LOCAL, one_file), 200);
}

/* The time with the write lock is limited; that of a request which only reads is not. */
static void test_lock_limit(void **state)
{
    (void)state;
    limits.lock_ms = 1;
    ask_ms = 300;
    assert_int_equal(query(SQL_LOCAL, "{\"sql\":\"" FOR_EVER "\"}"), 400);
    assert_non_null(strstr(got.message, "the request timed out"));
    ask_ms = 60000;
    assert_int_equal(query(SQL_WRITE, "{\"sql\":\"CREATE TABLE t(a); " FOR_EVER "\"}"), 400);
    assert_non_null(strstr(got.message, "write lock for 0.001 s"));
    assert_int_equal(query(SQL_LOCAL, "{\"sql\":\"SELECT * FROM t\"}"), 500);
}

static unsigned insert_with_unknown(int outcome)
{
    bad.fail = 1;
    bad.committed = outcome;
    return query(SQL_WRITE, "{\"sql\":\"INSERT INTO t VALUES (1)\"}");
}

/* As for the key-value API; the transaction is named, so that it can be asked for. */
static void test_unknown_outcome_of_sql(void **state)
{
    (void)state;
    bad.committed = 1;
    assert_int_equal(query(SQL_WRITE, "{\"sql\":\"CREATE TABLE t(a)\"}"), 200);
    assert_non_null(strstr((const char *)got.body.data, last_token()));
    assert_int_equal(insert_with_unknown(1), 200);
    assert_int_equal(insert_with_unknown(-1), 504);
    assert_string_equal(got.code, "unknown_outcome");
    assert_string_equal(got.id, last_token());
    assert_int_equal(insert_with_unknown(0), 200); /* tried again */
    assert_answer(SQL_LOCAL, "{\"sql\":\"SELECT count(*) AS n FROM t\"}",
                  "{\"results\":[{\"columns\":[\"n\"],\"rows\":[[1]]}]}\n");
}

/* SQLITE_NOMEM from COMMIT does not prove that nothing was written. */
static void test_commit_without_memory(void **state)
{
    (void)state;
    assert_int_equal(query(SQL_WRITE, "{\"sql\":\"CREATE TABLE t(a)\"}"), 200);
    bad.code = SQLITE_NOMEM;
    assert_int_equal(insert_with_unknown(1), 200);
    assert_int_equal(bad.asked, 1);
    bad.fail = 2; /* pipelined, and then with the lock alone */
    bad.committed = 0;
    assert_int_equal(query(SQL_WRITE, "{\"sql\":\"INSERT INTO t VALUES (1)\"}"), 500);
}

/* A second attempt writes what the first would have, also where triggers move or read the counters. */
static void test_rerun_is_invisible(void **state)
{
    static const char *const logged[] = {"0", "changes()"};
    char body[512], first[512];

    (void)state;
    bad.code = SQLITE_BUSY_SNAPSHOT; /* which keeps the connection */
    for (int i = 0; i < 4; i++) {
        bool is_rerun = i % 2 == 1;

        snprintf(body, sizeof body,
                 "{\"sql\":\"DROP TABLE IF EXISTS t; DROP TABLE IF EXISTS log; CREATE TABLE log(n);"
                 "CREATE TABLE t(a); INSERT INTO t VALUES (1), (2), (3); CREATE TRIGGER r AFTER UPDATE ON t "
                 "BEGIN INSERT INTO log VALUES (0), (0); INSERT INTO log VALUES (%s); END\"}", logged[i / 2]);
        assert_int_equal(query(SQL_WRITE, body), 200);
        bad.fail = is_rerun;
        assert_int_equal(query(SQL_WRITE, "{\"sql\":\"UPDATE t SET a = printf('%d %d %d %s', changes(), "
                                          "total_changes(), last_insert_rowid(), flotilla_last_commit());"
                                          "INSERT INTO t SELECT sum(n) FROM log\"}"), 200);
        assert_int_equal(query(SQL_LOCAL, "{\"sql\":\"SELECT a FROM t\"}"), 200);
        if (is_rerun) {
            assert_string_equal((const char *)got.body.data, first);
        }
        snprintf(first, sizeof first, "%s", (const char *)got.body.data);
    }
    assert_non_null(strstr(first, "[6]"));
    assert_int_equal(bad.failed, 2);
}

/* ---- The daemon's side --------------------------------------------------- */

static uv_loop_t loop;
static struct sql_service *kv;
static struct kv_status status;

static void start_as(const char *how, uint32_t timeout_ms, bool sql)
{
    struct sql_options o = {.sql = sql,
                           .program = "/proc/self/exe", .path = how,
                           .name = "kv", .node = 3, .log_level = LOG_ERROR,
                           .timeout_ms = timeout_ms, .queue_max = 2,
                           .body_max = 1 << 20};

    assert_int_equal(uv_loop_init(&loop), 0);
    assert_int_equal(sql_start(&kv, &loop, &o), FLO_OK);
}

static void start(const char *how, uint32_t timeout_ms)
{
    start_as(how, timeout_ms, false);
}

static void on_closed(void *data)
{
    *(bool *)data = true;
}

static void stop(void)
{
    bool closed = false;

    sql_close(kv, on_closed, &closed);
    uv_run(&loop, UV_RUN_DEFAULT);
    assert_true(closed);
    assert_int_equal(uv_loop_close(&loop), 0);
}

static struct sql_job *job_of(bool may_write, enum sql_class class, enum sql_op op, const char *body)
{
    struct sql_job *j = sql_job_new(kv);

    assert_non_null(j);
    j->may_write = may_write;
    j->class = class;
    j->request.op = op;
    j->request.limit = 10;
    snprintf(j->request.id, sizeof j->request.id, "an-id");
    assert_int_equal(sql_job_body(j, body, strlen(body)), FLO_OK);
    return j;
}

static struct sql_job *job(enum sql_class class, enum sql_op op, const char *body)
{
    return job_of(class == SQL_WRITE, class, op, body);
}

/* Run the loop until the worker takes requests: what is submitted then is its
 * own at once, however long it took to start. */
static void await_worker(void)
{
    do {
        uv_run(&loop, UV_RUN_ONCE);
        kv_status_get(kv, &status);
    } while (!status.ready);
}

/* Run the loop until the job is answered, or for 20 seconds. */
static unsigned await(struct sql_job *j)
{
    int64_t until = uptime_ms() + 20000;

    while (!j->answered && uptime_ms() < until) {
        uv_run(&loop, UV_RUN_ONCE);
    }
    assert_true(j->answered);
    kv_status_get(kv, &status);
    return j->answer.status;
}

static unsigned submit(struct sql_job *j)
{
    sql_submit(j);
    return await(j);
}

static void assert_body(const struct sql_job *j, const char *text)
{
    assert_int_equal(j->answer.body.len, strlen(text));
    assert_memory_equal(j->answer.body.data, text, strlen(text));
}

/* The real worker, as the daemon starts it. */
static void test_worker(void **state)
{
    struct sql_job *post, *get;

    (void)state;
    start(path, 5000);
    post = job(SQL_WRITE, KV_POST, "{\"key\":\"k\",\"value\":\"v\"}");
    assert_int_equal(submit(post), 201);
    get = job(SQL_LINEARIZABLE, KV_GET, "");
    assert_int_equal(submit(get), 200);
    assert_int_equal(post->answer.body.len, get->answer.body.len);
    assert_int_equal(status.served, 2);
    sql_job_free(post);
    sql_job_free(get);
    stop();
}

/* What the worker had when it died is given to the next one, as such; what had
 * only waited is not. */
static void test_worker_dies(void **state)
{
    struct sql_job *a, *b;

    (void)state;
    start(":dies", 5000);
    a = job(SQL_WRITE, KV_DELETE, "");
    assert_int_equal(submit(a), 200);
    assert_body(a, "again");
    assert_int_equal(status.restarts, 1);
    b = job(SQL_LOCAL, KV_GET, "");
    assert_int_equal(submit(b), 200);
    assert_body(b, "again");
    assert_int_equal(status.restarts, 2);
    sql_job_free(a);
    sql_job_free(b);
    stop();
}

/* As many requests as there are slots, whose clients then go. */
static void abandon_all(void)
{
    struct sql_job *jobs[KV_WRITE_SLOTS];

    await_worker();
    for (unsigned i = 0; i < KV_WRITE_SLOTS; i++) {
        jobs[i] = job(SQL_WRITE, KV_DELETE, "");
        assert_true(sql_submit(jobs[i]));
    }
    kv_status_get(kv, &status);
    assert_int_equal(status.running, KV_WRITE_SLOTS);
    for (unsigned i = 0; i < KV_WRITE_SLOTS; i++) {
        assert_false(jobs[i]->answered);
        sql_job_free(jobs[i]);
    }
}

/* What the worker still has for clients that are gone is not taken for the
 * answer of another's, and nobody else gets its connection before; if the
 * worker dies, it is forgotten. */
static void test_clients_go(void **state)
{
    static const char *const ways[] = {":slow", ":dies"};
    static const char *const answers[] = {"another", "again"};

    (void)state;
    for (unsigned i = 0; i < 2; i++) {
        struct sql_job *j;

        start(ways[i], 5000);
        abandon_all();
        j = job(SQL_WRITE, KV_DELETE, "");
        snprintf(j->request.id, sizeof j->request.id, "another");
        assert_int_equal(submit(j), 200);
        assert_body(j, answers[i]);
        assert_int_equal(status.running, 0);
        sql_job_free(j);
        stop();
    }
}

/* One that hangs is killed after a while: a write may have been done, a read
 * has not, and the next request has another worker. */
static void test_worker_hangs(void **state)
{
    struct sql_job *w, *r;
    uint32_t pid;

    (void)state;
    start(":hangs", 200);
    await_worker();
    w = job(SQL_WRITE, KV_DELETE, "");
    r = job(SQL_LOCAL, KV_GET, "");
    assert_true(sql_submit(w) && sql_submit(r));
    kv_status_get(kv, &status);
    assert_int_equal(status.running, 2);
    pid = status.pid;
    assert_int_equal(await(w), 504);
    assert_string_equal(w->answer.id, "an-id");
    assert_int_equal(await(r), 503);
    while (status.pid == 0 || status.pid == pid) {
        uv_run(&loop, UV_RUN_ONCE);
        kv_status_get(kv, &status);
    }
    assert_int_equal(status.restarts, 1);
    sql_job_free(w);
    sql_job_free(r);
    stop();
}

/* One that speaks nonsense, or answers what nobody asked, is replaced. */
static void test_worker_is_wrong(void **state)
{
    static const char *const ways[] = {"garbage", "answers"};

    (void)state;
    for (unsigned i = 0; i < 2; i++) {
        char how[128];
        struct sql_job *j;

        snprintf(how, sizeof how, ":%s:%s/%s", ways[i], dir, ways[i]);
        start(how, 5000);
        do {
            uv_run(&loop, UV_RUN_ONCE);
            kv_status_get(kv, &status);
        } while (status.restarts == 0);
        j = job(SQL_WRITE, KV_DELETE, "");
        assert_int_equal(submit(j), 200);
        assert_int_equal(status.restarts, 1);
        sql_job_free(j);
        stop();
    }
}

/* One that cannot be started at all: requests do not wait for their deadline. */
static void test_worker_does_not_start(void **state)
{
    struct sql_job *j;

    (void)state;
    start(":quits", 60000);
    j = job(SQL_WRITE, KV_DELETE, "");
    assert_int_equal(submit(j), 503);
    assert_string_equal(j->answer.code, "worker_down");
    assert_int_not_equal(sql_shortage(kv), SHORTAGE_NONE);
    sql_job_free(j);
    stop();
}

/* Of one kind so many may run and so many wait; the next is refused at once.
 * Other kinds are not concerned. A stop refuses what waits. */
static void test_queue(void **state)
{
    struct sql_job *jobs[KV_WRITE_SLOTS + 2], *more, *other;

    (void)state;
    start(":hangs", 60000);
    await_worker();
    for (unsigned i = 0; i < KV_WRITE_SLOTS + 2; i++) {
        jobs[i] = job(SQL_WRITE, KV_DELETE, "");
        assert_true(sql_submit(jobs[i]));
    }
    more = job(SQL_WRITE, KV_DELETE, "");
    assert_false(sql_submit(more));
    assert_string_equal(more->answer.code, "overloaded");
    other = job(SQL_LOCAL, KV_GET, "");
    assert_true(sql_submit(other));
    sql_drain(kv);
    assert_int_equal(await(jobs[KV_WRITE_SLOTS]), 503);
    assert_string_equal(jobs[KV_WRITE_SLOTS]->answer.code, "shutting_down");
    assert_false(jobs[0]->answered);
    assert_int_equal(await(jobs[0]), 504); /* after SQL_DRAIN_MS */
    assert_true(sql_busy(kv));
    for (unsigned i = 0; i < KV_WRITE_SLOTS + 2; i++) {
        sql_job_free(jobs[i]);
    }
    sql_job_free(more);
    sql_job_free(other);
    assert_false(sql_busy(kv));
    stop();
}

/* All bodies together have a limit, and each one; what is freed may come back.
 * */
static void test_memory(void **state)
{
    static char block[1 << 20];
    struct sql_job *jobs[SQL_MEMORY_MAX / 2 >> 20], *more;
    unsigned n = SQL_MEMORY_MAX / 2 >> 20;

    (void)state;
    start(":hangs", 1000);
    for (unsigned i = 0; i < n; i++) {
        jobs[i] = job(SQL_WRITE, KV_PUT, "");
        assert_int_equal(sql_job_body(jobs[i], block, sizeof block), FLO_OK);
    }
    assert_int_equal(sql_job_body(jobs[0], block, 1), FLO_TOOBIG);
    more = job(SQL_WRITE, KV_PUT, "");
    assert_int_equal(sql_job_body(more, block, 1), FLO_BUSY);
    sql_job_free(jobs[0]);
    assert_int_equal(sql_job_body(more, block, sizeof block), FLO_OK);
    sql_job_free(more);
    for (unsigned i = 1; i < n; i++) {
        sql_job_free(jobs[i]);
    }
    stop();
}

static struct sql_job *sql_job(bool may_write, const char *sql)
{
    char body[256];
    struct sql_job *j;

    snprintf(body, sizeof body, "{\"sql\":\"%s\"}", sql);
    j = job_of(may_write, SQL_LOCAL, SQL_QUERY, body);
    snprintf(j->request.id, sizeof j->request.id, "%.*s",
             (int)strcspn(strrchr(path, '/') + 1, "."), strrchr(path, '/') + 1);
    return j;
}

static uint32_t first_pid(void)
{
    kv_status_get(kv, &status);
    return status.pid;
}

static unsigned submit_sql(const char *sql, bool may_write)
{
    struct sql_job *j = sql_job(may_write, sql);
    unsigned code;

    code = submit(j);
    sql_job_free(j);
    return code;
}

/* There is a worker when one is needed, and no longer; who may write does, and who
 * may not is told so. */
static void test_on_demand(void **state)
{
    (void)state;
    snprintf(any, sizeof any, "%s/" SQL_ANY_DATABASE, dir);
    start_as(any, 5000, true);
    sql_idle_ms = 100;
    assert_int_equal(uv_run(&loop, UV_RUN_NOWAIT), 0); /* not even a timer */
    assert_int_equal(first_pid(), 0);
    for (unsigned i = 0; i < 2; i++) {
        assert_int_equal(submit_sql("CREATE TABLE IF NOT EXISTS t(a)", true), 200);
        assert_int_equal(submit_sql("INSERT INTO t VALUES (1)", false), 403);
        assert_true(sql_has_worker(kv, first_pid()));
        uv_run(&loop, UV_RUN_DEFAULT); /* until nothing is left to do */
        assert_int_equal(first_pid(), 0);
    }
    kv_status_get(kv, &status);
    assert_int_equal(status.restarts, 0);
    stop();
}

/* A statement whose client goes makes room for another's. */
static void test_cancel(void **state)
{
    struct sql_job *jobs[SQL_LOCAL_SLOTS / 2];

    (void)state;
    snprintf(any, sizeof any, "%s/" SQL_ANY_DATABASE, dir);
    start_as(any, 60000, true);
    assert_int_equal(submit_sql("SELECT 1", false), 200);
    for (unsigned i = 0; i < SQL_LOCAL_SLOTS / 2; i++) {
        jobs[i] = sql_job(false, FOR_EVER);
        assert_true(sql_submit(jobs[i]));
        do {
            uv_run(&loop, UV_RUN_ONCE);
            kv_status_get(kv, &status);
        } while (status.running <= i);
    }
    for (unsigned i = 0; i < SQL_LOCAL_SLOTS / 2; i++) {
        sql_job_free(jobs[i]);
    }
    assert_int_equal(submit_sql("SELECT 1", false), 200);
    stop();
}

/* Answers that nobody fetches have a limit, also for requests that wait already. */
static void test_answers_have_a_limit(void **state)
{
    enum { N = SQL_MEMORY_MAX / 2 / 6000000 + 1 };
    struct sql_job *jobs[N];

    (void)state;
    snprintf(any, sizeof any, "%s/" SQL_ANY_DATABASE, dir);
    start_as(any, 60000, true);
    for (unsigned i = 0; i < N - 2; i++) {
        jobs[i] = sql_job(false, "SELECT zeroblob(3000000)");
        assert_int_equal(submit(jobs[i]), 200);
    }
    for (unsigned i = N - 2; i < N; i++) {
        jobs[i] = sql_job(false, "SELECT zeroblob(3000000)");
        assert_true(sql_submit(jobs[i]));
    }
    assert_int_equal(await(jobs[N - 2]) + await(jobs[N - 1]), 200 + 503);
    for (unsigned i = 0; i < N; i++) {
        sql_job_free(jobs[i]);
    }
    stop();
}

/* Workers that have failed often are tried again for a later request. */
static void test_sql_comes_back(void **state)
{
    struct sql_job *j;
    bool waits = false;

    (void)state;
    start_as(":dies", 60000, true);
    for (unsigned i = 0; i <= SQL_FAILURES_MAX; i++) {
        j = job(SQL_LOCAL, SQL_QUERY, "");
        assert_int_equal(submit(j), 503);
        sql_job_free(j);
    }
    uv_run(&loop, UV_RUN_DEFAULT);
    for (int64_t until = uptime_ms() + 20000; !waits && uptime_ms() < until; usleep(10000)) {
        uv_update_time(&loop);
        j = job(SQL_LOCAL, SQL_QUERY, "");
        waits = sql_submit(j);
        sql_job_free(j);
    }
    assert_true(waits);
    stop();
}

/* SQL that a worker had when it died is not given to another. */
static void test_sql_is_not_repeated(void **state)
{
    struct sql_job *w = NULL, *r = NULL;

    (void)state;
    start_as(":dies", 5000, true);
    w = job(SQL_WRITE, SQL_QUERY, "");
    assert_int_equal(submit(w), 504);
    r = job(SQL_LOCAL, SQL_QUERY, "");
    assert_int_equal(submit(r), 503);
    sql_job_free(w);
    sql_job_free(r);
    stop();
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_frames),
        cmocka_unit_test(test_frames_have_a_limit),
        cmocka_unit_test(test_slots),
        cmocka_unit_test_setup_teardown(test_done_before, setup, teardown),
        cmocka_unit_test_setup_teardown(test_not_done_before, setup, teardown),
        cmocka_unit_test_setup_teardown(test_done_before_and_gone, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(test_busy, setup, teardown),
        cmocka_unit_test_setup_teardown(test_unknown_outcome, setup, teardown),
        cmocka_unit_test_setup_teardown(test_seq_is_not_given_twice, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(test_not_done_yet, setup, teardown),
        cmocka_unit_test_setup_teardown(test_another_table, setup, teardown),
        cmocka_unit_test_setup_teardown(test_values, setup, teardown),
        cmocka_unit_test_setup_teardown(test_wrong_queries, setup, teardown),
        cmocka_unit_test_setup_teardown(test_all_or_nothing, setup, teardown),
        cmocka_unit_test_setup_teardown(test_refused_sql, setup, teardown),
        cmocka_unit_test_setup_teardown(test_stream_of_a_stopping_node, setup, teardown),
        cmocka_unit_test_setup_teardown(test_readers, setup, teardown),
        cmocka_unit_test_setup_teardown(test_limits_of_sql_in_time, setup, teardown),
        cmocka_unit_test_setup_teardown(test_unknown_outcome_of_sql, setup, teardown),
        cmocka_unit_test_setup_teardown(test_commit_without_memory, setup, teardown),
        cmocka_unit_test_setup_teardown(test_rerun_is_invisible, setup, teardown),
        cmocka_unit_test_setup_teardown(test_on_demand, setup, teardown),
        cmocka_unit_test_setup_teardown(test_cancel, setup, teardown),
        cmocka_unit_test_setup_teardown(test_temporary_files, setup, teardown),
        cmocka_unit_test_setup_teardown(test_lock_limit, setup, teardown),
        cmocka_unit_test_setup_teardown(test_answers_have_a_limit, setup, teardown),
        cmocka_unit_test(test_sql_comes_back),
        cmocka_unit_test(test_sql_is_not_repeated),
        cmocka_unit_test_setup_teardown(test_worker, setup, teardown),
        cmocka_unit_test(test_worker_dies),
        cmocka_unit_test(test_clients_go),
        cmocka_unit_test(test_worker_hangs),
        cmocka_unit_test(test_worker_is_wrong),
        cmocka_unit_test(test_worker_does_not_start),
        cmocka_unit_test(test_queue),
        cmocka_unit_test(test_memory),
    };
    char command[128];
    int failed;

    if (argc > 2 && strcmp(argv[1], SQL_WORKER_FLAG) == 0) {
        return argv[2][0] == ':' ? bad_worker(argv[2])
                                 : sql_worker_main(argc, argv, NULL, kv_worker_serve);
    }
    signal(SIGPIPE, SIG_IGN);
    snprintf(dir, sizeof dir, "/tmp/test_kv.XXXXXX");
    if (mkdtemp(dir) == NULL) {
        return 1;
    }
    sql_backoff_ms = 10;
    sql_hang_ms = 300;
    log_init(0, LOG_ERROR);
    register_bad_vfs();
    choose_by_kind();
    failed = cmocka_run_group_tests(tests, NULL, NULL);
    snprintf(command, sizeof command, "rm -rf %s", dir);
    return system(command) != 0 || failed != 0;
}
