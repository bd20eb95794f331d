/* A node's verdict at length: what is wrong, and what to do. */
#ifndef FLOTILLA_CHECKS_H
#define FLOTILLA_CHECKS_H

#include "daemon/status/problem.h"

/* "problems" in /status, except those of programs. */
void status_each_problem(const struct node_status *s, problem_cb *cb, void *data);

/* /livez and /readyz. Lines "[+]raft ok", "[-]leader unknown: …", and "[!]disk low: …" for what
 * should be looked at but decides nothing. The caller frees the text; NULL: out of memory. */
enum detail { YES_OR_NO, WHAT_FAILS, ALL_CHECKS };
char *status_live_text(const struct node_status *s, enum detail detail);
char *status_ready_text(const struct node_status *s, enum detail detail);

#endif
