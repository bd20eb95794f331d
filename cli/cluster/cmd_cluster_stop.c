/* flotilla cluster stop: end the processes that `cluster start` started, and
 * leave their data. A node that is asked to stop hands over and drains; SIGKILL
 * is safe too, but the others notice only after an election timeout. */
#include <errno.h>
#include <pwd.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/base/fetch.h"
#include "cli/base/layout.h"
#include "cli/base/process.h"
#include "cli/cluster/proxy.h"

#define STOP_S 35 /* draining and handing over take a node some seconds */
#define POLL_MS 20

static const char usage[] =
    "usage: flotilla cluster stop [--dir D] [--force] [--timeout S]\n"
    "                             [-o table|json]\n"
    "\n"
    "Stop the nodes of the cluster in D (default ./run) and keep their data;\n"
    "'flotilla cluster start' starts them again.\n"
    "\n"
    "  --dir D      where the cluster is\n"
    "  --force      send SIGKILL instead of SIGTERM. Nothing that was\n"
    "               acknowledged is lost\n"
    "  --timeout S  seconds to wait for them to exit (default 35)\n"
    "  -o F         table (default) or json\n"
    "\n"
    "Exit code 0 if all have stopped, 1 if one belongs to another user and may not\n"
    "be stopped, 4 if one still runs.\n";

struct stop
{
    struct layout l;
    char *flotillad; /* only needed to recognise a script that stands for it; or NULL */
    unsigned timeout_s;
    pid_t pid[MEMBERS_MAX + 1]; /* of those that are to end; 0: none, or it has */
};

static unsigned find_running(struct stop *s)
{
    unsigned n = 0;

    for (unsigned i = 1; i <= s->l.nodes; i++) {
        s->pid[i] = node_process(&s->l, i, s->flotillad);
        n += s->pid[i] > 0;
    }
    return n;
}

static unsigned count_left(struct stop *s)
{
    unsigned n = 0;

    for (unsigned i = 1; i <= s->l.nodes; i++) {
        if (s->pid[i] > 0 && node_process(&s->l, i, s->flotillad) != s->pid[i] && !process_is_exiting(s->pid[i])) {
            s->pid[i] = 0;
        }
        n += s->pid[i] > 0;
    }
    return n;
}

/* "root", or "uid 61001". */
static char *user_of(pid_t pid)
{
    char *path = format("/proc/%d", (int)pid);
    const struct passwd *user = NULL;
    struct stat st;
    bool known = stat(path, &st) == 0;

    free(path);
    user = known ? getpwuid(st.st_uid) : NULL;
    return user != NULL ? format("%s", user->pw_name)
           : known      ? format("uid %u", (unsigned)st.st_uid)
                        : format("another user");
}

static void say_not_ours(unsigned i, pid_t pid)
{
    char *user = user_of(pid);

    complain("node %u, process %d, belongs to %s and is still running: stop it as "
             "that user, or as root",
             i, (int)pid, user);
    free(user);
}

/* How many may not be told; they are not waited for. */
static unsigned signal_all(struct stop *s, int sig)
{
    unsigned refused = 0;

    for (unsigned i = 1; i <= s->l.nodes; i++) {
        if (s->pid[i] <= 0 || kill(s->pid[i], sig) == 0 || errno == ESRCH) {
            continue;
        }
        if (errno == EPERM) {
            say_not_ours(i, s->pid[i]);
        } else {
            complain("node %u, process %d: %s", i, (int)s->pid[i], strerror(errno));
        }
        s->pid[i] = 0;
        refused++;
    }
    return refused;
}

static int wait_stopped(struct stop *s)
{
    uint64_t deadline = now_ms() + (uint64_t)s->timeout_s * 1000;

    while (count_left(s) > 0 && now_ms() < deadline) {
        sleep_ms(POLL_MS);
    }
    if (count_left(s) == 0) {
        return CLI_OK;
    }
    for (unsigned i = 1; i <= s->l.nodes; i++) {
        if (s->pid[i] > 0) {
            complain("node %u, process %d, still runs after %u s; "
                     "'%s cluster stop --force' ends it",
                     i, (int)s->pid[i], s->timeout_s, cli_program);
        }
    }
    return CLI_TIMEOUT;
}

static void tell(const struct layout *l, unsigned n, bool as_json)
{
    if (as_json) {
        json_t *v = must(json_pack("{s:s, s:I, s:I}", "directory", l->dir,
                                   "nodes", (json_int_t)l->nodes, "stopped",
                                   (json_int_t)n));

        json_dumpf(v, stdout, JSON_DUMP_FLAGS);
        putchar('\n');
        json_decref(v);
    } else if (n == 0) {
        say(stdout, "no node was running in %s\n", l->dir);
    } else {
        say(stdout, "stopped %u of %u nodes; their data stays in %s\n", n, l->nodes,
            l->dir);
    }
}

static int stop(struct stop *s, const struct args *a)
{
    unsigned n = find_running(s);
    unsigned refused = signal_all(s, a->force ? SIGKILL : SIGTERM);
    int rc = wait_stopped(s);

    for (unsigned i = 1; i <= s->l.nodes && rc == CLI_OK; i++) {
        if (node_process(&s->l, i, s->flotillad) == 0) {
            node_forget(&s->l, i);
        }
    }
    if (rc == CLI_OK && refused == 0) {
        tell(&s->l, n, a->json);
    }
    return rc == CLI_OK && refused > 0 ? CLI_REFUSED : rc;
}

int cmd_cluster_stop(int argc, char **argv)
{
    struct stop s = {.timeout_s = STOP_S};
    const char *dir;
    const char *script = getenv("FLOTILLAD");
    struct args a;
    int rc = args_parse(&a, argc, argv, ARG_DIR | ARG_FORCE | ARG_TIMEOUT | ARG_OUTPUT,
                        "cluster stop", usage);

    if (rc != -1) {
        return rc;
    }
    if (args_timeout(&a, "cluster stop", &s.timeout_s) != CLI_OK) {
        return CLI_USAGE;
    }
    if (layout_is_node(a.dir)) {
        return cmd_node_stop(&a, s.timeout_s);
    }
    dir = a.dir != NULL ? a.dir : LAYOUT_DIR;
    rc = layout_read(&s.l, dir, layout_option(a.dir));
    if (rc == -1) {
        complain("no cluster in %s; give its directory with --dir", dir);
        return CLI_USAGE;
    }
    if (rc != CLI_OK) {
        return rc;
    }
    s.flotillad = script != NULL ? realpath(script, NULL) : NULL;
    rc = stop(&s, &a);
    if (rc == CLI_OK && s.l.proxied) {
        proxy_stop(&s.l);
    }
    free(s.flotillad);
    return rc;
}
