/* What SQLite keeps private in a prepared statement, which it calls a Vdbe: its program, its result, and its
 * read-only flag. sqlite_private.c says why each is needed.
 *
 * EXPLAIN lists the program too, but would compile every write twice, in sight of the application's authorizer.
 * Nor does it tell SQLite's lower() from an application's.
 *
 * The structs below are the beginnings of SQLite's, and are guesses until the scratch connection has proved them.
 * Meanwhile the kernel checks each pointer before it is followed, so that a wrong guess cannot crash. */
#include "ext/host/vdbe.h"

#include <assert.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define FUNCTION_IS_BUILTIN 0x00800000
#define PROGRAMS_MAX 64 /* a statement, its triggers and its foreign keys' actions */
#define OWN_MAX 8
#define OP_BYTES_MAX 64

struct program { const char *ops; int n_ops; };                            /* SubProgram; also within a Vdbe */
struct function { int16_t n_args; uint32_t flags; };                       /* FuncDef */
struct call { void *result; const struct function *function; };            /* sqlite3_context */
struct collation { char *name; uint8_t encoding; void *arg, *compare; };   /* CollSeq */
struct key { uint32_t refs; uint16_t encoding, n_key, n_all; void *db, *order, *collations[]; }; /* KeyInfo */
struct table { void *db, *module; const sqlite3_vtab *vtab; };             /* VTable */

enum operand { OTHER, CALL, FUNCTION, COLLATION, KEY, TABLE, TRIGGER, OPERANDS };

static size_t program_at, op_bytes, result_at, message_at, readonly_bit;
static uint8_t operand_of[UINT8_MAX + 1], transaction_opcode;
static char opcode_names[UINT8_MAX + 1][VDBE_NAME_BYTES];
static const void *own[OWN_MAX]; /* SQLite's collations, and the modules of json_each and json_tree */
static size_t n_own;
static bool collects_own;
static int checker = -1; /* a pipe, during the proof */
static atomic_bool is_proved, can_mark;

/* ---- The program ----------------------------------------------------------------------- */

static bool is_readable(const void *p, size_t n)
{
    return checker < 0 || write(checker, p, n) == (ssize_t)n;
}

static bool is_own_code(const void *code)
{
    size_t i = 0;

    while (i < n_own && own[i] != code) {
        i++;
    }
    if (i == n_own && collects_own && n_own < OWN_MAX) {
        own[n_own++] = code;
    }
    return i < n_own;
}

static bool is_own_function(const struct function *f)
{
    return is_readable(f, sizeof *f) && (f->flags & FUNCTION_IS_BUILTIN) != 0;
}

static bool is_own_collation(const struct collation *c)
{
    return c == NULL || (is_readable(c, sizeof *c) && is_own_code(c->compare));
}

static bool is_own_key(const struct key *k)
{
    bool is_own = is_readable(k, sizeof *k) && is_readable(k, sizeof *k + k->n_all * sizeof(void *));

    for (unsigned i = 0; is_own && i < k->n_all; i++) {
        is_own = is_own_collation(k->collations[i]);
    }
    return is_own;
}

/* A full-text table counts as the application's: it may call its tokenizer, and runs statements of its own. */
static bool is_own_operand(const struct vdbe_op *op)
{
    const struct call *call = op->operand;
    const struct table *table = op->operand;

    switch (operand_of[op->operand_type]) {
    case CALL:
        return is_readable(call, sizeof *call) && is_own_function(call->function);
    case FUNCTION:
        return is_own_function(op->operand);
    case COLLATION:
        return is_own_collation(op->operand);
    case KEY:
        return is_own_key(op->operand);
    case TABLE: /* a dropped one has no vtab */
        return is_readable(table, sizeof *table) && table->vtab != NULL &&
               is_readable(table->vtab, sizeof *table->vtab) && is_own_code(table->vtab->pModule);
    default:
        return true;
    }
}

static const struct program *program_of(sqlite3_stmt *s)
{
    return (const void *)((const char *)s + program_at);
}

static const struct vdbe_op *op_of(const struct program *p, int address)
{
    return (const void *)(p->ops + (size_t)address * op_bytes);
}

static bool is_whole(const struct program *p)
{
    return is_readable(p, sizeof *p) && is_readable(p->ops, (size_t)p->n_ops * op_bytes);
}

/* Triggers can call each other, so each is listed once. */
static bool is_all_own(sqlite3_stmt *s)
{
    const struct program *programs[PROGRAMS_MAX];
    size_t n = 1;

    programs[0] = program_of(s);
    for (size_t i = 0; i < n; i++) {
        for (int address = 0; address < programs[i]->n_ops; address++) {
            const struct vdbe_op *op = op_of(programs[i], address);
            size_t k = 0;

            if (operand_of[op->operand_type] == TRIGGER) {
                while (k < n && programs[k] != op->operand) {
                    k++;
                }
            }
            if (!is_own_operand(op) || (k == n && (n == PROGRAMS_MAX || !is_whole(op->operand)))) {
                return false;
            }
            if (k == n) {
                programs[n++] = op->operand;
            }
        }
    }
    return true;
}

bool vdbe_calls_application(sqlite3_stmt *s)
{
    return !is_proved || !is_all_own(s);
}

const struct vdbe_op *vdbe_op(sqlite3_stmt *s, int address)
{
    assert(is_proved && address < program_of(s)->n_ops);
    return op_of(program_of(s), address);
}

void vdbe_sort_opcodes(const char *const names[], unsigned n_kinds, uint8_t kind_of[UINT8_MAX + 1])
{
    for (unsigned opcode = 0; opcode <= UINT8_MAX; opcode++) {
        char word[VDBE_NAME_BYTES + 2];

        snprintf(word, sizeof word, " %.*s ", VDBE_NAME_BYTES - 1, opcode_names[opcode]);
        for (unsigned kind = 1; kind < n_kinds; kind++) {
            kind_of[opcode] = strstr(names[kind], word) != NULL ? (uint8_t)kind : kind_of[opcode];
        }
    }
}

/* P1 is the database, of which 1 is the temporary one. P2 is not 0 for a write. */
bool vdbe_locks_all(sqlite3_stmt *s)
{
    bool locks = false;

    for (int address = 0; is_proved && address < program_of(s)->n_ops; address++) {
        const struct vdbe_op *op = op_of(program_of(s), address);

        if (op->opcode == transaction_opcode && op->p1 != 1) {
            if (op->p2 == 0) {
                return false;
            }
            locks = true;
        }
    }
    return locks;
}

/* ---- The result, and the flag ---------------------------------------------------------- */

int vdbe_result(sqlite3_stmt *s)
{
    return is_proved ? *(const int *)(const void *)((const char *)s + result_at) : SQLITE_OK;
}

/* Only SQLite can free its message, so the new one has to fit in its place, or be empty. */
void vdbe_set_result(sqlite3_stmt *s, int code)
{
    char *message = *(char **)(void *)((char *)s + message_at);

    memcpy((char *)s + result_at, &code, sizeof code);
    if (message != NULL) {
        size_t room = strlen(message);

        snprintf(message, room + 1, "%s", strlen(sqlite3_errstr(code)) <= room ? sqlite3_errstr(code) : "");
    }
}

/* SQLite frees it, and writes its own only if there is none. */
void vdbe_set_message(sqlite3_stmt *s, int code, const char *text)
{
    char **message = (char **)(void *)((char *)s + message_at);

    if (is_proved && *message == NULL) {
        *message = sqlite3_mprintf("%s: %s", sqlite3_errstr(code), text);
    }
}

static void flip(sqlite3_stmt *s, size_t bit)
{
    ((uint8_t *)s)[bit / 8] ^= (uint8_t)(1u << bit % 8);
}

bool vdbe_mark_readonly(sqlite3_stmt *s)
{
    if (can_mark && !sqlite3_stmt_readonly(s)) {
        flip(s, readonly_bit);
    }
    return sqlite3_stmt_readonly(s);
}

/* ---- The proof ------------------------------------------------------------------------- */

static void marked_function(sqlite3_context *context, int n, sqlite3_value **values)
{
    (void)context;
    (void)n;
    (void)values;
}

static void marked_final(sqlite3_context *context)
{
    (void)context;
}

static int marked_collation(void *arg, int n, const void *one, int m, const void *other)
{
    (void)arg;
    (void)one;
    (void)other;
    return n - m;
}

static void marked_rollback(void *s)
{
    vdbe_set_result(s, SQLITE_BUSY_SNAPSHOT);
}

static sqlite3_stmt *prepare(sqlite3 *db, const char *sql)
{
    sqlite3_stmt *s = NULL;

    (void)sqlite3_prepare_v2(db, sql, -1, &s, NULL); /* NULL proves nothing */
    return s;
}

/* The first op with this name, if EXPLAIN's rows up to it are what we read in the program. */
static const struct vdbe_op *listed_op(sqlite3_stmt *s, const char *name)
{
    enum { OPCODE = 1, P1, P2 };
    const struct program *p = program_of(s);

    sqlite3_reset(s);
    for (int i = 0; i < p->n_ops && sqlite3_step(s) == SQLITE_ROW; i++) {
        if (op_of(p, i)->p1 != sqlite3_column_int(s, P1) || op_of(p, i)->p2 != sqlite3_column_int(s, P2)) {
            break;
        }
        if (sqlite3_stricmp((const char *)sqlite3_column_text(s, OPCODE), name) == 0) {
            return op_of(p, i);
        }
    }
    return NULL;
}

/* The ops are followed by their number. Some builds add fields to each op. */
static bool find_program(sqlite3_stmt *s)
{
    size_t size = (size_t)sqlite3_msize(s);
    int n_ops = 0;

    while (s != NULL && sqlite3_step(s) == SQLITE_ROW) {
        n_ops++;
    }
    for (program_at = 0; program_at + sizeof(struct program) <= size; program_at += sizeof(void *)) {
        for (op_bytes = sizeof(struct vdbe_op); op_bytes <= OP_BYTES_MAX; op_bytes += sizeof(int)) {
            if (program_of(s)->n_ops == n_ops && is_whole(program_of(s)) && listed_op(s, "Halt") != NULL) {
                return true;
            }
        }
    }
    return false;
}

/* EXPLAIN names whatever opcode is put into its program. Those below one that exists are all in its table, and the
 * op "Explain" is among the last. */
static void learn_names(sqlite3 *db)
{
    sqlite3_stmt *s = prepare(db, "EXPLAIN SELECT 1"), *plan = prepare(db, "EXPLAIN QUERY PLAN SELECT v FROM t");
    uint8_t last = 0;

    for (int i = 0; plan != NULL && i < program_of(plan)->n_ops; i++) {
        last = op_of(program_of(plan), i)->opcode > last ? op_of(program_of(plan), i)->opcode : last;
    }
    for (unsigned opcode = 0; s != NULL && opcode <= last; opcode++) {
        *(uint8_t *)program_of(s)->ops = (uint8_t)opcode;
        if (sqlite3_step(s) == SQLITE_ROW && sqlite3_column_text(s, 1) != NULL) {
            snprintf(opcode_names[opcode], VDBE_NAME_BYTES, "%s", sqlite3_column_text(s, 1));
        }
        sqlite3_reset(s);
    }
    sqlite3_finalize(s);
    sqlite3_finalize(plan);
}

/* Each sample calls the application through one kind of operand, whose number it teaches. */
static bool prove_programs(sqlite3 *db)
{
    static const char *const samples[OPERANDS][2] = {
        [OTHER] = {"Halt", "EXPLAIN SELECT abs(v), max(v), v < '' COLLATE rtrim, v < '' COLLATE nocase FROM t"},
        [CALL] = {"Function", "EXPLAIN SELECT f()"},
        [FUNCTION] = {"AggFinal", "EXPLAIN SELECT a()"},
        [COLLATION] = {"Lt", "EXPLAIN SELECT ?1 < ?2 COLLATE c"},
        [KEY] = {"SorterOpen", "EXPLAIN SELECT v FROM t ORDER BY -v, v COLLATE c"},
        [TABLE] = {"VOpen", "EXPLAIN SELECT 1 FROM pragma_page_size"},
        [TRIGGER] = {"Program", "EXPLAIN DELETE FROM t"}};
    sqlite3_stmt *s[OPERANDS], *json = prepare(db, "SELECT 1 FROM json_each(0), json_tree(0)");
    const struct vdbe_op *transaction;
    bool holds = true;

    for (int i = OTHER; i < OPERANDS; i++) {
        const struct vdbe_op *op;

        s[i] = prepare(db, samples[i][1]);
        holds = holds && s[i] != NULL && (i != OTHER || find_program(s[i])) && is_whole(program_of(s[i]));
        op = holds ? listed_op(s[i], samples[i][0]) : NULL;
        holds = op != NULL && operand_of[op->operand_type] == OTHER;
        if (holds) {
            operand_of[op->operand_type] = (uint8_t)i;
        }
    }
    transaction = holds ? listed_op(s[OTHER], "Transaction") : NULL;
    holds = transaction != NULL;
    transaction_opcode = holds ? transaction->opcode : 0;
    collects_own = true;
    holds = holds && is_all_own(s[OTHER]) && (json == NULL || is_all_own(json));
    collects_own = false;
    for (int i = OTHER; i < OPERANDS; i++) {
        holds = holds && is_all_own(s[i]) == (i == OTHER);
        sqlite3_finalize(s[i]);
    }
    sqlite3_finalize(json);
    return holds;
}

/* The statement fails twice: to show where its result and message are, and with both replaced. A deferred
 * foreign key is the one error that does not reach the application's log. */
static bool prove_result(sqlite3 *db, sqlite3_stmt *s)
{
    static const char text[] = "FOREIGN";
    const int code = SQLITE_CONSTRAINT_FOREIGNKEY;
    size_t size = (size_t)sqlite3_msize(s);
    void **was = sqlite3_malloc64(size), **now = (void **)s;
    const char *found;
    bool holds;

    if (was == NULL) {
        return false;
    }
    memcpy(was, now, size);
    (void)sqlite3_step(s);
    found = memmem(s, size, &code, sizeof code);
    result_at = found != NULL ? (size_t)(found - (const char *)s) : 0;
    for (size_t i = 0; i < size / sizeof *now && message_at == 0; i++) {
        if (was[i] == NULL && now[i] != NULL && is_readable(now[i], sizeof text) &&
            memcmp(now[i], text, sizeof text - 1) == 0) {
            message_at = i * sizeof *now;
        }
    }
    sqlite3_free(was);
    sqlite3_reset(s);
    sqlite3_rollback_hook(db, marked_rollback, s);
    holds = result_at != 0 && message_at != 0 && (sqlite3_step(s) & 0xff) == SQLITE_BUSY &&
            strcmp(sqlite3_errmsg(db), sqlite3_errstr(SQLITE_BUSY)) == 0;
    sqlite3_rollback_hook(db, NULL, NULL);
    return holds;
}

/* The bit that sqlite3_stmt_readonly() follows. */
static bool find_readonly(sqlite3_stmt *s)
{
    size_t n_bits = 8 * (size_t)sqlite3_msize(s);
    bool is_found = false;

    for (size_t bit = 0; bit < n_bits && !is_found; bit++) {
        flip(s, bit);
        is_found = sqlite3_stmt_readonly(s);
        flip(s, bit);
        readonly_bit = bit;
    }
    return is_found;
}

bool vdbe_learn(sqlite3 *db, bool is_debug_build)
{
    static const char schema[] = "PRAGMA foreign_keys = on; CREATE TRIGGER g DELETE ON t BEGIN SELECT f(); END";
    const int flags = SQLITE_UTF8 | SQLITE_INNOCUOUS;
    sqlite3_stmt *s = NULL;
    bool holds = false;
    int ends[2];

    if (sqlite3_create_function_v2(db, "f", 0, flags, NULL, marked_function, NULL, NULL, NULL) == SQLITE_OK &&
        sqlite3_create_function_v2(db, "a", 0, flags, NULL, NULL, marked_function, marked_final, NULL) == SQLITE_OK &&
        sqlite3_create_collation(db, "c", SQLITE_UTF8, NULL, marked_collation) == SQLITE_OK &&
        sqlite3_exec(db, schema, NULL, NULL, NULL) == SQLITE_OK) {
        s = prepare(db, "INSERT INTO t(parent) VALUES (0)");
    }
    if (s != NULL && pipe2(ends, O_CLOEXEC | O_NONBLOCK) == 0) {
        checker = ends[1];
        can_mark = !is_debug_build && find_readonly(s); /* such a build asserts that the flag is true */
        holds = prove_result(db, s) && prove_programs(db);
        checker = -1;
        close(ends[0]);
        close(ends[1]);
    }
    sqlite3_finalize(s);
    if (holds) {
        learn_names(db);
    }
    is_proved = holds;
    return holds && can_mark;
}
