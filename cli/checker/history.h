/* A recorded history: what the clients of a test asked for and what they were
 * told, and when. The checkers (check.h) judge it afterwards.
 *
 * A history file has one JSON object per line, written by one client process
 * or by many; several files are merged. Lines are in any order.
 *
 *   {"process": 3, "op": 17, "kind": "register", "node": 1,
 *    "start_ns": 120000, "end_ns": 180000, "outcome": "ok", …}
 *
 *   process    a client that does one thing after the other
 *   op         the number of the operation: ascending in a process
 *   kind       which checker judges it; the other fields depend on it
 *   start_ns   CLOCK_MONOTONIC of the one machine on which all clients run,
 *   end_ns     before the request and after the answer
 *   outcome    "ok": it took effect, and what it read is recorded
 *              "failed": it certainly took no effect
 *              "unknown": it may have taken effect, or may still; it has no
 *              end, and its end_ns may be left out
 *   node       optional: the node that was asked
 *   txid       optional, a string: the committed transaction's, or the
 *              position that a read-only one saw
 *   local      optional: true for a read of the node's own replica, which may
 *              be behind. It is exempt from real time (what ended before it
 *              began is seen by it), but not from the order in which one
 *              process uses one node, and what it sees must have existed
 *   fresh      optional: like local, but it sees the writes that ended before it began
 *
 * The fields of each kind stand at the head of its checker:
 *
 *   sql          replay.c         list-append  list_append.c
 *   register     register.c       bank         bank.c
 *   set          set.c            counter      counter.c
 *
 * All of one history is about one database. Limits: a line has at most 1 MiB,
 * the number of operations is bounded by the caller. A line that is cut off,
 * malformed or contradicts another is an error that names file and line, never
 * skipped: a history with a hole in it may look wrong or right by mistake. */
#ifndef FLOTILLA_HISTORY_H
#define FLOTILLA_HISTORY_H

#include <jansson.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#define HISTORY_LINE_MAX (1u << 20)
#define HISTORY_OPS_MAX 1000000u /* what `flotilla verify` takes */
#define HISTORY_NEVER INT64_MAX

enum outcome { OUTCOME_OK, OUTCOME_FAILED, OUTCOME_UNKNOWN };

struct operation
{
    uint64_t process;
    uint64_t number;  /* "op" */
    const char *kind; /* inside fields */
    int64_t start_ns;
    int64_t end_ns; /* HISTORY_NEVER if the outcome is unknown */
    enum outcome outcome;
    unsigned node; /* 0: not told */
    bool local, fresh; /* a fresh read is also local */
    bool has_txid;
    uint64_t txid;
    json_t *fields; /* the whole line; owned by the history */
    unsigned file;
    unsigned line;
};

struct history
{
    struct operation *ops; /* by start_ns after history_finish() */
    size_t n, cap, max;
    char **files; /* their names */
    size_t n_files, cap_files;
    char error[512]; /* of the last call that failed */
};

/* An empty history for at most max operations. */
void history_open(struct history *h, size_t max);
void history_close(struct history *h);

/* Add the operations of a file. The name is copied. FLO_IO, FLO_INVALID,
 * FLO_TOOBIG; h->error then says where and what. */
int history_read(struct history *h, FILE *f, const char *name);
int history_read_file(struct history *h, const char *path);

/* Once, after all files: sort, and check that no process did two things at
 * once. FLO_INVALID. */
int history_finish(struct history *h);

/* One line on an operation, for people; times count from the first operation.
 * The caller frees it. */
char *history_describe(const struct history *h, const struct operation *op);

#endif
