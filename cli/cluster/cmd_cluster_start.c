/* flotilla cluster start: a cluster on this machine, for a try or for tests.
 *
 * Ports are looked at before anything is made, so the commonest failure leaves
 * nothing behind. A node that cannot be started, or ends while it starts, is
 * reported with its own last lines, and the others go on: who has two good nodes
 * of three can work. A node that runs but does not become ready in time is left
 * running, too: it may be reading a large database, and what it waits for is shown.
 *
 * A directory that a node has begun to use is never removed: what is in it may
 * have been acknowledged to somebody. */
#include <errno.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/base/process.h"
#include "cli/cluster/proxy.h"
#include "cli/cluster/start.h"
#include "lib/directory/home_record.h"

#define READY_S 30
#define POLL_MS 100
#define STOP_MS 10000
#define PORT_WAIT_MS 1000

static const char usage[] =
    "usage: flotilla cluster start [--nodes N] [--base-port P] [--dir D]\n"
    "                              [--proxied] [--timeout S] [-o table|json]\n"
    "\n"
    "Start N nodes on this machine, each a flotillad process with its own\n"
    "directory D/node1 … D/nodeN, and wait until all are ready. In a\n"
    "directory that has a cluster, start the nodes that are not running.\n"
    "Exit code 1 if a node could not be started; the others run.\n"
    "\n"
    "  --nodes N      how many, 1 to 9 (default 3)\n"
    "  --base-port P  node I uses P+10·(I-1), and one port above for HTTP\n"
    "                 (default 7400)\n"
    "  --dir D        where (default ./run)\n"
    "  --proxied      put a proxy between the nodes, so that 'flotilla storm\n"
    "                 --chaos' can cut them off from each other; for tests\n"
    "  --timeout S    seconds to wait until all are ready (default 30)\n"
    "  -o, --output F table (default) or json\n"
    "\n"
    "FLOTILLAD in the environment says which flotillad to run. FLOTILLA_*\n"
    "variables are settings of the nodes; see flotillad(8).\n";

/* ---- What is asked for --------------------------------------------------- */

static int wanted(const struct args *a, struct layout *l)
{
    l->nodes = LAYOUT_NODES;
    l->base_port = LAYOUT_BASE_PORT;
    if (a->nodes != NULL &&
        !parse_number(a->nodes, 1, MEMBERS_MAX, &l->nodes)) {
        complain("cluster start: --nodes takes a number from 1 to %d",
                 MEMBERS_MAX);
        return CLI_USAGE;
    }
    if (a->base_port != NULL &&
        !parse_number(a->base_port, 1, 65535, &l->base_port)) {
        complain("cluster start: --base-port takes a number from 1 to 65535");
        return CLI_USAGE;
    }
    if (layout_port(l, l->nodes) + 1 > 65535) {
        complain("cluster start: --base-port %u leaves no room for the ports "
                 "of %u nodes",
                 l->base_port, l->nodes);
        return CLI_USAGE;
    }
    if (!cluster_name_valid(start_cluster_name())) {
        complain("cluster start: FLOTILLA_CLUSTER: " CLUSTER_NAME_RULE);
        return CLI_USAGE;
    }
    return CLI_OK;
}

static int conflict(const char *option, unsigned has, unsigned asked,
                    const char *dir)
{
    complain("cluster start: %s %u, but the cluster in %s has %u; leave the "
             "option out, or choose another --dir",
             option, asked, dir, has);
    return CLI_USAGE;
}

/* What is there counts; options may only say the same. */
static int plan(struct start *s, const struct args *a,
                const struct layout *asked)
{
    const char *dir = a->dir != NULL ? a->dir : LAYOUT_DIR;
    int rc = layout_read(&s->l, dir, s->option);

    s->fresh = rc == -1;
    if (s->fresh && faccessat(s->lock, IDENTITY_FILE, F_OK, 0) == 0) {
        complain("%s is a node's own directory: start its daemon with 'systemctl start flotillad', or "
                 "choose another --dir for a new cluster", dir);
        return CLI_USAGE;
    }
    if (s->fresh) {
        s->l.nodes = asked->nodes;
        s->l.base_port = asked->base_port;
        s->l.proxied = a->proxied;
        return CLI_OK;
    }
    if (rc == CLI_OK && a->nodes != NULL && asked->nodes != s->l.nodes) {
        return conflict("--nodes", s->l.nodes, asked->nodes, dir);
    }
    if (rc == CLI_OK && a->base_port != NULL &&
        asked->base_port != s->l.base_port) {
        return conflict("--base-port", s->l.base_port, asked->base_port, dir);
    }
    if (rc == CLI_OK && a->proxied && !s->l.proxied) {
        complain("cluster start: the cluster in %s was made without --proxied; "
                 "choose another --dir",
                 dir);
        return CLI_USAGE;
    }
    return rc;
}

/* ---- Before anything is made --------------------------------------------- */

static int port_free(unsigned port)
{
    struct sockaddr_in a = {.sin_family = AF_INET,
                            .sin_port = htons((uint16_t)port),
                            .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    int on = 1, rc = 0;

    if (fd < 0) {
        return 0; /* the daemon will say it better */
    }
    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    if (bind(fd, (struct sockaddr *)&a, sizeof a) != 0 ||
        listen(fd, 1) != 0) {
        rc = errno;
    }
    close(fd);
    return rc;
}

/* A node that was killed keeps its ports until the kernel is done with it. */
static int port_free_soon(unsigned port)
{
    uint64_t deadline = now_ms() + PORT_WAIT_MS;
    int rc;

    while ((rc = port_free(port)) == EADDRINUSE && now_ms() < deadline) {
        sleep_ms(POLL_MS);
    }
    return rc;
}

/* The proxy listens on the first of each node's ports, and may run still. */
static int check_ports_of(const struct start *s, unsigned i)
{
    unsigned first = s->l.proxied && !s->fresh ? 1 : 0;

    for (unsigned k = first; k < (s->l.proxied ? 3u : 2u); k++) {
        unsigned port = layout_port(&s->l, i) + k;
        int error = port_free_soon(port);

        if (error != 0) {
            char *dir = layout_node_dir(&s->l, i);

            complain("127.0.0.1:%u, which node %u needs for %s: %s; %s", port, i,
                     k == 1 ? "HTTP" : "its peers", strerror(error),
                     s->fresh            ? "choose other ports with --base-port"
                     : home_is_copy(dir) ? "this is a copy: if its original runs there, see 'flotilla fork'"
                                         : "stop what uses it");
            free(dir);
            return CLI_USAGE;
        }
    }
    return CLI_OK;
}

static int check_ports(struct start *s)
{
    int rc = CLI_OK;

    for (unsigned i = 1; i <= s->l.nodes && rc == CLI_OK; i++) {
        if (s->node[i].pid == 0) {
            rc = start_leave_out(s, i, check_ports_of(s, i));
        }
    }
    return rc;
}

static void find_running(struct start *s)
{
    for (unsigned i = 1; !s->fresh && i <= s->l.nodes; i++) {
        s->node[i].pid = node_process(&s->l, i, s->flotillad);
    }
}

/* ---- Starting and waiting ------------------------------------------------ */

static off_t log_size(const struct layout *l, unsigned i)
{
    char *path = layout_file(l, i, "flotillad.log");
    struct stat st;
    off_t n = stat(path, &st) == 0 ? st.st_size : 0;

    free(path);
    return n;
}

static int spawn_one(struct start *s, unsigned i)
{
    struct start_node *node = &s->node[i];
    pid_t pid;

    node->log_from = log_size(&s->l, i);
    pid = node_spawn(&s->l, i, s->flotillad);
    if (pid < 0) {
        return CLI_USAGE;
    }
    node->pid = pid;
    node->ours = true;
    return CLI_OK;
}

static int spawn_all(struct start *s)
{
    int rc = CLI_OK;

    for (unsigned i = 1; i <= s->l.nodes && rc == CLI_OK; i++) {
        if (s->node[i].pid == 0 && !s->node[i].bad) {
            rc = start_leave_out(s, i, spawn_one(s, i));
        }
    }
    return rc;
}

static void say_how_it_ended(const struct start *s, unsigned i, int status)
{
    if (WIFEXITED(status)) {
        complain("node %u ended with exit code %d:", i, WEXITSTATUS(status));
    } else {
        complain("node %u was ended by signal %d (%s):", i, WTERMSIG(status),
                 strsignal(WTERMSIG(status)));
    }
    start_show_log(s, i);
}

/* Which of our children have ended? */
static void check_children(struct start *s)
{
    for (unsigned i = 1; i <= s->l.nodes; i++) {
        struct start_node *node = &s->node[i];
        int status;

        if (!node->ours || node->pid == 0 ||
            waitpid(node->pid, &status, WNOHANG) != node->pid) {
            continue;
        }
        node->pid = 0;
        node->bad = true;
        node_forget(&s->l, i);
        say_how_it_ended(s, i, status);
        if (s->code == CLI_OK) {
            s->code = WIFEXITED(status) && WEXITSTATUS(status) == 2 ? CLI_USAGE : CLI_REFUSED;
        }
    }
}

static unsigned count_up(const struct start *s)
{
    unsigned n = 0;

    for (unsigned i = 1; i <= s->l.nodes; i++) {
        n += s->node[i].pid != 0;
    }
    return n;
}

/* Are those that run ready? If too few run for that, it is enough that they answer. Asking
 * takes no longer than there is time left. */
static bool all_up(const struct start *s, uint64_t deadline)
{
    uint64_t now = now_ms();
    long left = deadline > now ? (long)(deadline - now) : 1;
    unsigned needed = s->fresh ? s->l.nodes : s->l.nodes / 2 + 1;
    bool enough = count_up(s) >= needed, up = true;
    struct fetch f[MEMBERS_MAX + 1];

    start_fetch(s, f, "/readyz", left < FETCH_TOTAL_MS ? left : FETCH_TOTAL_MS);
    for (unsigned i = 1; i <= s->l.nodes; i++) {
        up = up && (s->node[i].pid == 0 || f[i].code == 200 || (!enough && f[i].code != 0));
    }
    start_fetch_close(s, f);
    return up;
}

static int wait_ready(struct start *s)
{
    uint64_t deadline = now_ms() + (uint64_t)s->timeout_s * 1000;

    while (now_ms() < deadline) {
        check_children(s);
        if (count_up(s) == 0) {
            return s->code;
        }
        if (all_up(s, deadline)) {
            return s->code != CLI_OK ? CLI_REFUSED : CLI_OK;
        }
        sleep_ms(POLL_MS);
    }
    start_say_why_not_ready(s);
    return CLI_REFUSED;
}

/* Our own children, which nobody has been told of yet. */
static void stop_ours(struct start *s)
{
    uint64_t deadline = now_ms() + STOP_MS;

    for (unsigned i = 1; i <= s->l.nodes; i++) {
        if (s->node[i].ours && s->node[i].pid != 0) {
            kill(s->node[i].pid, SIGTERM);
        }
    }
    for (unsigned i = 1; i <= s->l.nodes; i++) {
        struct start_node *node = &s->node[i];

        if (!node->ours || node->pid == 0) {
            continue;
        }
        (void)process_wait(node->pid, deadline, NULL); /* SIGKILL is always safe for a node */
        node->pid = 0;
        node_forget(&s->l, i);
    }
}

/* ---- All of it ----------------------------------------------------------- */

static int spawn(struct start *s)
{
    int rc = check_ports(s);

    if (rc == CLI_OK) {
        rc = start_make_dirs(s);
    }
    if (rc == CLI_OK) {
        rc = start_make_certificates(s);
    }
    if (rc == CLI_OK && s->fresh) {
        rc = layout_write(&s->l);
    }
    if (rc == CLI_OK && s->l.proxied) {
        rc = proxy_start(&s->l);
    }
    if (rc == CLI_OK) {
        rc = spawn_all(s);
    }
    return rc;
}

/* What could not begin as a whole is undone; nodes that run stay. */
static int bring_up(struct start *s)
{
    int rc = spawn(s);
    bool begun = rc == CLI_OK;

    if (begun) {
        rc = wait_ready(s);
        begun = count_up(s) > 0;
    }
    if (begun && s->code != CLI_OK) {
        start_say_what_runs(s);
    } else if (!begun) {
        stop_ours(s);
        if (s->fresh && s->l.proxied) {
            proxy_stop(&s->l);
        }
        start_clean_up(s);
    }
    return rc;
}

static int run(struct start *s, const struct args *a)
{
    struct layout asked;
    int rc = wanted(a, &asked);

    if (rc == CLI_OK) {
        rc = args_timeout(a, "cluster start", &s->timeout_s);
    }
    if (rc != CLI_OK) {
        return rc;
    }
    s->flotillad = find_flotillad();
    if (s->flotillad == NULL) {
        return CLI_USAGE;
    }
    s->option = layout_option(a->dir);
    rc = start_open_dir(s, a->dir != NULL ? a->dir : LAYOUT_DIR);
    if (rc != CLI_OK) {
        return rc;
    }
    rc = plan(s, a, &asked);
    if (rc != CLI_OK) {
        return rc;
    }
    find_running(s);
    rc = bring_up(s);
    if (rc == CLI_OK) {
        start_show_nodes(s, a->json);
    }
    if (rc == CLI_OK && !a->json) {
        start_show_next(s, a);
    }
    return rc;
}

int cmd_cluster_start(int argc, char **argv)
{
    struct start s = {.lock = -1, .timeout_s = READY_S};
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        ARG_DIR | ARG_NODES | ARG_BASE_PORT | ARG_TIMEOUT |
                            ARG_PROXIED | ARG_OUTPUT,
                        "cluster start", usage);

    if (rc != -1) {
        return rc;
    }
    rc = layout_is_node(a.dir) ? cmd_node_start(&a) : run(&s, &a);
    if (s.lock >= 0) {
        close(s.lock);
    }
    free(s.flotillad);
    return rc;
}
