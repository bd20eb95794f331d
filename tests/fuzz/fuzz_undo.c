/* What `flotilla undo` reads (cli/undo/). The first byte gives the database's encoding, the flags and the size
 * of the stream's pieces. The parts of enum part follow, with a NUL between them.
 *
 *  - a range is taken only if it is in order and fits SQLite's integers
 *  - the terms of a statement lie within it
 *  - the result is the same however the stream is cut
 *  - a terminal obeys nothing in the rows that are shown */
#include "cli/backup/import.h"
#include "cli/undo/undo.h"
#include "lib/base/plain_text.h"
#include "lib/dialect/term.h"
#include "tests/fuzz/fuzz.h"

int read_from_nodes(struct consumer *c);
#define consumer_read read_from_nodes
#include "cli/changes/consumer.c" /* NOLINT(bugprone-suspicious-include): on_data() is its own */
#undef consumer_read

enum part { PART_RANGE, PART_VIRTUAL_TABLE, PART_SNAPSHOT, PART_MISTAKE, PART_SINCE, N_PARTS };

static char *parts[N_PARTS];
static size_t piece_bytes;
static unsigned next_part;

/* ---- Doubles: no node is asked ------------------------------------------------------------- */

int consumer_read(struct consumer *c)
{
    char *rest = parts[next_part < PART_SINCE ? next_part++ : PART_SINCE];
    struct request r = {.consumer = c, .status = 200, .rc = CLI_OK};

    buf_init(&r.line, LINE_BYTES_MAX);
    while (*rest != '\0' && r.ending == END_NONE) {
        rest += on_data(rest, 1, strnlen(rest, piece_bytes), &r);
    }
    buf_close(&r.line);
    if (r.ending == END_DONE) {
        return r.rc;
    }
    return r.ending == END_NONE ? CLI_OK : CLI_REFUSED;
}

bool query(sqlite3 *db, const char *sql, char *text, size_t n)
{
    (void)db, (void)sql;
    text[n - 1] = '\0';
    return false;
}

int import_ask_outcome(sqlite3 *db, const char *name, unsigned timeout_s)
{
    (void)db, (void)name, (void)timeout_s;
    abort();
}

const char *login_advice(const char *code)
{
    return code;
}

const char *login_prepare(CURL *c, const char *base)
{
    (void)c, (void)base;
    abort();
}

char *login_explain(CURLcode rc, const char *error)
{
    (void)rc, (void)error;
    abort();
}

char *database_route(const char *name, const char *rest)
{
    (void)name, (void)rest;
    abort();
}

void targets_blame_source(const struct targets *t)
{
    (void)t;
    abort();
}

/* ---- An undo ------------------------------------------------------------------------------- */

/* SQLite does not read the virtual table's row, so that its text may be anything. */
static void make_database(struct undo *u)
{
    REQUIRE(sqlite3_open(":memory:", &u->db) == SQLITE_OK);
    undo_exec(u, undo_text(u, "PRAGMA encoding = 'UTF-%d'; PRAGMA temp_store = MEMORY;" UNDO_SETUP
                              "CREATE TABLE t(a, b); CREATE TABLE v_data(a PRIMARY KEY, b) WITHOUT ROWID;"
                              "CREATE TABLE c(a INTEGER PRIMARY KEY, b REFERENCES c); INSERT INTO c VALUES (1, 1);"
                              "PRAGMA writable_schema = ON; INSERT INTO sqlite_schema "
                              "VALUES ('table', 'v', 'v', 0, 'CREATE VIRTUAL TABLE v %q')",
                           u->is_utf16 ? 16 : 8, parts[PART_VIRTUAL_TABLE]));
    REQUIRE(u->rc == CLI_OK);
}

/* Returns what is shown and the exit code; malloc'd. */
static char *download(uint64_t first, uint64_t last, uint8_t options)
{
    const struct args args = {.merge = options & 2, .skip_conflicts = options & 4};
    struct undo u = {.args = &args, .label = "app", .first = first, .last = last, .is_utf16 = options & 1,
                     .pool = json_array(), .conflicts = json_object()};
    char *shown = NULL;
    size_t size;
    FILE *f = must(open_memstream(&shown, &size));

    make_database(&u);
    next_part = PART_SINCE;
    undo_read_migrations(&u, last + 1);
    next_part = PART_SNAPSHOT;
    undo_download(&u);
    if (u.rc == CLI_OK) {
        undo_preview(&u, f);
    }
    undo_read_since(&u, last + 1);
    undo_judge(&u);
    undo_plan(&u);
    undo_show_skipped(&u, f, SIZE_MAX);
    fprintf(f, "exit %d", u.rc);
    undo_close(&u);
    REQUIRE(fclose(f) == 0);
    return shown;
}

static void check_undo(uint64_t first, uint64_t last, uint8_t options)
{
    char *whole, *cut;

    piece_bytes = INT32_MAX;
    whole = download(first, last, options);
    piece_bytes = 1 + options / 2;
    cut = download(first, last, options);
    REQUIRE(strcmp(whole, cut) == 0);
    plain_text(cut, '\n');
    REQUIRE(strcmp(whole, cut) == 0);
    free(whole);
    free(cut);
}

static void check_terms(const char *sql, const char *name)
{
    for (unsigned i = 0; i < 3; i++) {
        struct term t = i < 2 ? term_at(sql, i) : term_tail(sql);

        REQUIRE(sql <= t.start && t.start <= t.end && t.end <= sql + strlen(sql));
        REQUIRE(term_mentions(t, name) + term_may_differ(t) == 0 || t.start < t.end);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    uint64_t first, last;

    if (n == 0) {
        return 0;
    }
    cli_quiet = true;
    parts[0] = memcpy(must(calloc(1, n + N_PARTS)), data + 1, n - 1);
    for (int i = 1; i < N_PARTS; i++) {
        parts[i] = strchr(parts[i - 1], '\0') + 1;
    }
    check_terms(parts[PART_VIRTUAL_TABLE], parts[PART_RANGE]);
    if (undo_parse_range(parts[PART_RANGE], &first, &last)) {
        REQUIRE(first > 0 && first <= last && last <= INT64_MAX);
        check_undo(first, last, data[0]);
    }
    free(parts[0]);
    return 0;
}
