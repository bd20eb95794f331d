/* dqlite-node: one node of a dqlite cluster, with the library's defaults.
 *
 *   dqlite-node ID HOST:PORT DIR
 *
 * Node 1 begins a cluster of its own; the others wait to be added to it. Says
 * "ready" and runs until SIGTERM or SIGINT. Exit code: 0 when stopped, 1 if it
 * cannot start, 2 wrong usage. */
#include <dqlite.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

static int run(dqlite_node *node, const char *address)
{
    sigset_t signals;
    int signal_number;

    signal(SIGPIPE, SIG_IGN); /* the library leaves that to its user */
    sigemptyset(&signals);
    sigaddset(&signals, SIGTERM);
    sigaddset(&signals, SIGINT);
    sigprocmask(SIG_BLOCK, &signals, NULL); /* before the node's thread */
    if (dqlite_node_set_bind_address(node, address) != 0 ||
        dqlite_node_start(node) != 0) {
        fprintf(stderr, "dqlite-node: %s\n", dqlite_node_errmsg(node));
        return 1;
    }
    printf("ready\n");
    fflush(stdout);
    sigwait(&signals, &signal_number);
    return dqlite_node_stop(node) == 0 ? 0 : 1;
}

int main(int argc, char **argv)
{
    dqlite_node *node;
    int rc;

    if (argc != 4) {
        fprintf(stderr, "usage: dqlite-node ID HOST:PORT DIR\n");
        return 2;
    }
    rc = dqlite_node_create(strtoull(argv[1], NULL, 10), argv[2], argv[3],
                            &node);
    if (rc != 0) {
        fprintf(stderr, "dqlite-node: %s\n", dqlite_node_errmsg(node));
        return 1;
    }
    rc = run(node, argv[2]);
    dqlite_node_destroy(node);
    return rc;
}
