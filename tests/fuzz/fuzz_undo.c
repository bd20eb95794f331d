/* What `flotilla undo` reads (cli/changes/). The first byte gives the database's encoding and the size of
 * the stream's pieces. The parts of enum part follow, with a NUL between them.
 *
 *  - a txid is taken only if it is digits and fits SQLite's integers
 *  - the result is the same however the stream is cut
 *  - the undo is refused, or the spool has every row that was counted
 *  - a terminal obeys nothing in the rows that are shown */
#include "cli/undo/undo.h"
#include "cli/import.h"
#include "core/plain_text.h"
#include "tests/fuzz/fuzz.h"

int read_from_nodes(struct consumer *c);
#define consumer_read read_from_nodes
#include "cli/changes/consumer.c" /* NOLINT(bugprone-suspicious-include): on_data() is its own */
#undef consumer_read

enum part { PART_TXID, PART_VIRTUAL_TABLE, PART_SNAPSHOT, PART_TRANSACTION, N_PARTS };

static char *parts[N_PARTS];
static size_t piece_bytes;

/* ---- Doubles: no node is asked ------------------------------------------------------------- */

int consumer_read(struct consumer *c)
{
    char *rest = parts[c->mode != NULL ? PART_SNAPSHOT : PART_TRANSACTION];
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
                              "PRAGMA writable_schema = ON; INSERT INTO sqlite_schema "
                              "VALUES ('table', 'v', 'v', 0, 'CREATE VIRTUAL TABLE v %q')",
                           u->is_utf16 ? 16 : 8, parts[PART_VIRTUAL_TABLE]));
    REQUIRE(u->rc == CLI_OK);
}

static void check_spool(struct undo *u, const struct undo_table *t)
{
    for (enum image i = BEFORE; i <= AFTER && u->rc == CLI_OK && t->kind != KIND_DERIVED; i++) {
        const char *count = undo_first(undo_query(u, "SELECT count(*) FROM temp.%s", t->spool[i]));

        REQUIRE(strtoll(count, NULL, 10) == t->n_rows[i]);
    }
}

/* Returns what is shown and the exit code; malloc'd. */
static char *download(uint64_t txid, bool is_utf16)
{
    char *shown = NULL;
    size_t size;
    struct undo u = {.label = "app", .txid = txid, .is_utf16 = is_utf16, .pool = json_array(),
                     .old_schema = json_array(), .sample = must(open_memstream(&shown, &size))};

    make_database(&u);
    undo_download(&u, &(struct consumer){0});
    fprintf(u.sample, "exit %d", u.rc);
    for (struct undo_table *t = u.tables, *next; t != NULL; t = next) {
        next = t->next;
        check_spool(&u, t);
        undo_table_close(t);
        free(t);
    }
    REQUIRE(fclose(u.sample) == 0 && sqlite3_close(u.db) == SQLITE_OK);
    json_decref(u.pool);
    json_decref(u.old_schema);
    free(u.time);
    return shown;
}

static void check_undo(uint64_t txid, uint8_t options)
{
    char *whole, *cut;

    piece_bytes = INT32_MAX;
    whole = download(txid, options & 1);
    piece_bytes = 1 + options / 2;
    cut = download(txid, options & 1);
    REQUIRE(strcmp(whole, cut) == 0);
    plain_text(cut, '\n');
    REQUIRE(strcmp(whole, cut) == 0);
    free(whole);
    free(cut);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    uint64_t txid;

    if (n == 0) {
        return 0;
    }
    cli_quiet = true;
    parts[0] = memcpy(must(calloc(1, n + N_PARTS)), data + 1, n - 1);
    for (int i = 1; i < N_PARTS; i++) {
        parts[i] = strchr(parts[i - 1], '\0') + 1;
    }
    if (txid_parse(parts[PART_TXID], &txid)) {
        REQUIRE(txid <= INT64_MAX && strspn(parts[PART_TXID], "0123456789") == strlen(parts[PART_TXID]));
        check_undo(txid, data[0]);
    }
    free(parts[0]);
    return 0;
}
