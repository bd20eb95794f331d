/* The options of the bombarder's commands, in one table with their limits. */
#ifndef FLOTILLA_CLI_LOAD_ARGS_H
#define FLOTILLA_CLI_LOAD_ARGS_H

#include "cli/attack/load.h"

struct load_args
{
    struct args common;
    const char *faults;
    unsigned concurrency, count, seconds, rate, busy_ms, size, bursts, pause_ms, read_pct, interval_s, settle_s;
    uint64_t seed;
    bool has_count, has_interval, chaos, http;
};

/* The defaults that all commands have. */
void load_args_init(struct load_args *a);

/* As args_parse() in cli.h. allowed: what the command takes besides LOAD_USAGE_COMMON. */
int load_args_parse(struct load_args *a, int argc, char **argv,
                    uint64_t allowed, const char *command, const char *usage);

/* The cluster that they mean; the caller closes the targets, whatever comes of
 * it. CLI_OK or CLI_USAGE after a complaint. */
int load_args_layout(const struct load_args *a, const char *command,
                     struct layout *l, struct targets *t);

/* What all plans have in common. Before the command's own. */
void load_args_plan(const struct load_args *a, const char *command,
                    struct load_plan *p);

/* Random operations on random nodes: of `storm` and `chaos`. */
void load_plan_storm(struct load_plan *p, unsigned read_pct);

/* "kill,stop" to bits. False: one is not known. */
bool load_args_faults(const char *list, unsigned *kinds);

/* Part of every usage text. */
#define LOAD_USAGE_COMMON \
    "  --dir D          the cluster that 'flotilla cluster start' made in D\n" \
    "                   (default ./run)\n" \
    "  --http           use the nodes' key-value API instead of SQL through\n" \
    "                   the extension; each client has its own rows\n" \
    "  --nodes LIST     with --http: HTTP addresses of the nodes; no faults\n" \
    "  --db NAME        the database that is written (default load)\n" \
    "  --concurrency C  client processes, 1 to 128 (default 50)\n" \
    "  --rate R         operations per second of all clients, at most\n" \
    "                   (default: no limit)\n" \
    "  --busy-timeout MS  how long a client waits until an operation\n" \
    "                   counts as failed (default 10000)\n" \
    "  --timeout S      how long the nodes may take to recover from a\n" \
    "                   fault, and to agree in the end (default 60)\n" \
    "  --seed N         ask for the same operations and faults as a run\n" \
    "                   that printed this seed\n" \
    "  --history FILE   write what the clients did and were told, for\n" \
    "                   'flotilla verify --history'\n" \
    "  -o, --output F   table (default) or json\n"

#define LOAD_USAGE_EXIT \
    "\nExit code 0 if all guarantees held, 1 if not, 2 for wrong\nusage, 4 if it " \
    "cannot be decided.\n"

#endif
