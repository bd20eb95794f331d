/* What `cluster start` is doing: its directories (start_directories.c), and how it tells of it
 * (start_report.c). */
#ifndef FLOTILLA_CLI_START_H
#define FLOTILLA_CLI_START_H

#include <sys/types.h>

#include "cli/base/fetch.h"
#include "cli/base/layout.h"

struct start
{
    struct layout l;
    const char *option; /* see trusted.h */
    bool fresh; /* there was no cluster.json */
    bool made;  /* nor its directory */
    bool authority_made; /* by this call */
    int lock;   /* descriptor of the directory; -1 */
    unsigned timeout_s;
    int code; /* enum cli_exit: of the first node that is bad */
    char *flotillad;
    struct start_node
    {
        pid_t pid; /* 0: not running */
        bool ours; /* started by this call, so our child */
        bool made; /* its directory was made by this call */
        bool bad;  /* it could not be started, or has ended; that was said */
        off_t log_from;
    } node[MEMBERS_MAX + 1]; /* by number, from 1 */
};

/* That of the nodes' settings. */
const char *start_cluster_name(void);

/* rc is what became of node i. In a cluster that is there, one bad node does not keep the others
 * down: it is noted, and this is CLI_OK. */
int start_leave_out(struct start *s, unsigned i, int rc);

/* Make the cluster's directory, and let one start at a time work in it; then those of the nodes.
 * CLI_OK, or the exit code after a complaint. */
int start_open_dir(struct start *s, const char *dir);
int start_make_dirs(struct start *s);

/* A new cluster encrypts from the beginning. One of an earlier release goes on as it is. */
int start_make_certificates(struct start *s);

/* After a failure: take away what this call made and no node has used. */
void start_clean_up(const struct start *s);

/* Ask every node for path: f[1] … f[nodes]. */
void start_fetch(const struct start *s, struct fetch *f, const char *path,
                 long limit_ms);
void start_fetch_close(const struct start *s, struct fetch *f);

/* On stdout: the nodes, and what to type next. */
void start_show_nodes(const struct start *s, bool json);
void start_show_next(const struct start *s, const struct args *a);

/* On stderr: the last lines that node i has written since this call started
 * it; and what keeps the cluster from being ready. */
void start_show_log(const struct start *s, unsigned i);
void start_say_why_not_ready(const struct start *s);

/* And which nodes run, when others could not be started. */
void start_say_what_runs(const struct start *s);

#endif
