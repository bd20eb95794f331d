/* The key-value worker's parsers (lib/worker/frames.h, workers/kv/kv_entry.h), and SQL
 * from those who may only read (workers/sql/query.h). The first byte says what the rest
 * is: 0 a stream of frames, 1 the body of a POST, 2 of a PUT, 3 of a request for SQL, 4
 * its statements alone, 5 of a pipeline (workers/sql/hrana.h), 6 of a cursor.
 *
 *  - frames that decode encode to the same bytes, and what is in them is in
 *    range; the beginning of a frame is never an error
 *  - a body is taken, with a value, and a key of 1 to KV_KEY_MAX bytes where
 *    one is needed; or it is a 400 that names body, key or value. What was taken is
 *    UTF-8 without U+0000, so it comes out of JSON as it went in
 *  - SQL is answered with JSON, or refused with a message; the database and its
 *    directory are as they were. A pipeline has one result for each request, and a cursor
 *    is lines of JSON */
#include <dirent.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "daemon/sql/service.h"
#include "workers/kv/kv_entry.h"
#include "workers/sql/query.h"
#include "workers/sql/slot.h"
#include "tests/fuzz/fuzz.h"

/* ---- Frames -------------------------------------------------------------- */

static int encode(struct buf *out, const struct sql_frame *f)
{
    switch (f->type) {
        case SQL_REQUEST:
            REQUIRE(f->request.slot < SQL_SLOTS);
            REQUIRE(f->request.op >= KV_LIST && f->request.op <= SQL_CURSOR);
            return sql_encode_request(out, &f->request);
        case SQL_ANSWER:
            REQUIRE(f->answer.slot < SQL_SLOTS);
            REQUIRE(f->answer.status >= 200 && f->answer.status < 600);
            return sql_encode_answer(out, &f->answer);
        case SQL_STATE:
            return sql_encode_state(out, f->ready, f->why);
        case SQL_CANCEL:
            REQUIRE(f->slot < SQL_SLOTS);
            return sql_encode_cancel(out, f->slot);
        default:
            REQUIRE(f->type == SQL_STOP);
            return sql_encode_stop(out);
    }
}

static void check_frames(const uint8_t *p, size_t n)
{
    static struct sql_frame f, g;
    size_t used = 1, less;

    while (used > 0 && sql_decode(p, n, &f, &used) == FLO_OK && used > 0) {
        struct buf out;

        buf_init(&out, SQL_FRAME_MAX + SQL_FRAME_HEADER);
        REQUIRE(used <= n && encode(&out, &f) == FLO_OK);
        REQUIRE(out.len == used && memcmp(out.data, p, used) == 0);
        buf_close(&out);
        REQUIRE(sql_decode(p, used - 1, &g, &less) == FLO_OK && less == 0);
        p += used;
        n -= used;
    }
}

/* ---- Bodies -------------------------------------------------------------- */

static void check_text(const char *text, size_t n)
{
    json_t *v = json_stringn(text, n);

    REQUIRE(v != NULL && strlen(text) == n);
    REQUIRE(strcmp(json_string_value(v), text) == 0);
    json_decref(v);
}

static void check_body(const uint8_t *p, size_t n, bool needs_key)
{
    struct sql_answer a = {0};
    struct kv_body b;

    if (!kv_body_parse((struct wire_blob){p, (uint32_t)n}, needs_key, &b, &a)) {
        REQUIRE(a.status == 400 && a.message[0] != '\0');
        REQUIRE(strcmp(a.field, "body") == 0 || strcmp(a.field, "key") == 0 ||
                strcmp(a.field, "value") == 0);
        return;
    }
    REQUIRE(b.value != NULL && (b.key != NULL || !needs_key));
    check_text(b.value, b.value_n);
    if (b.key != NULL) {
        check_text(b.key, b.key_n);
        REQUIRE(b.key_n >= 1 && b.key_n <= KV_KEY_MAX);
    }
    json_decref(b.json);
}

/* ---- SQL ----------------------------------------------------------------- */

#define FILE_MAX_BYTES (64u << 10)

static char dir[] = "/tmp/fuzz-kv-XXXXXX";
static char file[64], any[64];
static char before[FILE_MAX_BYTES];
static size_t n_before;

static size_t read_database(char *out)
{
    FILE *f = fopen(file, "rb");
    size_t n;

    REQUIRE(f != NULL);
    n = fread(out, 1, FILE_MAX_BYTES, f);
    fclose(f);
    return n;
}

static unsigned n_files(void)
{
    DIR *d = opendir(dir);
    unsigned n = 0;

    REQUIRE(d != NULL);
    while (readdir(d) != NULL) {
        n++;
    }
    closedir(d);
    return n;
}

static void remove_database(void)
{
    unlink(file);
    rmdir(dir);
}

static void make_database(void)
{
    sqlite3 *db;

    REQUIRE(mkdtemp(dir) != NULL);
    atexit(remove_database);
    snprintf(file, sizeof file, "%s/app.db", dir);
    snprintf(any, sizeof any, "%s/*.db", dir);
    REQUIRE(sqlite3_open(file, &db) == SQLITE_OK);
    REQUIRE(sqlite3_exec(db, "CREATE TABLE t(a, b); CREATE INDEX i ON t(b);"
                             "INSERT INTO t VALUES (1, 'x'), (2.5, x'00ff');"
                             "CREATE VIEW v AS SELECT b FROM t", NULL, NULL, NULL) == SQLITE_OK);
    sqlite3_close(db);
    n_before = read_database(before);
}

/* NULL: it has 1e999, which is JSON that jansson does not read. */
static json_t *parse(const uint8_t *p, size_t n)
{
    json_error_t error;
    json_t *v = json_loadb((const char *)p, n, JSON_ALLOW_NUL | JSON_DECODE_INT_AS_REAL, &error);

    REQUIRE(json_is_object(v) || json_error_code(&error) == json_error_numeric_overflow);
    return v;
}

static void check_answer(const struct sql_request *r, struct wire_blob body)
{
    const uint8_t *end = r->op == SQL_CURSOR ? memchr(body.data, '\n', body.len) : NULL;
    json_t *v = parse(body.data, end != NULL ? (size_t)(end - body.data) : body.len);
    json_t *asked = parse(r->body.data, r->body.len), *results = json_object_get(v, "results");

    REQUIRE(v == NULL || r->op == SQL_CURSOR || json_is_array(results));
    REQUIRE(v == NULL || r->op != SQL_PIPELINE ||
            json_array_size(results) == json_array_size(json_object_get(asked, "requests")));
    json_decref(v);
    json_decref(asked);
    while (end != NULL && end + 1 < body.data + body.len) {
        const uint8_t *line = end + 1;

        end = memchr(line, '\n', (size_t)(body.data + body.len - line));
        REQUIRE(end != NULL);
        json_decref(parse(line, (size_t)(end - line)));
    }
}

static void check_sql(enum sql_op op, const uint8_t *p, size_t n)
{
    static char after[FILE_MAX_BYTES];
    static atomic_bool stopping;
    struct sql_job job = {.request = {.op = op, .timeout_ms = 50, .id = "app", .next_baton = "1.a"},
                         .body = {.data = (uint8_t *)(uintptr_t)p, .len = n},
                         .may_write = true};
    struct sql_answer a;
    struct sql_slot k;

    if (n_before == 0) {
        make_database();
    }
    sql_job_glance(&job);
    job.request.body = (struct wire_blob){p, (uint32_t)n};
    sql_slot_init(&k, any, 1, op == SQL_QUERY && job.request.baton[0] == 0 ? 0 : SQL_SLOTS - 1, &stopping);
    sql_slot_run(&k, &job.request, &a);
    if (a.status == 200) {
        check_answer(&job.request, a.body);
    } else {
        REQUIRE(a.status >= 400 && a.status <= 503 && a.code[0] != '\0' && a.message[0] != '\0');
    }
    sql_slot_close(&k);
    REQUIRE(read_database(after) == n_before && memcmp(before, after, n_before) == 0);
    REQUIRE(n_files() == 3);
}

/* As a body. What is no UTF-8 cannot be one. */
static void check_statements(const uint8_t *p, size_t n)
{
    json_t *v = json_pack("{s:o}", "sql", json_stringn((const char *)p, n));
    char *body = v != NULL ? json_dumps(v, 0) : NULL;

    if (body != NULL) {
        check_sql(SQL_QUERY, (const uint8_t *)body, strlen(body));
    }
    free(body);
    json_decref(v);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    if (n == 0) {
        return 0;
    }
    switch (data[0] % 7) {
        case 0:
            check_frames(data + 1, n - 1);
            break;
        case 3:
            check_sql(SQL_QUERY, data + 1, n - 1);
            break;
        case 5:
        case 6:
            check_sql(data[0] % 7 == 5 ? SQL_PIPELINE : SQL_CURSOR, data + 1, n - 1);
            break;
        case 4:
            check_statements(data + 1, n - 1);
            break;
        default:
            check_body(data + 1, n - 1, data[0] % 7 == 1);
    }
    return 0;
}
