/* The client that has a database's write lock, as those who wait for it are told. */
#ifndef FLOTILLA_HOLDER_H
#define FLOTILLA_HOLDER_H

#include <stdint.h>

#include "lib/wire/wire.h"

#define HOLDER_NAME_BYTES 33
#define HOLDER_LONG_MS 1000

struct holder
{
    uint32_t node; /* 0: nobody is known */
    uint32_t pid;  /* 0: only its node is known */
    uint32_t uid;
    uint64_t ms;   /* for which it has had the lock */
    bool is_guess; /* it is reserved for a transaction that may never write */
    char program[HOLDER_NAME_BYTES], user[HOLDER_NAME_BYTES]; /* "": not known */
};

/* The last line that holder_log wrote. Begins as zeros. */
struct holder_line
{
    uint32_t node, pid;
    uint64_t at;
};

/* Copy a name that a client has chosen. All but letters, digits and "._+-" become '_'. */
void holder_set_name(char out[HOLDER_NAME_BYTES], const char *name);

/* Fill in the name of h->uid, if this machine's own list of users has it. */
void holder_find_user(struct holder *h);

struct wire_msg holder_message(const struct holder *h, const char *db);
struct holder holder_of_message(const struct wire_msg *m);

/* WIRE_LOCK_IS_HELD, and all that is known. */
const char *holder_describe(const struct holder *h, wire_str text);

/* A write was refused because of h. Logs one line per transaction, and for short ones at most one a second.
 * False: nothing was logged. */
bool holder_log(const struct holder *h, const char *db, struct holder_line *last, uint64_t now);

#endif
