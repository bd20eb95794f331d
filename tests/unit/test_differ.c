/* The differ, on databases that SQLite writes. After every transaction of every test:
 *
 *  - a consumer that has applied all changes has the schema and the rows that SQLite reads
 *  - each change fits what the consumer had, and changes something
 *  - a differ that began later, and is told of more pages than have changed, reports the same */
#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>
#include <xxhash.h>

#include "workers/changes/differ.h"
#include "lib/base/error.h"
#include "lib/base/moment.h"
#include "tests/unit/effort.h"
#include "tests/unit/seed.h"

#define PICK(array) ((array)[below(sizeof(array) / sizeof *(array))])
#define SERIES "WITH s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < %d) "

/* ---- Fixture ---- */

struct image
{
    uint8_t *bytes;
    struct page_source source;
};

static char folder[] = "/tmp/flotilla-differ-XXXXXX", path[64], why[MOMENT_WHY_BYTES];
static unsigned seed;
static sqlite3 *db, *consumer;
static struct image images[2];
static struct differ *first, *late;
static sqlite3_str *log_text;
static char *events;        /* of the last transaction */
static const char *refused; /* a table */
static long n_calls, failing_call, n_reads; /* calls of the source and the sink; the first differ's reads */

static int below(size_t n)
{
    return rand_r(&seed) % (int)n;
}

/* Runs one statement, and returns its first value, which is valid until the next call. */
static const char *ask(sqlite3 *on, const char *format, ...)
{
    static char *answer;
    sqlite3_stmt *q;
    va_list args;

    va_start(args, format);
    char *sql = sqlite3_vmprintf(format, args);

    va_end(args);
    sqlite3_free(answer);
    sqlite3_prepare_v2(on, sql, -1, &q, NULL);
    answer = sqlite3_mprintf("%s", sqlite3_step(q) == SQLITE_ROW ? sqlite3_column_text(q, 0) : NULL);
    if (q == NULL || sqlite3_finalize(q) != SQLITE_OK) {
        fail_msg("%s: %s", sql, sqlite3_errmsg(on));
    }
    sqlite3_free(sql);
    return answer;
}

/* Appends to a text from sqlite3_mprintf. */
static char *show(char *text, const struct row_value *v)
{
    char s[40] = "null";

    if (v->type == SQLITE_INTEGER) {
        snprintf(s, sizeof s, "%lld", (long long)v->integer);
    } else if (v->type == SQLITE_FLOAT) {
        snprintf(s, sizeof s, "%.17gf", v->real);
    } else if (v->type == SQLITE_TEXT && v->n < 20) {
        snprintf(s, sizeof s, "'%.*s'", (int)v->n, (const char *)v->bytes);
    } else if (v->type != SQLITE_NULL) {
        snprintf(s, sizeof s, "#%llx", (unsigned long long)XXH64(v->bytes, v->n, v->type));
    }
    return sqlite3_mprintf("%z %s", text, s);
}

static void show_function(sqlite3_context *context, int n, sqlite3_value **args)
{
    char *text = sqlite3_mprintf("");

    for (int i = 0; i < n; i++) {
        struct row_value v = {.type = sqlite3_value_type(args[i])};

        v.integer = sqlite3_value_int64(args[i]);
        v.real = sqlite3_value_double(args[i]);
        v.bytes = v.type == SQLITE_TEXT ? sqlite3_value_text(args[i]) : sqlite3_value_blob(args[i]);
        v.n = sqlite3_value_bytes(args[i]);
        text = show(text, &v);
    }
    sqlite3_result_text(context, text, -1, sqlite3_free);
}

/* any(): a value of any type, which may need overflow pages. */
static void any_function(sqlite3_context *context, int n, sqlite3_value **args)
{
    static const double reals[] = {0.0, -0.0, 1, 2.5, -7, 1e300, 9007199254740992.0};
    static const char *const words[] = {"", "a", "A", "b ", "B", "é€😀", "12"};
    static const int sizes[] = {0, 3, 30, 100, 480, 1500, 5000};
    int kind = below(8);

    (void)n, (void)args;
    if (kind < 2) {
        sqlite3_result_int64(context, (below(200) - 100) * (1LL << kind * below(57)));
    } else if (kind == 2) {
        sqlite3_result_double(context, PICK(reals));
    } else if (kind == 3) {
        sqlite3_result_text(context, PICK(words), -1, SQLITE_STATIC);
    } else if (kind < 7) {
        int size = PICK(sizes);
        char *text = sqlite3_mprintf("%*d", size, below(1000));

        if (kind == 4) {
            sqlite3_result_blob(context, text, size, sqlite3_free);
        } else {
            sqlite3_result_text(context, text, -1, sqlite3_free);
        }
    }
}

static int backwards(void *data, int n_a, const void *a, int n_b, const void *b)
{
    (void)data;
    return n_a != n_b ? n_b - n_a : memcmp(b, a, n_a);
}

static void run(const char *sql)
{
    if (sqlite3_exec(db, sql, NULL, NULL, NULL) != SQLITE_OK) {
        fail_msg("%s: %s", sql, sqlite3_errmsg(db));
    }
}

/* To the differs, a further one is a restore in place. */
static void new_database(int page_size, int reserved, const char *encoding, int auto_vacuum)
{
    sqlite3_close(db);
    unlink(path);
    assert_int_equal(sqlite3_open(path, &db), SQLITE_OK);
    ask(db, "PRAGMA page_size = %d", page_size);
    sqlite3_file_control(db, "main", SQLITE_FCNTL_RESERVE_BYTES, &reserved);
    ask(db, "PRAGMA encoding = %Q", encoding);
    run("PRAGMA synchronous = OFF; PRAGMA journal_mode = MEMORY");
    ask(db, "PRAGMA auto_vacuum = %d", auto_vacuum);
    sqlite3_create_function(db, "show", -1, SQLITE_UTF8 | SQLITE_DETERMINISTIC, NULL, show_function,
                            NULL, NULL);
    sqlite3_create_function(db, "any", 0, SQLITE_UTF8, NULL, any_function, NULL, NULL);
    sqlite3_create_collation(db, "backwards", SQLITE_UTF8, NULL, backwards);
}

static int set_up(void **state)
{
    (void)state;
    new_database(1024, 0, "UTF-8", 0);
    sqlite3_open(":memory:", &consumer);
    ask(consumer, "CREATE TABLE object(type, name, sql, n_columns, UNIQUE(type, name COLLATE NOCASE))");
    ask(consumer, "CREATE TABLE row(name, key, text, PRIMARY KEY(name, key)) WITHOUT ROWID");
    first = differ_new(folder, why);
    late = differ_new(folder, why);
    refused = "";
    failing_call = 0;
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    sqlite3_close(consumer);
    differ_free(first);
    differ_free(late);
    sqlite3_free(images[0].bytes);
    sqlite3_free(images[1].bytes);
    memset(images, 0, sizeof images);
    return 0;
}

/* ---- The consumer. A sink without data only logs. ---- */

static int count_call(void)
{
    return ++n_calls == failing_call ? FLO_SHUTDOWN : FLO_OK;
}

static bool wants_rows(void *data, const char *table)
{
    (void)data;
    return strcmp(table, refused) != 0;
}

static void add_defaults(const char *table)
{
    long i = strtol(ask(consumer, "SELECT n_columns FROM object WHERE name = %Q", table), NULL, 10);
    const char *column;

    while (*(column = ask(db, "SELECT type || ' DEFAULT ' || ifnull('(' || dflt_value || ')', 'NULL') "
                              "FROM pragma_table_xinfo(%Q) WHERE hidden != 2 LIMIT %ld, 1", table, i++))) {
        ask(db, "CREATE TEMP TABLE added(c %s)", column);
        run("INSERT INTO added DEFAULT VALUES");
        ask(consumer, "UPDATE row SET text = text || %Q WHERE name = %Q",
            ask(db, "SELECT show(c) FROM added"), table);
        run("DROP TABLE added");
    }
}

static int take_schema(void *data, const struct schema_change *c)
{
    const char *old_name = c->old_name != NULL ? c->old_name : c->name;
    const char *verb = c->before == NULL ? "create" : c->after == NULL ? "drop" : "alter";
    bool is_table = strcmp(c->type, "table") == 0, is_pragma = strcmp(c->type, "pragma") == 0;

    sqlite3_str_appendf(log_text, "%s %s%s%s;", c->is_reset ? "reset" : verb, c->old_name,
                        c->old_name != NULL ? " to " : "", is_pragma ? c->after : c->name);
    if (data == NULL || is_pragma) {
        return count_call();
    }
    if (c->before == NULL) {
        ask(consumer, "INSERT INTO object(type, name) VALUES(%Q, %Q)", c->type, c->name);
    }
    ask(consumer, "UPDATE object SET name = %Q, sql = %Q WHERE (type, name, sql) IS (%Q, %Q, %Q)",
        c->name, c->after, c->type, old_name, c->before);
    assert_int_equal(sqlite3_changes(consumer), 1);
    ask(consumer, "DELETE FROM object WHERE sql IS NULL");
    if (is_table && (c->after == NULL || c->is_reset)) {
        ask(consumer, "DELETE FROM row WHERE name = %Q", old_name);
    } else if (is_table && c->before != NULL) {
        ask(consumer, "UPDATE row SET name = %Q WHERE name = %Q", c->name, old_name);
        add_defaults(c->name);
    }
    if (is_table && c->after != NULL) {
        ask(consumer, "UPDATE object SET n_columns = %s WHERE name = %Q",
            ask(db, "SELECT count(*) FROM pragma_table_xinfo(%Q) WHERE hidden != 2", c->name), c->name);
    }
    return FLO_OK;
}

static int take_row(void *data, const struct row_change *c)
{
    const struct row_shape *s = c->shape;
    char *key = s->has_hidden_rowid ? sqlite3_mprintf("@%lld", c->rowid) : NULL;
    char *before = NULL, *after = NULL;

    for (unsigned i = 0; i < s->n_key; i++) {
        key = show(key, &(c->after != NULL ? c->after : c->before)[s->key[i]]);
    }
    for (unsigned i = 0; i < s->n_columns; i++) {
        before = c->before != NULL ? show(before, &c->before[i]) : NULL;
        after = c->after != NULL ? show(after, &c->after[i]) : NULL;
    }
    sqlite3_str_appendf(log_text, "%s(..%s)%s ->%s;", s->table, s->columns[s->n_columns - 1], before, after);
    if (data != NULL && before != NULL) {
        ask(consumer, "DELETE FROM row WHERE name = %Q AND key = %Q AND text = %Q AND text IS NOT %Q",
            s->table, key, before, after);
        assert_int_equal(sqlite3_changes(consumer), 1);
    }
    if (data != NULL && after == NULL) { /* a later row with this key should have been an update */
        ask(consumer, "INSERT INTO row VALUES(%Q, %Q, NULL)", s->table, key);
    } else if (data != NULL) {
        ask(consumer, "INSERT INTO row VALUES(%Q, %Q, %Q)", s->table, key, after);
    }
    sqlite3_free(key);
    sqlite3_free(before);
    sqlite3_free(after);
    return data == NULL ? count_call() : FLO_OK;
}

static void assert_same(const char *in_db, const char *in_consumer, const char *name)
{
    const char *sorted = "WITH r(x) AS (%z) SELECT group_concat(x, ';') FROM (SELECT x FROM r "
                         "ORDER BY x COLLATE NOCASE, x)";
    char *wanted = strdup(ask(db, sorted, sqlite3_mprintf("%s", in_db)));

    assert_string_equal(ask(consumer, sorted, sqlite3_mprintf(in_consumer, name)), wanted);
    free(wanted);
}

static void check_consumer(void)
{
    static const char queries[] =
        "SELECT name, printf('SELECT %s show(%s) || show(%s) FROM \"%w\" NOT INDEXED',"
        " iif(NOT wr AND (EXISTS (SELECT 1 FROM pragma_index_list(t.name) WHERE origin = 'pk') OR"
        "  NOT EXISTS (SELECT 1 FROM pragma_table_info(t.name) WHERE pk)), '''@'' || rowid ||', ''),"
        " (SELECT group_concat(printf('\"%w\"', name))"
        "  FROM (SELECT name FROM pragma_table_info(t.name) WHERE pk ORDER BY pk)),"
        " (SELECT group_concat(printf('\"%w\"', name)) FROM pragma_table_xinfo(t.name) WHERE hidden != 2),"
        " name) FROM pragma_table_list t WHERE type IN ('table', 'shadow') AND name NOT LIKE '%_schema'";
    sqlite3_stmt *q;

    ask(consumer, "DELETE FROM row WHERE text IS NULL");
    assert_same("SELECT type || name || sql FROM sqlite_schema", "SELECT type || name || sql FROM object", "");
    assert_int_equal(sqlite3_prepare_v2(db, queries, -1, &q, NULL), SQLITE_OK);
    while (sqlite3_step(q) == SQLITE_ROW) {
        const char *name = (const char *)sqlite3_column_text(q, 0);

        if (wants_rows(NULL, name)) {
            assert_same((const char *)sqlite3_column_text(q, 1),
                        "SELECT key || text FROM row WHERE name = %Q", name);
        }
    }
    assert_int_equal(sqlite3_finalize(q), SQLITE_OK);
}

/* ---- Helpers ---- */

static int read_page(void *data, uint32_t pgno, uint8_t *page)
{
    const struct image *image = data;

    assert_in_range(pgno, 1, image->source.n_pages);
    memcpy(page, image->bytes + (size_t)(pgno - 1) * image->source.page_size, image->source.page_size);
    return count_call();
}

static void take_image(void)
{
    uint32_t page_size = strtol(ask(db, "PRAGMA page_size"), NULL, 10);
    sqlite3_int64 n;

    sqlite3_free(images[0].bytes);
    images[0] = images[1];
    images[0].source.data = &images[0];
    images[1].bytes = sqlite3_serialize(db, "main", &n, 0);
    images[1].source = (struct page_source){read_page, &images[1], page_size, n / page_size};
}

static int step(struct differ *d, sqlite3 *apply_to, int percent_extra)
{
    const struct page_source *a = &images[0].source, *b = &images[1].source;
    struct differ_sink sink = {apply_to, wants_rows, take_schema, take_row, false};
    uint32_t *written = calloc(b->n_pages + 1, sizeof *written);
    size_t n = 0, size = b->page_size;

    for (uint32_t i = 0; i < b->n_pages; i++) {
        if (i >= a->n_pages || a->page_size != size || below(100) < percent_extra ||
            memcmp(images[0].bytes + i * size, images[1].bytes + i * size, size) != 0) {
            written[n++] = i + 1;
        }
    }
    log_text = sqlite3_str_new(NULL);
    n_calls = 0;
    why[0] = '\0';
    int rc = differ_step(d, a, b, written, n, &sink);

    sqlite3_free(events);
    events = sqlite3_mprintf("%z", sqlite3_str_finish(log_text));
    free(written);
    return rc;
}

static struct differ *renew(struct differ **d)
{
    differ_free(*d);
    return *d = differ_new(folder, why);
}

/* The SQL, and all since the last call, count as one transaction. */
static const char *commit(const char *sql)
{
    run(sql);
    take_image();
    if (step(first, consumer, 0) != FLO_OK) {
        fail_msg("%s", why);
    }
    n_reads = n_calls;
    check_consumer();
    char *wanted = strdup(events);
    struct differ *d = below(4) == 0 ? renew(&late) : late;

    assert_int_equal(step(d, NULL, below(4) == 0 ? 5 : 0), FLO_OK);
    assert_string_equal(events, wanted);
    free(wanted);
    return events;
}

static const char *const definitions[] = {
    "(id INTEGER PRIMARY KEY, a, b)",
    "(id INTEGER PRIMARY KEY AUTOINCREMENT, a REAL, b)",
    "(id INTEGER PRIMARY KEY DESC, a, b)",
    "(a, b)",
    "(a, b, c DEFAULT (1 + 1))",
    "(a PRIMARY KEY, b)",
    "(a, b, PRIMARY KEY(b, b, a))",
    "(a ANY, b ANY, v BLOB AS (zeroblob(1)), c ANY DEFAULT '1') STRICT",
    "(v AS (show(a)), a CHECK (show(a) != ')'), s AS (typeof(b)) STORED, b FLOATING POINT UNIQUE)",
    "(a PRIMARY KEY, b) WITHOUT ROWID",
    "(a PRIMARY KEY DESC, b) WITHOUT ROWID",
    "(b, v AS (1), a COLLATE NOCASE PRIMARY KEY) WITHOUT ROWID",
    "(c DEFAULT 3, a REAL, b, PRIMARY KEY(b DESC, a)) WITHOUT ROWID",
    "(a COLLATE backwards PRIMARY KEY, b) WITHOUT ROWID",
    "(a, b, PRIMARY KEY(a COLLATE NOCASE, a)) WITHOUT ROWID",
};

static const char *const names[] = {"t", "u", "U", "[a \"(' é]"};

/* $t and $u are tables, $d is a definition, $n a small number, and $w chooses rows. */
static const char *const row_scripts[] = {
    ("WITH s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 12 * $n) "
     "INSERT OR IGNORE INTO $t(a, b) SELECT any(), any() FROM s"),
    "REPLACE INTO $t(a, b) VALUES(any(), any())",
    "UPDATE OR IGNORE $t SET b = any() $w",
    "UPDATE OR IGNORE $t SET a = any() $w",
    "UPDATE OR IGNORE $t SET a = upper(a) $w AND typeof(a) = 'text'",
    "UPDATE OR IGNORE $t SET b = substr(b, 1, length(b) - 1) || $n $w AND typeof(b) = 'text'",
    "UPDATE OR IGNORE $t SET rowid = -rowid $w",
    "DELETE FROM $t $w",
    "CREATE TABLE $t $d",
};

static const char *const schema_scripts[] = {
    "DELETE FROM $t",
    "DROP TABLE $t",
    "DROP TABLE $t; CREATE TABLE $u $d",
    "ALTER TABLE $t RENAME TO x; ALTER TABLE x RENAME TO $u",
    "ALTER TABLE $t RENAME TO x; ALTER TABLE $u RENAME TO $t; ALTER TABLE x RENAME TO $u",
    ("CREATE TABLE x $d; INSERT OR IGNORE INTO x(a, b) SELECT a, b FROM $t; DROP TABLE $t;"
     "ALTER TABLE x RENAME TO $t"),
    "ALTER TABLE $t ADD c REAL DEFAULT $n",
    "ALTER TABLE $t ADD c$n TEXT DEFAULT 'é$n'",
    "ALTER TABLE $t ADD c$n",
    "ALTER TABLE $t DROP c",
    "ALTER TABLE $t DROP c; ALTER TABLE $t ADD c REAL DEFAULT $n",
    "ALTER TABLE $t RENAME c TO c$n",
    "DROP INDEX IF EXISTS i; CREATE INDEX i ON $t(b)",
    "CREATE TRIGGER g$n AFTER DELETE ON $t BEGIN SELECT 1; END",
    "DROP VIEW IF EXISTS w; CREATE VIEW w AS SELECT $n",
    "ANALYZE",
    "PRAGMA incremental_vacuum",
};

/* A script that does not fit the schema has no effect. */
static void attempt(const char *script)
{
    const char *t = PICK(names), *u = PICK(names);
    char *sql = NULL;

    for (const char *p = script; *p != '\0'; p++) {
        if (*p != '$') {
            sql = sqlite3_mprintf("%z%.1s", sql, p);
        } else if (*++p == 'n' || *p == 'w') {
            sql = sqlite3_mprintf(*p == 'n' ? "%z%d" : "%zWHERE length(any()) = %d", sql, below(5) + 1);
        } else {
            sql = sqlite3_mprintf("%z%s", sql, *p == 't' ? t : *p == 'u' ? u : PICK(definitions));
        }
    }
    run("BEGIN");
    run(sqlite3_exec(db, sql, NULL, NULL, NULL) == SQLITE_OK ? "COMMIT" : "ROLLBACK");
    sqlite3_free(sql);
}

static void write_blob(const char *table, int rowid, int offset)
{
    sqlite3_blob *blob;

    assert_int_equal(sqlite3_blob_open(db, "main", table, "b", rowid, 1, &blob), SQLITE_OK);
    assert_int_equal(sqlite3_blob_write(blob, "x", 1, offset), SQLITE_OK);
    assert_int_equal(sqlite3_blob_close(blob), SQLITE_OK);
}

/* ---- Tests ---- */

static void random_transactions_are_rebuilt(void **state)
{
    static const int page_sizes[] = {512, 512, 512, 1024, 1024, 4096, 65536};
    static const char *const encodings[] = {"UTF-8", "UTF-8", "UTF-16le", "UTF-16be", "UTF-8"};

    (void)state;
    for (int round = 0; round < ROUNDS(12); round++) {
        new_database(page_sizes[round % 7], round % 4 / 3 * 32, encodings[round % 5], round % 3);
        ask(db, "PRAGMA secure_delete = %d", below(2));
        for (int i = 0; i < 6; i++) {
            attempt("CREATE TABLE $t $d");
            attempt(row_scripts[0]);
        }
        for (int i = 0; i < 60; i++) {
            for (int n = below(4); n >= 0; n--) {
                attempt(below(5) == 0 ? PICK(schema_scripts) : PICK(row_scripts));
            }
            commit(below(30) == 0 ? "VACUUM" : "");
        }
    }
}

static void changes_are_few_and_in_order(void **state)
{
    static const char *const steps[][2] = {
        {"CREATE TABLE z(a); CREATE INDEX i ON z(a); CREATE TABLE t(a PRIMARY KEY, b);"
         "INSERT INTO t VALUES(1, 0.0), (NULL, 2); PRAGMA user_version = -1",
         "create z;create t;create i;alter PRAGMA user_version = -1;t(..b) -> 1 0f;t(..b) -> null 2;"},
        {"UPDATE t SET b = -0.0 WHERE a; UPDATE t SET a = 2 WHERE b",
         "t(..b) null 2 ->;t(..b) 1 0f -> 1 -0f;t(..b) -> 2 2;"},
        {"DROP TABLE z", "drop i;drop z;"},
        {"VACUUM", ""},
        {"ALTER TABLE t RENAME TO u", "alter t to u;"},
        {"ALTER TABLE u ADD c REAL DEFAULT 7", "alter u;"},
        {"ALTER TABLE u RENAME c TO x", "alter u;"},
        {"ALTER TABLE u RENAME x TO d; DELETE FROM u WHERE a = 1", "reset u;u(..d) -> 2 2 7f;"},
        {"UPDATE u SET d = d", ""},
        {"ALTER TABLE u DROP b", "reset u;u(..d) -> 2 7f;"},
        {"ALTER TABLE u ADD e DEFAULT 1", "alter u;"},
        {"ALTER TABLE u DROP e; ALTER TABLE u ADD e DEFAULT 2", "reset u;u(..e) -> 2 7f 2;"},
        {"DROP TABLE u; CREATE TABLE v(a)", "drop u;create v;"},
        {"DROP TABLE v; CREATE TABLE w(a)", "drop v;create w;"},
        {"DROP TABLE w; CREATE TABLE w(a PRIMARY KEY)", "reset w;"},
    };

    (void)state;
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        assert_string_equal(commit(steps[i][0]), steps[i][1]);
    }
    commit("CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES('tea')");
    commit("ALTER TABLE f RENAME TO g");
}

static void a_write_into_a_large_row_is_found(void **state)
{
    (void)state;
    commit("CREATE TABLE t(b); INSERT INTO t VALUES(zeroblob(5000000)), (zeroblob(9000))");
    for (int rowid = 1; rowid <= 2; rowid++) {
        write_blob("t", rowid, 8000);
        assert_string_not_equal(commit(""), "");
    }
    assert_in_range(n_reads, 1, 60);
}

static void small_changes_and_refused_tables_need_few_pages(void **state)
{
    (void)state;
    run("CREATE TABLE t(b)");
    ask(db, SERIES "INSERT INTO t SELECT zeroblob(3000) FROM s", 2000);
    commit("");
    renew(&first);
    for (int i = 0; i < 4; i++) {
        ask(db, "PRAGMA secure_delete = %d", i / 2);
        ask(db, "UPDATE t SET b = printf('%%*d', %d, 1) WHERE rowid = %d", 4000 + i, 1 + 400 * i);
        commit("");
        assert_in_range(n_reads, 1, 80);
    }
    refused = "t";
    write_blob("t", 1000, 2500);
    assert_string_equal(commit(""), "");
    assert_in_range(n_reads, 1, 20);
    images[0].source.n_pages = 0;
    assert_int_equal(step(first, NULL, 0), FLO_OK);
    assert_in_range(n_calls, 1, 80);
}

/* As in lib/replica/replica_seed.c. */
static void an_adopted_file_appears_with_its_first_page(void **state)
{
    (void)state;
    run("CREATE TABLE t(a); INSERT INTO t VALUES(1)");
    take_image();
    images[1].bytes[104] = 0; /* the number of cells */
    assert_int_equal(step(first, NULL, 0), FLO_OK);
    assert_string_equal(events, "");
    assert_string_equal(commit(""), "create t;t(..a) -> 1;");
}

static void unknown_syntax_costs_at_most_its_own_table(void **state)
{
    (void)state;
    run("CREATE TABLE t(a); CREATE TABLE u(a); INSERT INTO t VALUES(1); PRAGMA writable_schema = ON;"
        "UPDATE sqlite_schema SET sql = iif(name = 'u', 'CREATE TABLE u(a) SIDEWAYS',"
        " 'CREATE TABLE /* ( */ t(a CHECK -- )\n (a <=> (1)), v AS (a ?? 2), b_1 DEFAULT 1_000)');"
        "INSERT INTO sqlite_schema VALUES('view', 'w', 'w', 0, 'CREATE VIEW w AS FROM t'),"
        " ('table', 'm', 'm', 0, 'CREATE VIRTUAL TABLE m USING unknown')");
    take_image();
    assert_int_equal(step(first, NULL, 0), FLO_VERSION);
    assert_non_null(strstr(why, "table \"u\""));
    assert_non_null(strstr(why, "SIDEWAYS"));
    refused = "u";
    assert_int_equal(step(late, NULL, 0), FLO_OK);
    assert_string_equal(events, "create t;create u;create m;create w;t(..b_1) -> 1 1000;");
}

static void every_error_of_source_and_sink_is_returned(void **state)
{
    (void)state;
    commit("CREATE TABLE t(b); CREATE TABLE u(a PRIMARY KEY COLLATE backwards, b) WITHOUT ROWID;"
           "CREATE TABLE v(a); INSERT INTO t VALUES(zeroblob(4000)); INSERT INTO u SELECT 1, b FROM t");
    write_blob("t", 1, 3000);
    commit("ALTER TABLE u ADD c; UPDATE u SET c = 1; INSERT INTO u VALUES(0, 0, 0);"
           "DROP TABLE v; PRAGMA application_id = 1");
    assert_int_equal(step(renew(&late), NULL, 0), FLO_OK);
    for (failing_call = n_calls; failing_call > 0; failing_call--) {
        assert_int_equal(step(renew(&late), NULL, 0), FLO_SHUTDOWN);
        assert_string_equal(why, "");
    }
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(random_transactions_are_rebuilt),
        TEST(changes_are_few_and_in_order),
        TEST(a_write_into_a_large_row_is_found),
        TEST(small_changes_and_refused_tables_need_few_pages),
        TEST(an_adopted_file_appears_with_its_first_page),
        TEST(unknown_syntax_costs_at_most_its_own_table),
        TEST(every_error_of_source_and_sink_is_returned),
    };

    seed = test_seed();
    assert_non_null(mkdtemp(folder));
    snprintf(path, sizeof path, "%s/db", folder);
    int n_failed = cmocka_run_group_tests(tests, NULL, NULL);

    sqlite3_close(db);
    unlink(path);
    assert_int_equal(rmdir(folder), 0); /* no temporary file is left */
    return n_failed;
}
