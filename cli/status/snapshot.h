/* What the nodes of a cluster said at one moment, and what happened between two
 * such moments. Logic only, no I/O: cmd_watch.c asks, watch_text.c shows. */
#ifndef FLOTILLA_CLI_SNAPSHOT_H
#define FLOTILLA_CLI_SNAPSHOT_H

#include <jansson.h>
#include <stdint.h>

#include "cli/base/fetch.h"
#include "lib/wire/address.h"
#include "lib/directory/nodefile.h"


#define SNAPSHOT_BUCKETS_MAX 32

struct snapshot_node
{
    char http[ADDRESS_MAX + 16];
    unsigned id; /* 0: not known yet */
    bool reachable;
    char error[FETCH_ERROR_BYTES];
    json_t *status; /* owned; its last one, also while it cannot be reached */
};

struct snapshot
{
    int64_t wall_ms; /* UTC */
    uint64_t at_ms;  /* monotonic */
    unsigned n;
    struct snapshot_node node[MEMBERS_MAX];
};

/* Takes over the id and the last status of a node that could not be reached.
 * before may be NULL. */
void snapshot_inherit(struct snapshot *now, const struct snapshot *before);
void snapshot_close(struct snapshot *s);

/* The number of the leader, 0: none known; *term is the newest one. */
unsigned snapshot_leader(const struct snapshot *s, long long *term);

/* How many entries a node still has to apply. */
long long snapshot_lag(const struct snapshot *s, unsigned i);

/* The database in a node's status, or NULL. */
json_t *snapshot_database(const struct snapshot *s, unsigned i,
                          const char *name);
uint64_t snapshot_txid(json_t *database);

/* The highest txid that any node has. */
uint64_t snapshot_newest(const struct snapshot *s, const char *name);

/* An object whose keys are the names of all databases. */
json_t *snapshot_names(const struct snapshot *s);

/* Per second, between two moments; negative: not known (a node was not reached
 * at both, or was started in between). p50_ms, p99_ms: of the commits that
 * ended in between, interpolated within the daemon's buckets. */
struct rates
{
    double commits, bytes;
    double p50_ms, p99_ms;
};

struct rates rates_of_node(const struct snapshot *before,
                           const struct snapshot *now, unsigned i);

/* commits: of all clients; bytes: of transactions, once; latencies: of all. */
struct rates rates_of_all(const struct snapshot *before,
                          const struct snapshot *now);

/* Transactions per second of one database. */
double rate_of_database(const struct snapshot *before,
                        const struct snapshot *now, const char *name);

/* "programs" of the node that knows best; borrowed. NULL: no node that answers lists them. */
json_t *snapshot_programs(const struct snapshot *s);

/* What happened in between, as an array of sentences; the caller's. */
json_t *snapshot_events(const struct snapshot *before,
                        const struct snapshot *now);

#endif
