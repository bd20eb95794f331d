/* The verdict: did the cluster keep what it promised?
 *
 *   operations   none failed (each had the busy timeout to be done), and
 *                without faults none is unknown
 *   faults       every kind that was asked for has fired, or every step of a
 *                schedule, and the cluster recovered from each
 *   positions    after a while all nodes are at the same position
 *   pages        … and their files hold the same pages; up to PAGES_BYTES_MAX
 *   register     every row is a register: what was acknowledged is there, on
 *                every node, what was not is not, and the reads agree with
 *                some order of the writes and are fresh (cli/checker/register.c)
 *   counter      what was added once is there once (cli/checker/counter.c)
 *
 * The last reads are made by plain SQLite without the extension, in one
 * transaction on each node, when the positions are equal. They are part of the
 * history: for each key that was written or found, the value (null: no row) on
 * node 1, and that on another node where it is another one. A value that two
 * nodes agree on is written down once. A lost node is left out of everything. */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sqlite3.h>
#include <stdlib.h>
#include <string.h>

#include "cli/attack/load.h"
#include "cli/base/fetch.h"
#include "cli/base/files.h"
#include "lib/base/error.h"

#define POLL_MS 100
#define BUSY_MS 10000
#define PAGES_BYTES_MAX (64 << 20)
#define READER 1000    /* last readers are processes of these numbers */
#define DOUBTS 1000000 /* and tries of unknown outcome */

struct verdict *load_verdict(struct load *d, const char *checker)
{
    struct verdict *v = verdicts_new(&d->verdicts);

    verdict_init(v, checker);
    return v;
}

/* ---- Operations and faults ----------------------------------------------- */

static void judge_operations(struct load *d)
{
    bool quiet = !fault_wanted(&d->plan->faults);
    struct verdict *v = load_verdict(d, "operations");
    struct load_numbers n;

    load_count(d, -1, &n);
    v->n_judged = n.total;
    if (n.failed > 0) {
        verdict_add(v, "failed",
                    format("%" PRIu64 " operations were refused for %u ms or longer",
                           n.failed, d->plan->busy_ms));
    }
    if (quiet && n.unknown > 0) {
        verdict_add(v, "unknown",
                    format("%" PRIu64 " operations have an unknown outcome",
                           n.unknown));
    }
    for (unsigned i = 0; i < d->plan->clients; i++) {
        if (d->shared->result[i].died) {
            verdict_add(v, "client died", format("client %u: %s", i + 1,
                                                 d->shared->result[i].error));
        }
    }
    if (d->interrupted) {
        verdict_add(v, "interrupted", format("not all was done"));
    }
    if (n.total == 0) {
        verdict_undecided(v, "nothing was done");
    }
}

static void judge_faults(struct load *d)
{
    const struct fault_shared *s = &d->shared->faults;
    struct verdict *v = load_verdict(d, "faults");
    const char *missing;

    v->n_judged = s->n;
    if (s->error[0] != '\0') {
        verdict_add(v, "no recovery", format("%s", s->error));
    }
    if (!fault_covered(&d->plan->faults, s, &missing)) {
        verdict_add(v, "never fired", format("%s", missing));
    }
}

/* ---- Positions and pages ------------------------------------------------- */

/* "txid:checksum" of the database; malloc'd. */
static char *position_in(const struct fetch *f, const char *db)
{
    json_t *list = json_at(f->json, "databases");

    for (size_t i = 0; i < json_array_size(list); i++) {
        json_t *x = json_array_get(list, i);

        if (strcmp(json_text(x, "name", ""), db) == 0) {
            return format("%s:%s", json_text(x, "txid", "?"),
                          json_text(x, "checksum", "?"));
        }
    }
    return f->code == 0 ? format("no answer (%s)", f->error)
                        : format("without the database");
}

static void ask_positions(const struct load *d, char **positions)
{
    struct fetch f[MEMBERS_MAX];

    targets_ask(&d->t, "/status", f);
    for (unsigned i = 0; i < d->n_judged; i++) {
        positions[i] = position_in(&f[d->judged[i] - 1], d->db);
    }
    targets_forget(&d->t, f);
}

static bool all_equal(char *const *positions, unsigned n)
{
    for (unsigned i = 1; i < n; i++) {
        if (strcmp(positions[i], positions[0]) != 0) {
            return false;
        }
    }
    return strchr(positions[0], ':') != NULL;
}

/* Waits for it. The verdict is on what the nodes said last. */
static bool judge_positions(struct load *d)
{
    uint64_t deadline = now_ms() + d->plan->settle_ms;
    char *positions[MEMBERS_MAX], *names[MEMBERS_MAX];
    struct verdict *v = load_verdict(d, "positions");
    bool equal;

    for (;;) {
        ask_positions(d, positions);
        equal = all_equal(positions, d->n_judged);
        if (equal || now_ms() > deadline) {
            break;
        }
        for (unsigned i = 0; i < d->n_judged; i++) {
            free(positions[i]);
        }
        sleep_ms(POLL_MS);
    }
    for (unsigned i = 0; i < d->n_judged; i++) {
        names[i] = format("node %u", d->judged[i]);
    }
    if (d->n_judged > 1) {
        check_positions((const char *const *)names,
                        (const char *const *)positions, d->n_judged, v);
        v->checker = "positions";
    }
    for (unsigned i = 0; i < d->n_judged; i++) {
        free(names[i]);
        free(positions[i]);
    }
    return equal;
}

static char *path_of(const struct load *d, unsigned node)
{
    return format("%s/node%u/%s.db", d->l.dir, node, d->db);
}

static void judge_pages(struct load *d)
{
    char *paths[MEMBERS_MAX];
    struct verdict *v = load_verdict(d, "pages");

    for (unsigned i = 0; i < d->n_judged; i++) {
        paths[i] = path_of(d, d->judged[i]);
    }
    check_databases((const char *const *)paths, d->n_judged, v);
    v->checker = "pages";
    for (unsigned i = 0; i < d->n_judged; i++) {
        free(paths[i]);
    }
}

/* ---- Last reads ---------------------------------------------------------- */

static int64_t value_of(sqlite3_stmt *stmt)
{
    int64_t value = sqlite3_column_int64(stmt, 1);
    unsigned char body[LOAD_BODY];

    load_body(value, body);
    return sqlite3_column_bytes(stmt, 2) == LOAD_BODY &&
                   memcmp(sqlite3_column_blob(stmt, 2), body, LOAD_BODY) == 0
               ? value
               : -1;
}

void load_rows_add(struct load_rows *rows, int64_t key, int64_t value)
{
    if (rows->n == rows->cap) {
        rows->cap = rows->cap > 0 ? 2 * rows->cap : 1024;
        rows->list = must(realloc(rows->list,
                                  rows->cap * sizeof *rows->list));
    }
    rows->list[rows->n++] = (struct load_row){key, value};
}

static int by_key(const void *x, const void *y)
{
    const struct load_row *a = x, *b = y;

    return (a->key > b->key) - (a->key < b->key);
}

void load_rows_sort(struct load_rows *rows)
{
    if (rows->n > 0) {
        qsort(rows->list, rows->n, sizeof *rows->list, by_key);
    }
}

/* SQLITE_DONE if all is well. */
static int read_table(sqlite3 *db, int64_t run, const char *sql,
                      struct load_rows *rows)
{
    sqlite3_stmt *stmt = NULL;
    int rc = sqlite3_prepare_v2(db, sql, -1, &stmt, NULL);

    if (rc == SQLITE_OK) {
        sqlite3_bind_int64(stmt, 1, run);
        while ((rc = sqlite3_step(stmt)) == SQLITE_ROW) {
            if (sqlite3_column_count(stmt) == 1) {
                rows->adds = sqlite3_column_int64(stmt, 0);
            } else {
                load_rows_add(rows, sqlite3_column_int64(stmt, 0),
                              value_of(stmt));
            }
        }
    }
    sqlite3_finalize(stmt);
    return rc;
}

static bool read_file(const struct load *d, unsigned node,
                      struct load_rows *rows, struct verdict *v)
{
    char *path = path_of(d, node);
    sqlite3 *db = NULL;
    int rc = sqlite3_open_v2(path, &db, SQLITE_OPEN_READONLY, NULL);

    if (rc == SQLITE_OK) {
        sqlite3_busy_timeout(db, BUSY_MS);
        rc = sqlite3_exec(db, "BEGIN", NULL, NULL, NULL);
    }
    if (rc == SQLITE_OK) {
        rc = read_table(db, d->shared->run,
                        "SELECT key, value, body FROM load_item WHERE run = ?1 "
                        "ORDER BY key", rows);
    }
    if (rc == SQLITE_DONE) {
        rc = read_table(db, d->shared->run,
                        "SELECT adds FROM load_run WHERE run = ?1", rows);
    }
    if (rc != SQLITE_DONE) {
        verdict_undecided(v, "%s cannot be read: %s", path, sqlite3_errmsg(db));
    }
    sqlite3_close(db);
    free(path);
    return rc == SQLITE_DONE;
}

static bool read_node(const struct load *d, unsigned node,
                      struct load_rows *rows, struct verdict *v)
{
    bool good;

    *rows = (struct load_rows){.adds = -1, .start_ns = load_now_ns()};
    if (d->plan->http) {
        good = load_http_read(d, node, rows);
        if (!good) {
            verdict_undecided(v, "%s: its entries cannot be read",
                              d->t.http[node - 1]);
        }
    } else {
        good = read_file(d, node, rows, v);
    }
    rows->end_ns = load_now_ns();
    return good;
}

/* ---- The history --------------------------------------------------------- */

static const char *const outcomes[] = {"ok", "failed", "unknown"};

/* All but the end of a line. */
static void write_head(FILE *f, uint64_t process, uint64_t op, unsigned node,
                       int64_t start_ns, int64_t end_ns, int outcome)
{
    fprintf(f,
            "{\"process\": %" PRIu64 ", \"op\": %" PRIu64 ", \"node\": %u, "
            "\"start_ns\": %" PRId64 ", ",
            process, op, node, start_ns);
    if (outcome != OUTCOME_UNKNOWN) {
        fprintf(f, "\"end_ns\": %" PRId64 ", ", end_ns);
    }
    fprintf(f, "\"outcome\": \"%s\", ", outcomes[outcome]);
}

static void write_value(FILE *f, int64_t key, const char *what, int64_t value)
{
    fprintf(f, "\"kind\": \"register\", \"f\": \"%s\", \"key\": %" PRId64
            ", \"value\": ", what, key);
    if (value == 0) {
        fputs("null", f);
    } else {
        fprintf(f, "%" PRId64, value);
    }
}

/* What it meant to write: a missed one has noted what it saw instead. */
static int64_t written_by(unsigned client, uint64_t op,
                          const struct load_record *r)
{
    return r->verb == LOAD_DELETE ? 0 : load_value(client, op);
}

/* A try of unknown outcome before the one that ended, as a process of its own:
 * it may be done at any time. */
static void write_doubt(FILE *f, unsigned client, uint64_t op,
                        const struct load_record *r, int64_t value)
{
    write_head(f, DOUBTS + client * (uint64_t)LOAD_OPS_MAX + op, 0, r->node,
               r->doubt_ns, 0, OUTCOME_UNKNOWN);
    write_value(f, r->key, "write", value);
    fputs("}\n", f);
}

/* A delete that found no row has seen that, no more: nothing was committed. */
static void write_record(FILE *f, unsigned client, uint64_t op, const struct load_record *r, const char *level)
{
    bool ended = r->end_ns != 0;
    bool reads = r->verb == LOAD_READ || r->missed;

    write_head(f, client, op, r->node, r->start_ns, r->end_ns,
               ended ? r->outcome : OUTCOME_UNKNOWN);
    if (r->verb == LOAD_COUNT) {
        fputs("\"kind\": \"counter\", \"f\": \"add\", \"value\": 1", f);
    } else {
        write_value(f, r->key, reads ? "read" : "write", r->value);
    }
    fprintf(f, "%s}\n", reads && (r->local || r->missed) ? level : "");
    if (r->doubt_ns != 0) {
        write_doubt(f, client, op, r, written_by(client, op, r));
    }
}

static int compare_keys(const void *x, const void *y)
{
    int64_t a = *(const int64_t *)x, b = *(const int64_t *)y;

    return (a > b) - (a < b);
}

/* Every key that was written, or is there; sorted, each once. Malloc'd. */
static int64_t *all_keys(const struct load *d, const struct load_rows *rows,
                         size_t *n)
{
    size_t most = 0, unique = 0;
    int64_t *keys;

    for (unsigned i = 0; i < d->plan->clients; i++) {
        most += d->shared->result[i].n;
    }
    for (unsigned i = 0; i < d->n_judged; i++) {
        most += rows[i].n;
    }
    keys = must(malloc((most + 1) * sizeof *keys));
    *n = 0;
    for (unsigned i = 0; i < d->plan->clients; i++) {
        for (uint64_t k = 0; k < d->shared->result[i].n; k++) {
            const struct load_record *r = &d->shared->result[i].records[k];

            if (r->verb != LOAD_READ && r->verb != LOAD_COUNT) {
                keys[(*n)++] = r->key;
            }
        }
    }
    for (unsigned i = 0; i < d->n_judged; i++) {
        for (size_t k = 0; k < rows[i].n; k++) {
            keys[(*n)++] = rows[i].list[k].key;
        }
    }
    if (*n > 0) {
        qsort(keys, *n, sizeof *keys, compare_keys);
    }
    for (size_t i = 0; i < *n; i++) {
        if (i == 0 || keys[i] != keys[unique - 1]) {
            keys[unique++] = keys[i];
        }
    }
    *n = unique;
    return keys;
}

/* The value at key; at: where to look, as keys come in order. 0: no row. */
static int64_t value_at(const struct load_rows *rows, size_t *at, int64_t key)
{
    while (*at < rows->n && rows->list[*at].key < key) {
        ++*at;
    }
    return *at < rows->n && rows->list[*at].key == key ? rows->list[*at].value
                                                       : 0;
}

/* Where in the time of the reading the N-th of its reads is put: one process
 * does one thing after the other. */
static void write_last(FILE *f, const struct load_rows *rows, unsigned node,
                       uint64_t op)
{
    int64_t at = rows->start_ns + 2 * (int64_t)op;

    write_head(f, READER + node, op, node, at, at + 1, OUTCOME_OK);
}

static void write_last_reads(FILE *f, const struct load *d,
                             const struct load_rows *rows)
{
    size_t at[MEMBERS_MAX] = {0}, n;
    uint64_t op[MEMBERS_MAX] = {0};
    int64_t *keys = all_keys(d, rows, &n);

    for (size_t k = 0; k < n; k++) {
        int64_t first = value_at(&rows[0], &at[0], keys[k]);

        for (unsigned i = 0; i < d->n_judged; i++) {
            int64_t value = value_at(&rows[i], &at[i], keys[k]);

            if (i == 0 || value != first) {
                write_last(f, &rows[i], d->judged[i], op[i]++);
                write_value(f, keys[k], "read", value);
                fputs("}\n", f);
            }
        }
    }
    for (unsigned i = 0; d->plan->percent[LOAD_COUNT] > 0 && i < d->n_judged;
         i++) {
        write_last(f, &rows[i], d->judged[i], op[i]);
        fprintf(f, "\"kind\": \"counter\", \"f\": \"read\", \"value\": %" PRId64
                ", \"final\": true}\n", rows[i].adds);
    }
    free(keys);
}

/* Does a node say that its setting `read` allows old data? */
static bool reads_locally(const struct load *d)
{
    struct fetch f[MEMBERS_MAX];
    bool is_local = false;

    targets_ask(&d->t, "/_raft/config", f);
    for (unsigned i = 0; i < d->t.n; i++) {
        for (size_t k = 0; k < json_array_size(json_at(f[i].json, "settings")); k++) {
            json_t *s = json_array_get(json_at(f[i].json, "settings"), k);

            is_local |= !strcmp(json_text(s, "name", ""), "read") && !strcmp(json_text(s, "value", ""), "local");
        }
    }
    targets_forget(&d->t, f);
    return is_local;
}

static void write_history(FILE *f, const struct load *d, const struct load_rows *rows)
{
    const char *level = reads_locally(d) ? ", \"local\": true" : ", \"fresh\": true";

    for (unsigned i = 0; i < d->plan->clients; i++) {
        for (uint64_t k = 0; k < d->shared->result[i].n; k++) {
            write_record(f, i + 1, k + 1, &d->shared->result[i].records[k], level);
        }
    }
    write_last_reads(f, d, rows);
}

static void judge_file(struct load *d, FILE *f, const char *name)
{
    struct verdict *v = load_verdict(d, "register");
    struct history h;

    history_open(&h, 3 * LOAD_OPS_MAX);
    if (history_read(&h, f, name) != FLO_OK || history_finish(&h) != FLO_OK) {
        verdict_undecided(v, "%s", h.error);
    } else {
        (void)check_register(&h, v);
        if (d->plan->percent[LOAD_COUNT] > 0) {
            (void)check_counter(&h, load_verdict(d, "counter"));
        }
    }
    history_close(&h);
}

static void judge_history(struct load *d, const struct load_rows *rows)
{
    const char *name = d->plan->history;
    int fd = name != NULL ? file_open(name, O_RDWR | O_TRUNC, 0644) : -1;
    FILE *f;

    if (name != NULL && fd < 0) {
        verdict_undecided(load_verdict(d, "register"), "%s cannot be written", name);
        return;
    }
    f = name != NULL ? fdopen(fd, "w+") : tmpfile();
    if (f != NULL) {
        write_history(f, d, rows);
    }
    if (f == NULL || fflush(f) != 0 || ferror(f)) {
        verdict_undecided(load_verdict(d, "register"), "%s: %s",
                          name != NULL ? name : "a temporary file",
                          strerror(errno));
    } else {
        rewind(f);
        judge_file(d, f, name != NULL ? name : "history");
    }
    if (f != NULL) {
        fclose(f);
    }
}

/* ---- All of it ----------------------------------------------------------- */

static bool is_small(const struct load *d)
{
    char *path = path_of(d, d->judged[0]);
    FILE *f = fopen(path, "re");
    bool small = f != NULL && fseeko(f, 0, SEEK_END) == 0 &&
                 ftello(f) <= PAGES_BYTES_MAX;

    if (f != NULL) {
        fclose(f);
    }
    free(path);
    return small;
}

void load_judge(struct load *d)
{
    struct load_rows rows[MEMBERS_MAX] = {{0}};
    bool read = true;

    for (unsigned i = 1; i <= d->l.nodes; i++) {
        if (i != d->shared->faults.lost) {
            d->judged[d->n_judged++] = i;
        }
    }
    judge_operations(d);
    if (fault_wanted(&d->plan->faults)) {
        judge_faults(d);
    }
    if (judge_positions(d) && d->n_judged > 1 && d->l.dir[0] != '\0' &&
        is_small(d)) {
        judge_pages(d);
    }
    for (unsigned i = 0; i < d->n_judged; i++) {
        read = read_node(d, d->judged[i], &rows[i], &d->verdicts.list[0]) && read;
        d->n_rows[d->judged[i] - 1] = rows[i].n;
    }
    if (read) {
        judge_history(d, rows);
    }
    for (unsigned i = 0; i < d->n_judged; i++) {
        free(rows[i].list);
    }
}
