/* Parsing of the bombarder's options; see load_args.h. */
#include "cli/attack/load_args.h"

#include <ctype.h>
#include <errno.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>

static bool parse_seed(const char *s, uint64_t *seed)
{
    char *end;

    if (!isdigit((unsigned char)s[0])) {
        return false;
    }
    errno = 0;
    *seed = strtoull(s, &end, 10);
    return errno == 0 && *end == '\0';
}

static bool is_name(const char *s)
{
    size_t n = strlen(s);

    return n > 0 && n < LOAD_NAME_MAX && s[0] != '.' && s[0] != '-' &&
           strspn(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                     "0123456789_.-") == n;
}

void load_args_init(struct load_args *a)
{
    *a = (struct load_args){.concurrency = 50, .count = 10000, .busy_ms = 10000, .size = 500, .bursts = 10,
                            .pause_ms = 500, .read_pct = 50, .interval_s = 10, .settle_s = 60};
    a->seed = randombytes_random(); /* 32 bits are easier to type, and enough */
}

int load_args_parse(struct load_args *a, int argc, char **argv,
                    uint64_t allowed, const char *command, const char *usage)
{
    const char *seed = NULL;
    const struct arg_option own[] = {
        {"database", ARG_LOAD, .text = &a->common.db}, /* as other commands have it */
        {"seed", ARG_LOAD, .text = &seed},
        {"http", ARG_LOAD, .flag = &a->http},
        {"concurrency", ARG_LOAD, .number = &a->concurrency, .min = 1, .max = LOAD_CLIENTS_MAX},
        {"rate", ARG_LOAD, .number = &a->rate, .min = 1, .max = 1000000},
        {"busy-timeout", ARG_LOAD, .number = &a->busy_ms, .min = 1, .max = 600000},
        {"timeout", ARG_LOAD, .number = &a->settle_s, .min = 1, .max = 3600},
        {"count", ARG_OPERATIONS, .flag = &a->has_count, .number = &a->count, .min = 1, .max = LOAD_OPS_MAX},
        {"size", ARG_BURST, .number = &a->size, .min = 1, .max = LOAD_OPS_MAX},
        {"bursts", ARG_BURST, .number = &a->bursts, .min = 1, .max = LOAD_OPS_MAX},
        {"pause", ARG_BURST, .number = &a->pause_ms, .max = 3600000},
        {"read-pct", ARG_FAULTS, .number = &a->read_pct, .max = 100},
        {"kill-interval", ARG_FAULTS, .flag = &a->has_interval, .number = &a->interval_s, .min = 1, .max = 3600},
        {"seconds", ARG_STORM, .number = &a->seconds, .min = 1, .max = 86400},
        {"chaos", ARG_STORM, .flag = &a->chaos},
        {"faults", ARG_STORM, .text = &a->faults},
        {}};
    int rc = args_parse_with(&a->common, own, argc, argv,
                             allowed | ARG_LOAD | ARG_DIR | ARG_NODES | ARG_DB | ARG_HISTORY | ARG_OUTPUT, command, usage);

    if (rc != -1) {
        return rc;
    }
    a->common.db = a->common.db != NULL ? a->common.db : "load";
    if (!is_name(a->common.db)) {
        return args_wrong(command, "bad value in --db: ", a->common.db);
    }
    if (seed != NULL && !parse_seed(seed, &a->seed)) {
        return args_wrong(command, "bad value in --seed: ", seed);
    }
    return -1;
}

/* Addresses are enough for HTTP, but not for opening files. */
static int layout_of_nodes(const struct load_args *a, const char *command,
                           struct layout *l, struct targets *t)
{
    int rc;

    if (!a->http) {
        complain("%s: clients open each node's database as a file, which "
                 "--nodes does not give: use --http, or --dir on the nodes' "
                 "machine",
                 command);
        return CLI_USAGE;
    }
    rc = targets_find(t, &a->common);
    if (rc == CLI_OK && a->chaos) {
        complain("%s: faults need a cluster on this machine: use --dir",
                 command);
        rc = CLI_USAGE;
    }
    l->nodes = t->n;
    return rc;
}

int load_args_layout(const struct load_args *a, const char *command,
                     struct layout *l, struct targets *t)
{
    const char *dir = a->common.dir != NULL ? a->common.dir : LAYOUT_DIR;
    struct args only = {.dir = dir};
    int rc;

    *l = (struct layout){.nodes = 0};
    *t = (struct targets){0};
    if (a->common.nodes != NULL) {
        return layout_of_nodes(a, command, l, t);
    }
    rc = layout_read(l, dir, layout_option(a->common.dir));
    if (rc == -1) {
        complain("no cluster in %s: give its directory with --dir DIR, or make one "
                 "with '%s cluster start'",
                 dir, cli_program);
        return CLI_USAGE;
    }
    return rc == CLI_OK ? targets_find(t, &only) : rc;
}

void load_args_plan(const struct load_args *a, const char *command,
                    struct load_plan *p)
{
    *p = (struct load_plan){.command = command,
                            .db = a->common.db,
                            .history = a->common.history,
                            .json = a->common.json,
                            .http = a->http,
                            .seed = a->seed,
                            .clients = a->concurrency,
                            .count = a->count,
                            .seconds = a->seconds,
                            .rate = a->rate,
                            .busy_ms = a->busy_ms};
    p->settle_ms = p->faults.settle_ms = a->settle_s * 1000;
    p->faults.seed = a->seed;
}

bool load_args_faults(const char *list, unsigned *kinds)
{
    *kinds = 0;
    while (list[0] != '\0') {
        size_t n = strcspn(list, ",");
        unsigned k = 0;

        while (k < FAULT_RESTART && (strlen(fault_names[k]) != n ||
                                     strncmp(fault_names[k], list, n) != 0)) {
            k++;
        }
        if (k == FAULT_RESTART) {
            return false;
        }
        *kinds |= 1u << k;
        list += n + (list[n] == ',');
    }
    return *kinds != 0;
}
