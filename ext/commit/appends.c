/* Does an INSERT only add to a b-tree, so that no row of it can change the statement's answer?
 *
 * Its program tells (vdbe.h). A b-tree is reached through cursors, and each instruction names its cursor in P1.
 * Adding a row may give a new rowid, which depends on the other rows. So no constraint may look at that.
 *
 * Instructions are known by name. One that is not listed here may do anything, so a newer SQLite only makes an
 * INSERT wait more often. */
#include "ext/host/vdbe.h"

#include <pthread.h>
#include <stdint.h>

#include "lib/base/sql_token.h"

enum kind { UNKNOWN, OPENS_TO_WRITE, OPENS_TO_READ, MAKES_ROWID, INSERTS, SKIPS_ORPHANS, CALLS_TRIGGER, LOOKS_UP,
            COMPUTES, IS_HARMLESS, KINDS };

static const char *const names[KINDS] = {
    [OPENS_TO_WRITE] = " OpenWrite ",
    [OPENS_TO_READ] = " OpenRead ReopenIdx ",
    [MAKES_ROWID] = " NewRowid ",
    [INSERTS] = " Insert ",
    [SKIPS_ORPHANS] = " FkIfZero ",
    [CALLS_TRIGGER] = " Program ",
    [LOOKS_UP] = " NoConflict NotExists NotFound Found ",
    [COMPUTES] = (" Copy SCopy Add Subtract Multiply Divide Concat Cast Eq Ne Lt Le Gt Ge If IfNot IsNull NotNull "
                  "MustBeInt RealAffinity Function PureFunc InitCoroutine EndCoroutine Yield Once "),
    [IS_HARMLESS] = (" Init Goto Noop Explain Halt HaltIfNull Close IdxInsert IntCopy MemMax MakeRecord Affinity "
                     "TypeCheck Variable Integer Int64 Real String String8 Blob Null SoftNull FkCounter FkCheck "
                     "ResultRow CollSeq "),
};

static uint8_t kind_of[UINT8_MAX + 1];

static void sort_opcodes(void)
{
    vdbe_sort_opcodes(names, KINDS, kind_of);
}

bool appends_possible(sqlite3_stmt *s)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    pthread_once(&once, sort_opcodes);
    return sqlite3_sql(s) != NULL && sql_is(sql_first_word(sqlite3_sql(s)), "INSERT") && !vdbe_calls_application(s);
}

/* Between the instruction that makes the rowid and the one that inserts the row. The search for rows that were
 * waiting for this parent is left out: it only lets a COMMIT succeed. */
static bool checks_rowid(sqlite3_stmt *s, int address, int end)
{
    const struct vdbe_op *made = vdbe_op(s, address);

    while (++address < end) {
        const struct vdbe_op *op = vdbe_op(s, address);
        enum kind kind = kind_of[op->opcode];

        if (kind == INSERTS && op->p1 == made->p1) {
            return false;
        }
        if (kind == SKIPS_ORPHANS && op->p2 > address) {
            address = op->p2 - 1;
        } else if ((kind == COMPUTES || kind == UNKNOWN) &&
                   (op->p1 == made->p2 || op->p2 == made->p2 || op->p3 == made->p2)) {
            return true;
        }
    }
    return true;
}

/* The first instruction jumps to a prologue at the end. That reads only sqlite_sequence, for the new rowid. */
bool appends_only(sqlite3_stmt *s, uint32_t root)
{
    int end = vdbe_op(s, 0)->p2, cursor = -1;
    unsigned n_opened = 0;

    for (int address = 1; address < end; address++) {
        const struct vdbe_op *op = vdbe_op(s, address);
        enum kind kind = kind_of[op->opcode];
        bool opens = kind == OPENS_TO_WRITE || kind == OPENS_TO_READ;

        if (opens && (uint32_t)op->p2 == root && op->p3 == 0) {
            n_opened += kind == OPENS_TO_WRITE ? 1 : 2;
            cursor = op->p1;
        } else if (opens && op->p1 == cursor) {
            cursor = -1;
        } else if (kind == CALLS_TRIGGER ||
                   (cursor >= 0 && op->p1 == cursor &&
                    (kind == LOOKS_UP || kind == UNKNOWN || (kind == MAKES_ROWID && checks_rowid(s, address, end))))) {
            return false;
        }
    }
    return n_opened == 1;
}
