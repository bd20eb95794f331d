/* Waiting until a replica has every transaction that was acknowledged before some moment.
 * A client hears of its commit as soon as a majority has logged it, which may be long before
 * another node's file has it. */
#ifndef FLOTILLA_CATCH_UP_H
#define FLOTILLA_CATCH_UP_H

#include <stdint.h>

struct db;

#define CATCH_UP_CONFIRM_MS 3000 /* for a majority to say what is committed: an election fits */
#define CATCH_UP_MS 20000        /* in all; less than an HTTP client waits for a byte */

enum catch_up_result { CATCH_UP_WAITS, CATCH_UP_DONE, CATCH_UP_GAVE_UP };

/* Begins as {.since = uv_now()}, and owns nothing. */
struct catch_up
{
    uint64_t since;
    bool has_index, has_txid;
    uint64_t index; /* raft's log was committed up to here */
    uint64_t txid;  /* the database's position once this node had read the log so far */
};

/* To be called at each tick while it says CATCH_UP_WAITS. */
enum catch_up_result catch_up_look(struct catch_up *c, const struct db *db);

#endif
