/* flotilla cluster run: a program beside a node that is thrown away afterwards.
 *
 *     flotilla cluster run     passes signals on, and ends as the program did (keeper.h)
 *       '- guard               in a session of its own, so a signal to the whole job misses it
 *            |- the program    in the job's process group. It starts the node before it becomes the program
 *            '- flotillad      adopted, as is every other orphan
 *
 * The guard cleans up when the program or the command has ended, and the command does if the guard is killed. */
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <libconfig.h>
#include <netinet/in.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/base/authority.h"
#include "cli/base/files.h"
#include "cli/base/own_sqlite.h"
#include "cli/base/process.h"
#include "cli/run/descendants.h"
#include "cli/run/keeper.h"
#include "lib/base/child.h"

#define NO_NODE 125 /* as env(1) and timeout(1) report their own failure */
#define PORT_ATTEMPTS 100
#define WALK_DESCRIPTORS 16

static const char usage[] =
    "usage: flotilla cluster run -- PROGRAM [ARGUMENT]…\n"
    "\n"
    "Run a program, such as a test suite, beside a new cluster of one node. When\n"
    "the program ends or is killed, the node, its data and all of the program's\n"
    "processes are removed. The program finds the node in its environment:\n"
    "\n"
    "  FLOTILLA_DIR        the node's directory, for databases\n"
    "  FLOTILLA_EXTENSION  the extension to load\n"
    "  FLOTILLA_URL        the node's HTTP address, as http://127.0.0.1:PORT\n"
    "  FLOTILLA_TOKEN      an administrator's token for it\n"
    "  FLOTILLA_CONFIG     makes flotilla commands use this node\n"
    "\n"
    "The directory is below TMPDIR (default /var/tmp). Other FLOTILLA_* variables\n"
    "are settings of the node; see flotillad(8). The exit code is the program's;\n"
    "125 if the node does not start, 126 if the program cannot, 127 if not found.\n";

/* ---- The node ------------------------------------------------------------------------------ */

/* Takes a port that no other socket has, and then lets the daemon share it. Port 0: any. -1 on failure. */
static int hold_port(unsigned *port)
{
    struct sockaddr_in a = {.sin_family = AF_INET,
                            .sin_port = htons((uint16_t)*port),
                            .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    if (fd >= 0 && (bind(fd, (struct sockaddr *)&a, sizeof a) != 0 ||
                    getsockname(fd, (struct sockaddr *)&a, &(socklen_t){sizeof a}) != 0 ||
                    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int)) != 0)) {
        close(fd);
        return -1;
    }
    *port = ntohs(a.sin_port);
    return fd;
}

/* Two adjacent ports, held until exec() so that parallel runs cannot take them. 0 after a complaint. */
static unsigned hold_ports(void)
{
    for (int i = 0; i < PORT_ATTEMPTS; i++) {
        unsigned port = 0;
        int fd = hold_port(&port);

        if (fd >= 0 && port < UINT16_MAX && hold_port(&(unsigned){port + 1}) >= 0) {
            return port;
        }
        if (fd >= 0) {
            close(fd);
        }
    }
    complain("cluster run: no free ports on 127.0.0.1: %s", strerror(errno));
    return 0;
}

/* Runs one of our commands with its results in a file. It gets a process of its own, so that the daemon is no
 * child for which the program could wait. */
static bool run_command(int (*command)(int, char **), const char **argv, const char *output)
{
    int argc = 0, status = -1;
    pid_t pid = fork();

    if (pid == 0) {
        while (argv[argc] != NULL) {
            argc++;
        }
        _exit(freopen(output, "w", stdout) == NULL || command(argc, (char **)argv) != CLI_OK || fflush(stdout) != 0);
    }
    if (pid < 0) {
        complain("cannot start a process: %s", strerror(errno));
    }
    return pid > 0 && waitpid(pid, &status, 0) == pid && status == 0;
}

static bool write_config(const char *path, const char *node_dir)
{
    config_t c;
    bool is_written;

    config_init(&c);
    config_setting_set_string(must(config_setting_add(config_root_setting(&c), "dir", CONFIG_TYPE_STRING)), node_dir);
    is_written = config_write_file(&c, path) == CONFIG_TRUE;
    if (!is_written) {
        complain("%s: %s", path, strerror(errno));
    }
    config_destroy(&c);
    return is_written;
}

/* Starts the node, and describes it in the environment. False after a complaint. exec() frees the strings. */
static bool start_node(const char *dir)
{
    /* With these, a test would reach another cluster, or its archive. */
    static const char *const foreign[] = {"FLOTILLA_CONFIG", "FLOTILLA_NODES",   "FLOTILLA_TOKEN",
                                          "FLOTILLA_CACERT", "FLOTILLA_ARCHIVE", "FLOTILLA_JOIN"};
    static char *base_port, *node_dir, *config, *token_file, *token, *url, *stem, *extension;
    unsigned port = hold_ports();

    for (size_t i = 0; i < sizeof foreign / sizeof *foreign; i++) {
        unsetenv(foreign[i]);
    }
    base_port = format("%u", port);
    node_dir = format("%s/node1", dir);
    config = format("%s/run.conf", dir);
    token_file = format("%s/token", dir);
    if (port == 0 ||
        !run_command(cmd_cluster_start,
                     (const char *[]){"start", "--nodes", "1", "--base-port", base_port, "--dir", dir, NULL}, "/dev/null") ||
        !run_command(cmd_token, (const char *[]){"token", "admin", "cluster-run", "--dir", dir, NULL}, token_file) ||
        read_text(token_file, &token) != CLI_OK || !write_config(config, node_dir)) {
        return false;
    }
    token[strcspn(token, "\n")] = '\0';
    url = format("http://127.0.0.1:%u", port + 1);
    stem = find_extension();
    extension = format("%s.so", stem); /* PHP needs the whole name */
    setenv("FLOTILLA_DIR", node_dir, 1);
    setenv("FLOTILLA_EXTENSION", extension, 1);
    setenv("FLOTILLA_URL", url, 1);
    setenv("FLOTILLA_TOKEN", token, 1);
    setenv("FLOTILLA_CONFIG", config, 1);
    return true;
}

static int remove_entry(const char *path, const struct stat *, int, struct FTW *)
{
    return remove(path) != 0 && errno != ENOENT;
}

/* Links and mounts in the directory are not followed. */
static void clean_up(const char *dir)
{
    descendants_kill();
    if (nftw(dir, remove_entry, WALK_DESCRIPTORS, FTW_DEPTH | FTW_PHYS | FTW_MOUNT) != 0 && errno != ENOENT) {
        complain("cluster run: cannot remove %s: %s", dir, strerror(errno));
    }
}

/* ---- The processes ------------------------------------------------------------------------- */

[[noreturn]] static void become_program(const struct keeper *k, pid_t guard, const char *dir)
{
    int code;

    child_die_with(guard);
    sigprocmask(SIG_SETMASK, &k->program_mask, NULL);
    while (getsid(guard) != guard) { /* until then, one signal to the job could kill the guard with the command */
        sleep_ms(1);
    }
    if (mkdir(dir, 0700) != 0) {
        complain("cluster run: %s: %s; choose another folder with TMPDIR", dir, strerror(errno));
        _exit(NO_NODE);
    }
    if (!start_node(dir)) {
        complain("cluster run: the node did not start, so the program was not run; the node and its files are removed");
        _exit(NO_NODE);
    }
    execvp(k->run->argv[0], k->run->argv);
    code = errno == ENOENT ? NOT_FOUND : CANNOT_RUN;
    complain("%s: %s", k->run->argv[0], strerror(errno));
    _exit(code);
}

/* So that `killall flotilla` and `pkill -f PROGRAM` miss the guard. */
static void take_own_name(void)
{
    prctl(PR_SET_NAME, "throwaway-guard");
    for (char **word = own_sqlite_argv; *word != NULL; word++) {
        memset(*word, '\0', strlen(*word));
    }
}

/* All signals are blocked here, and the command's death comes as SIGCONT. */
[[noreturn]] static void guard(const struct keeper *k, const char *dir)
{
    pid_t self = getpid(), program;
    sigset_t all;
    siginfo_t s;
    int status;

    prctl(PR_SET_CHILD_SUBREAPER, 1);
    prctl(PR_SET_PDEATHSIG, SIGCONT);
    program = fork();
    if (program == 0) {
        become_program(k, self, dir);
    }
    if (program < 0) {
        complain("cannot start a process: %s", strerror(errno));
        k->page->has_ended = true;
    }
    take_own_name();
    setsid();
    sigfillset(&all);
    while (!k->page->has_ended && getppid() == k->pid) {
        if (sigwaitinfo(&all, &s) == PASS_ON) {
            kill(program, s.si_value.sival_int);
        }
        for (pid_t ended; (ended = waitpid(-1, &status, WNOHANG)) > 0;) {
            if (ended == program) {
                k->page->status = status;
                k->page->has_ended = true;
            }
        }
    }
    clean_up(dir);
    _exit(0);
}

static int run_beside_node(const struct run *run, const char *dir)
{
    struct keeper k;

    if (!keeper_init(&k, run)) {
        return NO_NODE;
    }
    k.page->status = W_EXITCODE(NO_NODE, 0);
    k.supervisor = fork();
    if (k.supervisor == 0) {
        guard(&k, dir);
    }
    if (k.supervisor < 0) {
        complain("cannot start a process: %s", strerror(errno));
        return NO_NODE;
    }
    while (k.supervisor > 0) {
        keeper_wait(&k, 60000);
    }
    clean_up(dir);
    return keeper_end(&k);
}

int cmd_cluster_run(int argc, char **argv)
{
    bool has_dashes = argc > 1 && strcmp(argv[1], "--") == 0;
    struct run run = {.argv = argv + 1 + has_dashes};
    char folder[PATH_MAX], dir[PATH_MAX + 32];
    struct args a;

    if (!has_dashes && argc > 1 && argv[1][0] == '-' && argv[1][1] != '\0') {
        return args_parse(&a, 2, argv, 0, "cluster run", usage); /* --help, or an error */
    }
    if (run.argv[0] == NULL) {
        return args_wrong("cluster run", "no program given", "");
    }
    if (realpath(file_temporary_folder(), folder) == NULL) {
        complain("cluster run: %s: %s; choose another folder with TMPDIR", file_temporary_folder(), strerror(errno));
        return NO_NODE;
    }
    /* Only named here: it is made once the guard is there to remove it. */
    snprintf(dir, sizeof dir, "%s/flotilla-%08x%08x", folder, randombytes_random(), randombytes_random());
    return run_beside_node(&run, dir);
}
