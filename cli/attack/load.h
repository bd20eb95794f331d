/* The bombarder: load on a cluster, faults meanwhile, and a verdict.
 *
 *   cmd_load.c, cmd_chaos.c   the commands: they only make a plan
 *   load_args.c               their options
 *   load.c                    a run: set up, clients, faults, end, verdict
 *   load_plan.c               what operation N of a client is: from the seed
 *   load_client.c             a client: a process that does its operations
 *   load_sql.c                … with SQLite and the extension
 *   load_http.c               … or with --http, through the key-value API
 *   load_verdict.c            last reads, the history, the checkers
 *   load_report.c             what is printed
 *   fault.c, fault_node.c     the faults (fault.h)
 *
 * What is written: a database of the bombarder's own (--db, "load") with
 *
 *   load_run(run, command, seed, adds)    a row per run; adds: a counter
 *   load_item(run, key, value, body)      key: see load_plan.c. body is made
 *                                         from the value, so that a row that
 *                                         is not whole is noticed
 *   load_ballast(id, body)                makes a transaction large. Only for
 *                                         the fault "loss", which reuses the rows
 *
 * Each run has a number, so its history begins with nothing; what earlier runs
 * wrote stays. Every value is written at most once in a run, so a value that is
 * read tells which operation wrote it.
 *
 * What is counted: an operation is one transaction that the client wants done,
 * once. Certain refusals (busy, disk full, daemon down) are tried again until
 * the busy timeout has passed since its beginning, as an application would, and
 * only then is it failed. A commit whose outcome is unknown is asked about with
 * flotilla_committed(); it is unknown only if the cluster cannot tell. */
#ifndef FLOTILLA_CLI_LOAD_H
#define FLOTILLA_CLI_LOAD_H

#include "cli/attack/fault.h"
#include "cli/base/layout.h"
#include "cli/base/targets.h"
#include "cli/verify/verdicts.h"

#define LOAD_CLIENTS_MAX 128u
#define LOAD_OPS_MAX 400000u /* of one run: all are kept, and judged */
#define LOAD_BODY 100u
#define LOAD_NO_ANSWER (-1)
#define LOAD_NAME_MAX 64u /* of a database, with its NUL */

enum load_verb {
    LOAD_CREATE, /* a new row of the client's own */
    LOAD_READ,
    LOAD_UPDATE, /* or make it, if it is not there */
    LOAD_DELETE,
    LOAD_COUNT,  /* add one to the run's counter */
    LOAD_VERBS
};
extern const char *const load_verbs[LOAD_VERBS];

enum load_where {
    WHERE_LEADER, /* all clients on the node that leads at the beginning */
    WHERE_HOME,   /* each on one node */
    WHERE_ANY     /* each operation on a random node; but a fifth of the clients
                   * keep to one node, so that while a node is down somebody
                   * still writes on the others */
};

/* What a command asks for. Strings are the caller's. */
struct load_plan
{
    const char *command; /* for people */
    const char *db, *history;
    bool json;
    uint64_t seed;
    unsigned clients;
    uint64_t count;   /* operations; at least so many when there are faults */
    unsigned seconds; /* 0: until count */
    unsigned rate;    /* operations per second of all clients; 0: no limit */
    unsigned busy_ms;
    unsigned settle_ms; /* for the nodes to agree in the end */
    unsigned burst, pause_ms; /* operations in a burst; 0: no bursts */
    enum load_where where;
    bool http;   /* not SQL, but the nodes' key-value API */
    bool shared; /* updates, deletes and reads: of keys that all clients use */
    unsigned percent[LOAD_VERBS];
    struct fault_plan faults;
};

/* One operation, as it was done. Times are CLOCK_MONOTONIC. */
struct load_record
{
    int64_t start_ns, end_ns; /* end 0: it has begun, and did not end */
    int64_t key;
    int64_t value;       /* written or read; 0: null, -1: a row not whole */
    int64_t doubt_ns;    /* HTTP: the first try that may have been done; 0 */
    int32_t error;       /* the last one met: SQLite's extended code, or HTTP's
                          * status, or LOAD_NO_ANSWER */
    uint16_t retries;
    uint8_t verb, node;
    uint8_t outcome;     /* enum outcome */
    bool resolved;       /* was unknown, until it was asked about */
    bool missed;         /* a delete by SQL, or an update by HTTP, that found
                          * no row */
    bool local;          /* a read that need not be linearizable */
};

/* One client's part of the shared memory. */
struct load_result
{
    uint64_t n;          /* records; the last one may not have ended. Atomic */
    bool died;           /* without coming to its end */
    bool full;           /* it ended early: LOAD_OPS_MAX */
    char error[200];     /* the first one in SQLite's words, or why it ended */
    struct load_record *records;
};

/* Between the process of the command, its clients, and its faults. */
struct load_shared
{
    unsigned ready;   /* clients with their databases open. Atomic */
    int64_t open_ns;  /* when to begin; 0: wait. Atomic */
    bool stop;        /* clients: end after the operation. Atomic */
    unsigned arrived; /* at the end of a burst. Atomic */
    int64_t burst_ns[2]; /* when the next burst begins; by turns. Atomic */
    int64_t run;      /* the number of this run */
    int64_t txid;     /* the transaction that made it */
    struct fault_shared faults;
    struct load_result result[LOAD_CLIENTS_MAX];
};

/* A run, in the process of the command. */
struct load
{
    const struct load_plan *plan;
    struct layout l;  /* .dir is empty when only addresses are known */
    struct targets t; /* HTTP of node I is t.http[I - 1] */
    char db[LOAD_NAME_MAX];
    unsigned leader;
    struct load_shared *shared;
    pid_t pids[LOAD_CLIENTS_MAX]; /* 0: ended */
    int64_t begin_ns, end_ns;     /* of the load */
    bool interrupted, died; /* by a signal; a client */
    unsigned judged[MEMBERS_MAX], n_judged; /* all nodes but a lost one */
    uint64_t n_rows[MEMBERS_MAX]; /* of this run in the end, by node */
    struct verdicts verdicts;
};

int64_t load_now_ns(void);

/* Do it all, report, and return the exit code. */
int load_run(const struct load_plan *plan, const struct layout *l,
             const struct targets *t);

/* ---- load_plan.c --------------------------------------------------------- */

struct load_op
{
    enum load_verb verb;
    int64_t key, value; /* 0 where there is none */
    unsigned node;
    unsigned ballast; /* the row of load_ballast that it also writes; 0: none */
};

/* One after the other from the seed, whatever becomes of them. */
struct load_ops
{
    const struct load_plan *plan;
    unsigned client, home, nodes; /* from 1 */
    bool roams; /* to a random node for each operation */
    uint64_t random;
    unsigned n, n_created;
};

uint64_t load_random(uint64_t *state);
uint64_t load_seed(uint64_t seed, uint64_t of); /* of many from one */
void load_ops_init(struct load_ops *ops, const struct load *d,
                   unsigned client);
struct load_op load_next(struct load_ops *ops, unsigned ballast);
int64_t load_value(unsigned client, uint64_t n); /* of its n-th operation */
void load_body(int64_t value, unsigned char *body); /* LOAD_BODY bytes */

/* ---- load_client.c ------------------------------------------------------- */

/* A client, in its own process. */
void load_client(const struct load *d, unsigned client);

/* ---- load_sql.c ---------------------------------------------------------- */

struct load_sql;

struct load_sql *load_sql_open(const struct load *d, unsigned node, char *error,
                               size_t n);
void load_sql_close(struct load_sql *s);

/* Do it, with all it takes; fills in the record's end. error: the first. */
void load_sql_do(struct load_sql *s, const struct load_op *op,
                 struct load_record *r, char *error, size_t n);

/* Tables and a row for this run; its number, or 0 after a complaint. In a
 * process of its own: nothing of it stays open in this one. */
int64_t load_sql_prepare(const struct load *d);

/* ---- load_http.c --------------------------------------------------------- */

struct load_http;
struct load_rows;

struct load_http *load_http_open(const struct load *d);
void load_http_close(struct load_http *h);
void load_http_do(struct load_http *h, const struct load_op *op,
                  struct load_record *r, char *error, size_t n);

/* As load_sql_prepare(); sets d->db, too. */
int64_t load_http_prepare(struct load *d);

/* What a node has of this run. */
bool load_http_read(const struct load *d, unsigned node,
                    struct load_rows *rows);

/* ---- load_verdict.c ------------------------------------------------------ */

/* What one node has of a run in the end. */
struct load_rows
{
    struct load_row
    {
        int64_t key, value;
    } *list; /* by key; owned */
    size_t n, cap;
    int64_t adds;
    int64_t start_ns, end_ns; /* when it was read */
};

void load_rows_add(struct load_rows *rows, int64_t key, int64_t value);
void load_rows_sort(struct load_rows *rows);

/* Wait until the nodes agree, read what they have, and judge. */
void load_judge(struct load *d);
struct verdict *load_verdict(struct load *d, const char *checker);

/* ---- load_report.c ------------------------------------------------------- */

struct load_numbers
{
    uint64_t total, ok, failed, unknown, retries, resolved;
    double p50_ms, p95_ms, p99_ms, max_ms; /* of those that are ok */
};

void load_count(const struct load *d, int verb, struct load_numbers *n);

/* Print it, and give the exit code. */
int load_report(const struct load *d);

#endif
