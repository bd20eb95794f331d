/* `flotilla cluster start` and `stop` for the directory of one node, as `init --dir` and `join --dir` make it. */
#include <stdlib.h>

#include "cli/base/process.h"
#include "cli/setup/setup.h"

#define START_S 30

int cmd_node_start(const struct args *a)
{
    struct setup s;
    int rc;

    if (a->nodes != NULL || a->base_port != NULL || a->proxied) {
        complain("%s is the directory of one node: leave out --nodes, --base-port and --proxied", a->dir);
        return CLI_USAGE;
    }
    rc = setup_open(&s, a, "cluster start", START_S);
    if (rc == CLI_OK && !s.identity.joined) {
        complain("the node in %s is not a member yet: repeat 'flotilla init' or 'flotilla join'", s.dir);
        rc = CLI_USAGE;
    }
    if (rc == CLI_OK) {
        rc = setup_apply(&s);
    }
    if (rc == CLI_OK) {
        rc = setup_wait_ready(&s);
    }
    if (rc == CLI_OK) {
        setup_report(&s, NULL);
    }
    setup_close(&s);
    return rc;
}

/* It reads none of the node's files, so that it also works when they are damaged. */
int cmd_node_stop(const struct args *a, unsigned timeout_s)
{
    struct setup s = {.args = a, .dir = must(realpath(a->dir, NULL)), .deadline = now_ms() + 1000ull * timeout_s};
    bool runs = daemon_process(s.dir, NULL) != 0;
    int rc = service_stop(&s);

    if (rc == CLI_OK && a->json) {
        print_json(must(json_pack("{s:s, s:i, s:i}", "directory", s.dir, "nodes", 1, "stopped", runs)));
    } else if (rc == CLI_OK) {
        say(stdout, runs ? "stopped the node; its data stays in %s\n" : "no node was running in %s\n", s.dir);
    }
    free(s.dir);
    return rc;
}
