/* The rule by which callers and databases share what a node has for requests: connections, workers,
 * streams, memory, backups.
 *
 *   A request gets one more only while more are free than its caller and its database hold on average.
 *
 * So one caller on one database gets half, and the next one half of the rest. A caller with many databases
 * gets two thirds, as does a database with many callers. Room must be left in advance, because a transaction
 * cannot be taken away. (Choudhury and Hahne, "Dynamic queue length thresholds", 1998.)
 *
 * Nothing is stored here. The owner of a resource counts its holders whenever it has to decide. */
#ifndef FLOTILLA_SHARE_H
#define FLOTILLA_SHARE_H

#include "daemon/base/fair.h"

/* Who holds something, and for which database. All zeros: the node itself, or its local clients. */
struct claim
{
    struct source caller, database;
};

/* What is held of one resource, as one claim sees it. It begins with only `claim` set. */
struct share
{
    struct claim claim;
    uint64_t by_all, by_caller, by_database;
};

struct source source_of_name(const char *name);

/* For a request that another node has passed on without its caller. */
struct claim claim_of_database(const char *name);

bool claim_equal(const struct claim *a, const struct claim *b);

void share_count(struct share *s, const struct claim *holder, uint64_t amount);

/* Among requests that wait, the one for which this is lowest goes first. */
uint64_t share_held(const struct share *s);

/* May the claim have `amount` more, of `total` that there are? */
bool share_allows(const struct share *s, uint64_t amount, uint64_t total);

#endif
