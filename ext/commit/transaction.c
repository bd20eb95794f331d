/* The moves of a write transaction; see transaction.h. */
#include "ext/commit/transaction.h"

#include <assert.h>

#include "lib/base/error.h"

#define TO(state) (1u << TXN_##state)

/* The legal moves. A commit header may come twice: a program under `flotilla run` can repeat a
 * write, and a VFS above ours can make SQLite repeat the frame. */
static const struct
{
    unsigned alone, shared;
} moves[] = {
    [TXN_BEGUN] = {TO(WRITING), TO(WRITING) | TO(PENDING)},
    [TXN_WRITING] = {TO(HELD), TO(HELD) | TO(PENDING)},
    [TXN_HELD] = {TO(WRITING) | TO(HELD) | TO(STAGED) | TO(DECIDING), TO(WRITING) | TO(HELD) | TO(SEALED)},
    [TXN_STAGED] = {TO(DECIDING) | TO(FAILED), 0},
    [TXN_SEALED] = {0, TO(WRITING) | TO(HELD) | TO(PENDING)},
    [TXN_PENDING] = {0, TO(DECIDING)},
    [TXN_DECIDING] = {TO(COMMITTED) | TO(FAILED), TO(COMMITTED) | TO(FAILED)},
    [TXN_COMMITTED] = {0, 0},
    [TXN_FAILED] = {0, 0},
};

void transaction_begin(struct transaction *t)
{
    assert(t->state != TXN_STAGED && t->state != TXN_SEALED && t->state != TXN_PENDING && t->state != TXN_DECIDING);
    *t = (struct transaction){.state = TXN_BEGUN};
}

void transaction_enter(struct transaction *t, enum transaction_state next)
{
    assert((transaction_shares(t) ? moves[t->state].shared : moves[t->state].alone) >> next & 1);
    assert(next != TXN_COMMITTED ||
           (t->commit.state == COMMIT_DECIDED && t->commit.outcome == FLO_OK));
    t->state = next;
}

void transaction_drop_header(struct transaction *t)
{
    if (t->state == TXN_HELD) {
        transaction_enter(t, TXN_WRITING);
    }
}
