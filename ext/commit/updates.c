/* Is an UPDATE blind, like `SET n = n + ? WHERE id = ?`? Then it tells only whether there is a row with that rowid.
 *
 * Its program finds the row before it reads a column. From then on it neither jumps nor checks what it has read. The
 * one exception is NOT NULL, on a value that is null only if a parameter is, or if opposite infinities are added.
 *
 * As in appends.c, an instruction that is not listed here may do anything. */
#include "ext/host/vdbe.h"

#include <pthread.h>

#include "lib/base/sql_token.h"

#define REGISTERS_MAX 256

enum kind { UNKNOWN, OPENS, FINDS, READS, ADDS, REFUSES_NULL, MAKES_ROW, IS_HARMLESS, KINDS };

static const char *const names[KINDS] = {
    [OPENS] = " OpenWrite ",
    [FINDS] = " SeekRowid IsNull ",
    [READS] = " Column ",
    [ADDS] = " Add Subtract ",
    [REFUSES_NULL] = " HaltIfNull ",
    [MAKES_ROW] = " MakeRecord ",
    [IS_HARMLESS] = (" Noop Explain Halt Rowid Variable Integer Int64 Real String String8 Blob Null Affinity "
                     "RealAffinity Delete Insert "),
};

static uint8_t kind_of[UINT8_MAX + 1];

static void sort_opcodes(void)
{
    vdbe_sort_opcodes(names, KINDS, kind_of);
}

/* The new row lies in registers, column after column. SQLite checks those that the statement sets. */
static bool is_not_null(sqlite3_stmt *s, int column, int end)
{
    int row = -1;

    for (int address = end - 1; address > 0; address--) {
        const struct vdbe_op *op = vdbe_op(s, address);

        row = kind_of[op->opcode] == MAKES_ROW ? op->p1 : row;
        if (kind_of[op->opcode] == REFUSES_NULL && row >= 0 && op->p3 == row + column) {
            return true;
        }
    }
    return false;
}

/* The first instruction jumps to a prologue at the end, which only computes constants. */
bool updates_blindly(sqlite3_stmt *s, uint32_t root)
{
    int end = vdbe_op(s, 0)->p2;
    bool may_be_null[REGISTERS_MAX] = {}; /* depending on the row */
    bool has_read = false;
    unsigned n_opened = 0;

    for (int address = 1; address < end; address++) {
        const struct vdbe_op *op = vdbe_op(s, address);
        enum kind kind = kind_of[op->opcode];
        bool fits = (unsigned)op->p3 < REGISTERS_MAX;

        if (kind == OPENS && (uint32_t)op->p2 == root && op->p3 == 0) {
            n_opened++;
        } else if (kind == READS && fits) {
            has_read = true;
            may_be_null[op->p3] = !is_not_null(s, op->p2, end);
        } else if (kind == ADDS && fits && (unsigned)(op->p1 | op->p2) < REGISTERS_MAX) {
            may_be_null[op->p3] = may_be_null[op->p1] || may_be_null[op->p2];
        } else if (kind != IS_HARMLESS && kind != MAKES_ROW && !(kind == FINDS && !has_read) &&
                   !(kind == REFUSES_NULL && fits && !may_be_null[op->p3])) {
            return false;
        }
    }
    return n_opened == 1;
}

bool updates_possible(sqlite3_stmt *s)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    pthread_once(&once, sort_opcodes);
    return sqlite3_sql(s) != NULL && sql_is(sql_first_word(sqlite3_sql(s)), "UPDATE") && !vdbe_calls_application(s);
}
