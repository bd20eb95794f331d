/* Is the database what SQLite alone would have made of the same transactions?
 *
 * Kind "sql": one transaction, with its txid.
 *
 *   "read_only"   true if it changed nothing; its txid is then the position it
 *                 saw. A transaction that meant to write but changed nothing
 *                 is read-only, too: it has no txid of its own
 *   "statements"  [{"sql": TEXT, "params": [VALUE, …],
 *                   "rows": [[VALUE, …], …], "changes": N, "error": N}, …]
 *                 without BEGIN and COMMIT. params, rows, changes and error (a
 *                 primary result code of SQLite) may be left out: rows and
 *                 changes are then not compared; error is none, or, where the
 *                 outcome is unknown, perhaps that of a constraint
 *
 *   VALUE         null, integer, real, string; {"blob": "00ff"}; and for what
 *                 JSON cannot say {"text": hex} of bytes that are not UTF-8,
 *                 {"real": "Inf"} and {"real": "-Inf"}
 *
 * Every transaction since txid 1 is in the history. What depends on chance or
 * the clock, or on an order that SQL leaves open, is not to be recorded.
 *
 * Method: the database claims one chain of transactions, numbered by txid, so
 * there is one serial order to try: all of them are run in that order on a
 * plain SQLite in memory, and each result is compared with what the client was
 * told. A read-only transaction is run at its position. Then real time, in one
 * sweep: a transaction begins after another has ended, so its position is not
 * before the other's, and is behind it if it writes. That the order is legal
 * and agrees with real time is the definition of strict serializability
 * (Papadimitriou, JACM 26(4), 1979; Herlihy and Wing, TOPLAS 12(3), 1990).
 * Local reads need not be new, but must not go back in one process on one node.
 *
 * Unknown outcomes: one with a txid was found out later to be committed. One
 * without may be the transaction of a txid that is missing, if it had begun
 * before what follows ended. Where several fit they are tried one after the
 * other (depth first, each choice in a savepoint), until all that follows fits.
 * A txid that nothing can fill is a finding: the database has a transaction
 * that nobody ran.
 *
 * Findings: "wrong result", "missing transaction", "duplicate txid", "real
 * time", "went back". After a wrong result the state is not what the next one
 * saw, so only the first is told; among choices, the one that got furthest.
 *
 * Limits: 5 million transactions run in all, and 2 billion steps of SQLite's
 * virtual machine, else undecided. ATTACH and transaction statements are
 * refused. VACUUM is skipped: it changes nothing that SQL can see. */
#include <assert.h>
#include <inttypes.h>
#include <sqlite3.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "cli/checker/check.h"
#include "lib/base/mem.h"

#define RUNS_MAX 5000000u
#define PROGRESS_STEPS 1000000
#define PROGRESS_MAX 2000u
#define SHOWN_MAX 300 /* bytes of rows in a finding */

struct choice
{
    uint64_t txid;
    size_t next;   /* the next of unknown to try */
    size_t chosen; /* SIZE_MAX: none */
};

struct replay
{
    const struct history *h;
    struct verdict *v;
    sqlite3 *db;
    const struct operation **writes; /* committed, by txid */
    const struct operation **reads;  /* by txid */
    const struct operation **unknown;
    int64_t *fill_by; /* [txid]: who fills it has begun by then */
    bool *used;       /* of unknown */
    size_t n_writes, n_reads, n_unknown;
    uint64_t max_txid;
    struct choice *choices;
    size_t n_choices, cap_choices;
    unsigned runs, progress;
    char *why;                      /* the last run failed; owned */
    uint64_t furthest;              /* the txid of the finding to tell */
    char *finding;                  /* NULL: none; owned */
    const char *anomaly;
    bool exhausted;                 /* a limit was hit */
};

/* ---- Values ------------------------------------------------------------- */

static json_t *hex_value(const char *type, const unsigned char *bytes, int n)
{
    char *hex = mem_zero(2 * (size_t)n + 1, 1);
    json_t *j;

    for (int i = 0; i < n; i++) {
        snprintf(hex + 2 * (size_t)i, 3, "%02x", bytes[i]);
    }
    j = must(json_pack("{s:s}", type, hex));
    free(hex);
    return j;
}

static json_t *column_value(sqlite3_stmt *st, int i)
{
    int n = sqlite3_column_bytes(st, i);
    double real = sqlite3_column_double(st, i);
    json_t *j;

    switch (sqlite3_column_type(st, i)) {
    case SQLITE_INTEGER:
        return must(json_integer(sqlite3_column_int64(st, i)));
    case SQLITE_FLOAT:
        j = json_real(real); /* NULL if infinite */
        return j != NULL ? j
                         : must(json_pack("{s:s}", "real",
                                              real > 0 ? "Inf" : "-Inf"));
    case SQLITE_TEXT:
        j = json_stringn((const char *)sqlite3_column_text(st, i), (size_t)n);
        return j != NULL ? j
                         : hex_value("text", sqlite3_column_text(st, i), n);
    case SQLITE_BLOB:
        return hex_value("blob", sqlite3_column_blob(st, i), n);
    default:
        return must(json_null());
    }
}

static int bind_hex(sqlite3_stmt *st, int i, const char *hex, bool text)
{
    size_t n = strlen(hex) / 2;
    char *bytes = mem_zero(n + 1, 1);

    for (size_t k = 0; k < n; k++) {
        char pair[3] = {hex[2 * k], hex[2 * k + 1], '\0'};

        bytes[k] = (char)strtoul(pair, NULL, 16);
    }
    return text ? sqlite3_bind_text64(st, i, bytes, n, free, SQLITE_UTF8)
                : sqlite3_bind_blob64(st, i, bytes, n, free);
}

static int bind_value(sqlite3_stmt *st, int i, const json_t *j)
{
    const char *blob = json_string_value(json_object_get(j, "blob"));
    const char *text = json_string_value(json_object_get(j, "text"));
    const char *real = json_string_value(json_object_get(j, "real"));

    if (blob != NULL || text != NULL) {
        return bind_hex(st, i, blob != NULL ? blob : text, text != NULL);
    }
    if (real != NULL) {
        return sqlite3_bind_double(st, i, strtod(real, NULL));
    }
    switch (json_typeof(j)) {
    case JSON_INTEGER:
        return sqlite3_bind_int64(st, i, json_integer_value(j));
    case JSON_REAL:
        return sqlite3_bind_double(st, i, json_real_value(j));
    case JSON_STRING:
        return sqlite3_bind_text64(st, i, json_string_value(j),
                                   json_string_length(j), SQLITE_TRANSIENT,
                                   SQLITE_UTF8);
    case JSON_TRUE:
    case JSON_FALSE:
        return sqlite3_bind_int(st, i, json_is_true(j));
    default:
        return sqlite3_bind_null(st, i);
    }
}

/* ---- One statement ------------------------------------------------------ */

static void fail(struct replay *r, char *why)
{
    free(r->why);
    r->why = why;
}

static char *shown(const json_t *j)
{
    char *s = j == NULL ? format("nothing")
                        : must(json_dumps(j, JSON_ENCODE_ANY));

    if (strlen(s) > SHOWN_MAX) {
        memcpy(s + SHOWN_MAX - 3, "...", 4);
    }
    return s;
}

static json_t *row_of(sqlite3_stmt *st)
{
    json_t *row = must(json_array());

    for (int i = 0; i < sqlite3_column_count(st); i++) {
        json_array_append_new(row, column_value(st, i));
    }
    return row;
}

/* SQLite's primary result code; the rows go into an array. */
static int run_sql(struct replay *r, const char *sql, const json_t *params,
                   json_t *rows)
{
    sqlite3_stmt *st = NULL;
    int rc = sqlite3_prepare_v2(r->db, sql, -1, &st, NULL);

    for (size_t i = 0; rc == SQLITE_OK && i < json_array_size(params); i++) {
        rc = bind_value(st, (int)i + 1, json_array_get(params, i));
    }
    while (rc == SQLITE_OK || rc == SQLITE_ROW) {
        rc = sqlite3_step(st);
        if (rc == SQLITE_ROW) {
            json_array_append_new(rows, row_of(st));
        }
    }
    sqlite3_finalize(st);
    return rc == SQLITE_DONE ? SQLITE_OK : rc & 0xff;
}

static const json_t *statement_at(const struct operation *op, size_t index)
{
    return json_array_get(json_object_get(op->fields, "statements"), index);
}

/* A client that was killed has not said what it was told. After a constraint it
 * may have gone on, and have committed the rest. */
static int error_told(const struct operation *op, const json_t *s, int rc)
{
    const json_t *error = json_object_get(s, "error");

    if (error == NULL && op->outcome == OUTCOME_UNKNOWN &&
        rc == SQLITE_CONSTRAINT) {
        return rc;
    }
    return (int)json_integer_value(error);
}

/* Compares what one statement gave with what the client was told. */
static bool compare(struct replay *r, const struct operation *op, size_t index,
                    int rc, const json_t *rows)
{
    const json_t *s = statement_at(op, index);
    const json_t *told = json_object_get(s, "rows");
    const json_t *changes = json_object_get(s, "changes");
    int error = error_told(op, s, rc);
    int changed = sqlite3_changes(r->db);
    char *a, *b;

    if (rc != error) {
        fail(r, format("statement %zu: SQLite alone says \"%s\" (%d), the "
                         "client was told %d",
                         index + 1, sqlite3_errstr(rc), rc, error));
        return false;
    }
    if (changes != NULL && rc == SQLITE_OK &&
        json_integer_value(changes) != changed) {
        fail(r, format("statement %zu: SQLite alone changes %d rows, the "
                         "client was told %" JSON_INTEGER_FORMAT,
                         index + 1, changed, json_integer_value(changes)));
        return false;
    }
    if (told == NULL || rc != SQLITE_OK || json_equal(told, rows)) {
        return true;
    }
    a = shown(rows);
    b = shown(told);
    fail(r, format("statement %zu: SQLite alone returns %s, the client was "
                     "told %s",
                     index + 1, a, b));
    free(a);
    free(b);
    return false;
}

static bool run_statement(struct replay *r, const struct operation *op,
                          size_t index)
{
    const json_t *s = statement_at(op, index);
    const char *sql = json_string_value(json_object_get(s, "sql"));
    json_t *rows;
    bool same;
    int rc;

    if (sqlite3_strnicmp(sql, "vacuum", 6) == 0) {
        return true;
    }
    rows = must(json_array());
    rc = run_sql(r, sql, json_object_get(s, "params"), rows);
    if (rc == SQLITE_INTERRUPT) {
        r->exhausted = true;
    }
    same = compare(r, op, index, rc, rows);
    json_decref(rows);
    return same;
}

/* ---- One transaction ---------------------------------------------------- */

/* Our own statements. What they need is there, so they do not fail, but for a
 * statement of the history that has ended all transactions (ON CONFLICT
 * ROLLBACK): a committed one had none. */
static bool control(struct replay *r, const char *verb, size_t n)
{
    char sql[64];

    snprintf(sql, sizeof sql, "%s flotilla_%zu", verb, n);
    return sqlite3_exec(r->db, sql, NULL, NULL, NULL) == SQLITE_OK;
}

/* Runs a transaction; unless it fits and is to be kept, nothing changes. */
static bool run(struct replay *r, const struct operation *op, bool keep)
{
    const json_t *statements = json_object_get(op->fields, "statements");
    size_t level = r->n_choices + 1;
    bool fits = true;

    if (r->runs++ == RUNS_MAX) {
        r->exhausted = true;
    }
    control(r, "SAVEPOINT", level);
    for (size_t i = 0; fits && i < json_array_size(statements); i++) {
        fits = run_statement(r, op, i);
    }
    if (!fits || !keep) {
        control(r, "ROLLBACK TO", level);
    }
    if (!control(r, "RELEASE", level)) {
        fail(r, format("a statement rolled the transaction back (%s)",
                         sqlite3_errmsg(r->db)));
        r->exhausted = r->n_choices > 0; /* the choices are gone, too */
        return false;
    }
    return fits && !r->exhausted;
}

/* The finding that is furthest in the chain is the one to tell. */
static void note(struct replay *r, uint64_t txid, const char *anomaly,
                 const struct operation *op, const char *what)
{
    char *who;

    if (r->finding != NULL && txid <= r->furthest) {
        return;
    }
    free(r->finding);
    who = op != NULL ? history_describe(r->h, op) : format("%s", "");
    r->finding = op != NULL ? format("%s\n  %s", what, who)
                            : format("%s", what);
    free(who);
    r->furthest = txid;
    r->anomaly = anomaly;
}

static size_t first_at(const struct operation *const *ops, size_t n,
                       uint64_t txid)
{
    size_t low = 0, high = n;

    while (low < high) {
        size_t middle = (low + high) / 2;

        if (ops[middle]->txid < txid) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

/* The read-only transactions that saw this position. */
static bool run_reads(struct replay *r, uint64_t txid)
{
    for (size_t i = first_at(r->reads, r->n_reads, txid);
         i < r->n_reads && r->reads[i]->txid == txid; i++) {
        if (!run(r, r->reads[i], false)) {
            note(r, txid, "wrong result", r->reads[i], r->why);
            return false;
        }
    }
    return true;
}

static bool run_write(struct replay *r, uint64_t txid,
                      const struct operation *op)
{
    if (!run(r, op, true)) {
        /* One without a txid was a guess at what is missing. */
        note(r, txid, op->has_txid ? "wrong result" : "missing transaction",
             op, r->why);
        return false;
    }
    return run_reads(r, txid);
}

/* ---- The chain ---------------------------------------------------------- */

static const struct operation *write_at(const struct replay *r, uint64_t txid)
{
    size_t i = first_at(r->writes, r->n_writes, txid);

    return i < r->n_writes && r->writes[i]->txid == txid ? r->writes[i] : NULL;
}

static void push_choice(struct replay *r, uint64_t txid)
{
    r->choices = mem_grow(r->choices, r->n_choices, &r->cap_choices,
                          sizeof *r->choices);
    r->choices[r->n_choices++] =
        (struct choice){.txid = txid, .chosen = SIZE_MAX};
    control(r, "SAVEPOINT", r->n_choices);
}

/* The next transaction that fits the choice on top. */
static bool choose(struct replay *r)
{
    struct choice *c = &r->choices[r->n_choices - 1];
    bool any = c->next > 0;

    control(r, "ROLLBACK TO", r->n_choices);
    if (c->chosen != SIZE_MAX) {
        r->used[c->chosen] = false;
        c->chosen = SIZE_MAX;
    }
    while (c->next < r->n_unknown && !r->exhausted) {
        size_t i = c->next++;

        if (r->used[i] || r->unknown[i]->start_ns > r->fill_by[c->txid]) {
            continue;
        }
        any = true;
        if (run_write(r, c->txid, r->unknown[i])) {
            r->used[i] = true;
            c->chosen = i;
            return true;
        }
        control(r, "ROLLBACK TO", r->n_choices); /* a read may not have fit */
    }
    if (!any) {
        char *what = format("no recorded transaction can be txid %" PRIu64,
                              c->txid);

        note(r, c->txid, "missing transaction", NULL, what);
        free(what);
    }
    return false;
}

/* To the last choice that can be made otherwise: the txid after it, or 0. */
static uint64_t go_back(struct replay *r)
{
    while (r->n_choices > 0 && !r->exhausted) {
        if (choose(r)) {
            return r->choices[r->n_choices - 1].txid + 1;
        }
        control(r, "RELEASE", r->n_choices);
        r->n_choices--;
    }
    return 0;
}

static bool run_chain(struct replay *r)
{
    uint64_t txid = 1;

    if (!run_reads(r, 0)) {
        return false;
    }
    while (txid != 0 && txid <= r->max_txid) {
        const struct operation *op = write_at(r, txid);

        if (op == NULL) {
            push_choice(r, txid);
            txid = go_back(r);
        } else {
            txid = run_write(r, txid, op) ? txid + 1 : go_back(r);
        }
    }
    return txid != 0;
}

/* ---- Real time ---------------------------------------------------------- */

static int by_end(const void *x, const void *y)
{
    const struct operation *p = *(const struct operation *const *)x;
    const struct operation *q = *(const struct operation *const *)y;

    return (p->end_ns > q->end_ns) - (p->end_ns < q->end_ns);
}

static bool read_only(const struct operation *op)
{
    return operation_flag(op, "read_only");
}

static bool has_position(const struct operation *op)
{
    return operation_is(op, "sql") && op->has_txid &&
           op->outcome != OUTCOME_FAILED &&
           !(op->outcome == OUTCOME_UNKNOWN && read_only(op));
}

static void report_order(struct replay *r, const char *anomaly,
                         const struct operation *earlier,
                         const struct operation *later)
{
    char *who = history_describe(r->h, earlier);

    verdict_op(r->v, r->h, later, anomaly,
               "this ended at txid %" PRIu64 ":\n  %s\nbefore this began, "
               "which is at txid %" PRIu64 ":",
               earlier->txid, who, later->txid);
    free(who);
}

/* The order of ends is walked beside that of beginnings; newest is the furthest
 * position that had ended before. */
static void check_time(struct replay *r, bool of_fresh)
{
    const struct operation **ends = mem_zero(r->h->n, sizeof *ends);
    const struct operation *newest = NULL;
    size_t n_ends = 0, e = 0;

    for (size_t i = 0; i < r->h->n; i++) {
        if (has_position(&r->h->ops[i]) && !(of_fresh && read_only(&r->h->ops[i]))) {
            ends[n_ends++] = &r->h->ops[i];
        }
    }
    if (n_ends > 0) {
        qsort(ends, n_ends, sizeof(*ends), by_end);
    }
    for (size_t i = 0; i < r->h->n; i++) {
        const struct operation *op = &r->h->ops[i];

        for (; e < n_ends && ends[e]->end_ns < op->start_ns; e++) {
            if (newest == NULL || ends[e]->txid > newest->txid) {
                newest = ends[e];
            }
        }
        if (newest == NULL || !has_position(op) || (of_fresh ? !op->fresh : op->local && read_only(op))) {
            continue;
        }
        if (op->txid < newest->txid ||
            (op->txid == newest->txid && !read_only(op))) {
            report_order(r, "real time", newest, op);
        }
    }
    free(ends);
}

static int by_process(const void *x, const void *y)
{
    const struct operation *p = *(const struct operation *const *)x;
    const struct operation *q = *(const struct operation *const *)y;

    if (p->process != q->process) {
        return p->process < q->process ? -1 : 1;
    }
    if (p->node != q->node) {
        return p->node < q->node ? -1 : 1;
    }
    return (p->number > q->number) - (p->number < q->number);
}

/* What the sweep does not ask of local reads. */
static void check_sessions(struct replay *r)
{
    const struct operation **ops = mem_zero(r->h->n, sizeof *ops);
    const struct operation *newest = NULL;
    size_t n = 0;

    for (size_t i = 0; i < r->h->n; i++) {
        if (has_position(&r->h->ops[i]) && r->h->ops[i].node != 0 &&
            r->h->ops[i].outcome == OUTCOME_OK) {
            ops[n++] = &r->h->ops[i];
        }
    }
    if (n > 0) {
        qsort(ops, n, sizeof(*ops), by_process);
    }
    for (size_t i = 0; i < n; i++) {
        if (newest == NULL || newest->process != ops[i]->process ||
            newest->node != ops[i]->node || ops[i]->txid > newest->txid) {
            newest = ops[i];
        } else if (ops[i]->local && ops[i]->txid < newest->txid) {
            report_order(r, "went back", newest, ops[i]);
        }
    }
    free(ops);
}

/* ---- Input -------------------------------------------------------------- */

static bool well_formed(const struct operation *op)
{
    const json_t *statements = json_object_get(op->fields, "statements");
    const json_t *s;
    size_t i;

    json_array_foreach(statements, i, s)
    {
        const json_t *rows = json_object_get(s, "rows");
        const json_t *params = json_object_get(s, "params");

        if (!json_is_string(json_object_get(s, "sql")) ||
            (rows != NULL && !json_is_array(rows)) ||
            (params != NULL && !json_is_array(params))) {
            return false;
        }
    }
    return json_is_array(statements);
}

static int sort_in(struct replay *r, const struct operation *op)
{
    bool reads = read_only(op);

    r->v->n_judged++;
    if (!well_formed(op)) {
        return verdict_malformed(r->v, r->h, op,
                                 "\"statements\" must be an array of objects "
                                 "with \"sql\"; params and rows are arrays");
    }
    if (op->outcome == OUTCOME_OK &&
        (!op->has_txid || (op->txid == 0 && !reads))) {
        return verdict_malformed(r->v, r->h, op,
                                 "a transaction with outcome ok needs a txid of 1 "
                                 "or more; if it changed nothing, it must be "
                                 "read_only, with the txid of its position");
    }
    if (has_position(op)) {
        r->max_txid = op->txid > r->max_txid ? op->txid : r->max_txid;
        if (reads) {
            r->reads[r->n_reads++] = op;
        } else {
            r->writes[r->n_writes++] = op;
        }
    } else if (op->outcome == OUTCOME_UNKNOWN && !reads) {
        r->unknown[r->n_unknown++] = op;
    }
    return FLO_OK;
}

static int by_txid(const void *x, const void *y)
{
    const struct operation *p = *(const struct operation *const *)x;
    const struct operation *q = *(const struct operation *const *)y;

    if (p->txid != q->txid) {
        return p->txid < q->txid ? -1 : 1;
    }
    return (p > q) - (p < q);
}

static bool find_duplicates(struct replay *r)
{
    bool found = false;

    for (size_t i = 1; i < r->n_writes; i++) {
        if (r->writes[i]->txid == r->writes[i - 1]->txid) {
            char *who = history_describe(r->h, r->writes[i - 1]);

            verdict_op(r->v, r->h, r->writes[i], "duplicate txid",
                       "two transactions got the same txid:\n  %s", who);
            free(who);
            found = true;
        }
    }
    return found;
}

/* Whoever is at a txid or behind it ended after the txid was there. */
static void bound_gaps(struct replay *r)
{
    r->fill_by = mem_zero(r->max_txid + 2, sizeof *r->fill_by);
    r->fill_by[r->max_txid + 1] = HISTORY_NEVER;
    for (uint64_t t = r->max_txid; t > 0; t--) {
        const struct operation *op = write_at(r, t);
        int64_t least = r->fill_by[t + 1];

        if (op != NULL && op->end_ns < least) {
            least = op->end_ns;
        }
        for (size_t i = first_at(r->reads, r->n_reads, t);
             i < r->n_reads && r->reads[i]->txid == t; i++) {
            least = r->reads[i]->end_ns < least ? r->reads[i]->end_ns : least;
        }
        r->fill_by[t] = least;
    }
}

static int load(struct replay *r)
{
    int rc = FLO_OK;

    r->writes = mem_zero(r->h->n, sizeof *r->writes);
    r->reads = mem_zero(r->h->n, sizeof *r->reads);
    r->unknown = mem_zero(r->h->n, sizeof *r->unknown);
    r->used = mem_zero(r->h->n, sizeof *r->used);
    for (size_t i = 0; i < r->h->n && rc == FLO_OK; i++) {
        rc = operation_is(&r->h->ops[i], "sql") ? sort_in(r, &r->h->ops[i])
                                                : FLO_OK;
    }
    if (r->n_writes > 0) {
        qsort(r->writes, r->n_writes, sizeof(*r->writes), by_txid);
    }
    if (r->n_reads > 0) {
        qsort(r->reads, r->n_reads, sizeof(*r->reads), by_txid);
    }
    return rc;
}

/* ---- The database ------------------------------------------------------- */

static int authorize(void *unused, int action, const char *a, const char *b,
                     const char *c, const char *d)
{
    (void)unused, (void)a, (void)b, (void)c, (void)d;
    return action == SQLITE_ATTACH || action == SQLITE_DETACH ||
                   action == SQLITE_TRANSACTION
               ? SQLITE_DENY
               : SQLITE_OK;
}

static int on_progress(void *data)
{
    struct replay *r = data;

    return ++r->progress > PROGRESS_MAX;
}

static void open_database(struct replay *r)
{
    int rc = sqlite3_open_v2(":memory:", &r->db,
                             SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE |
                                 SQLITE_OPEN_MEMORY,
                             NULL);

    assert(rc == SQLITE_OK);
    sqlite3_set_authorizer(r->db, authorize, NULL);
    sqlite3_progress_handler(r->db, PROGRESS_STEPS, on_progress, r);
}

static void judge(struct replay *r)
{
    check_time(r, false);
    check_time(r, true);
    check_sessions(r);
    if (find_duplicates(r)) {
        return; /* there is no chain to run */
    }
    if (r->max_txid > r->n_writes + r->n_unknown) {
        char *what = format("txid %" PRIu64 " is in the history, but only "
                              "%zu transactions that can have been committed",
                              r->max_txid, r->n_writes + r->n_unknown);

        verdict_add(r->v, "missing transaction", what);
        return;
    }
    bound_gaps(r);
    open_database(r);
    if (run_chain(r)) {
        return;
    }
    if (r->exhausted) {
        verdict_undecided(r->v, "the replay took too long; judge a shorter "
                                "history, or one with fewer unknown outcomes");
        return;
    }
    verdict_add(r->v, r->anomaly, r->finding);
    r->finding = NULL;
}

static void close_all(struct replay *r)
{
    sqlite3_close(r->db);
    free(r->writes);
    free(r->reads);
    free(r->unknown);
    free(r->used);
    free(r->fill_by);
    free(r->choices);
    free(r->why);
    free(r->finding);
}

int check_replay(const struct history *h, struct verdict *v)
{
    struct replay r = {.h = h, .v = v};
    int rc;

    verdict_init(v, "replay");
    rc = load(&r);
    if (rc == FLO_OK && r.n_writes + r.n_reads == 0) {
        verdict_undecided(v, "no transaction has a txid");
    } else if (rc == FLO_OK) {
        judge(&r);
    }
    close_all(&r);
    return rc;
}
