/* flotillad: hosts one node. Exit codes: 0 stopped, 2 usage or configuration
 * or something is in use, 75 see start_failed(); doc/flotillad.8. For --fork-data and --leave-data,
 * see daemon/fork.h and daemon/leave.h. */
#include <assert.h>
#include <fcntl.h>
#include <malloc.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sysexits.h>
#include <unistd.h>
#include <uv.h>

#include "lib/base/error.h"
#include "lib/directory/home_record.h"
#include "lib/base/sigbus.h"
#include "daemon/base/descriptors.h"
#include "lib/worker/log.h"
#include "lib/worker/log_file.h"
#include "lib/worker/owner.h"
#include "daemon/base/settings/settings.h"
#include "daemon/base/shortage.h"
#include "daemon/base/watchdog.h"
#include "daemon/base/worker_program.h"
#include "daemon/db/files/local_scan.h"
#include "daemon/fork.h"
#include "daemon/host.h"
#include "daemon/leave.h"
#include "daemon/modules.h"
#include "daemon/recover.h"
#include "lib/dialect/library.h"

/* Tell systemd, if it asked (sd_notify(3)'s protocol). */
static void notify_ready(void)
{
    const char *path = getenv("NOTIFY_SOCKET");
    static const char text[] = "READY=1\n";
    struct sockaddr_un addr = {.sun_family = AF_UNIX};
    size_t n = path != NULL ? strlen(path) : 0;
    int fd;

    if (n == 0 || n >= sizeof addr.sun_path) {
        return;
    }
    memcpy(addr.sun_path, path, n);
    if (path[0] == '@') {
        addr.sun_path[0] = '\0'; /* an abstract name */
    }
    fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        return;
    }
    if (sendto(fd, text, sizeof text - 1, MSG_NOSIGNAL,
               (struct sockaddr *)&addr,
               (socklen_t)(offsetof(struct sockaddr_un, sun_path) + n)) < 0) {
        log_warn("notify_failed", "socket=%s", log_quote(path));
    }
    close(fd);
}

/* The exit code. The unit does not start a daemon again after 2, so under systemd an error that
 * may pass gets another: an address or a name that is not there yet, a full disk, too little
 * memory. Scripts that start the daemon themselves count on 2 for a port that is taken. */
static int start_failed(int rc, const char *why)
{
    bool may_pass = rc == FLO_IO || rc == FLO_FULL || rc == FLO_NOMEM || rc == FLO_FILES;
    int code = settings_fail("%s", why[0] != '\0' ? why : flo_strerror(rc));

    return may_pass && getenv("NOTIFY_SOCKET") != NULL ? EX_TEMPFAIL : code;
}

/* Records of a megabyte come and go. glibc would raise its threshold for
 * mapping such blocks with the first one freed, put the next ones on the heap,
 * and keep what they leave there: 110 to 130 MB instead of 75 with a database
 * of 1 GB (tests/bench/run --big). A fixed threshold gives them back at once. */
static void bound_heap(void)
{
#ifdef __GLIBC__
    mallopt(M_MMAP_THRESHOLD, 256 << 10);
    mallopt(M_TRIM_THRESHOLD, 1 << 20);
#endif
}

/* Until node.c listens to it: a node that has not started yet has nothing to
 * finish. */
static void stop_early(int sig)
{
    (void)sig;
    _exit(0);
}

/* One that comes between reading the settings and listening to it is not lost. */
static void hold_reload(int how)
{
    sigset_t set;

    sigemptyset(&set);
    sigaddset(&set, SIGHUP);
    pthread_sigmask(how, &set, NULL);
}

static void warn_of_variables(void)
{
    char unknown[512];

    if (settings_unknown(unknown, sizeof unknown)) {
        log_warn("variables_unknown", "names=%s hint=%s", log_quote(unknown),
                 log_quote("these variables are ignored; see flotillad --help"));
    }
}

/* SQLite, its extensions, and the workers. Returns 0 or the exit code. */
static int choose_code(const struct settings *s)
{
    char why[LIBRARY_WHY_BYTES];

    /* Or each connection begins with 20 pages of cache, which those of a replica never use. */
    (void)sqlite3_config(SQLITE_CONFIG_PAGECACHE, NULL, 0, 0);
    if (!library_choose(s->sqlite_library, s->sqlite_extensions, s->argv, why) || !library_check(why)) {
        return settings_fail("%s", why);
    }
    int rc = s->recover[0] != '\0' ? FLO_OK : worker_program_open(why, sizeof why); /* a recovery starts no worker */
    return rc == FLO_OK ? 0 : start_failed(rc, why);
}

/* Or other files would get their numbers: log lines would land in them, and libuv refuses to close them. */
static void open_standard_files(void)
{
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
        if (fcntl(fd, F_GETFD) < 0 && open("/dev/null", O_RDWR) != fd) {
            _exit(start_failed(FLO_IO, "cannot open /dev/null in place of a closed stdin, stdout or stderr"));
        }
    }
}

[[noreturn]] static void cannot_start(const char *what, int rv)
{
    char why[512];

    shortage_explain(why, sizeof why, what, rv, 0, 0);
    _exit(start_failed(FLO_NOMEM, why));
}

static void pool_failed(int)
{
    cannot_start("its threads", UV_EAGAIN);
}

static void do_nothing(uv_work_t *)
{
}

/* libuv starts its threads for its first job, and calls abort() without a word if it cannot. */
static void start_pool(uv_loop_t *loop)
{
    static uv_work_t work;
    struct sigaction before;

    sigaction(SIGABRT, &(struct sigaction){.sa_handler = pool_failed}, &before);
    uv_queue_work(loop, &work, do_nothing, NULL);
    sigaction(SIGABRT, &before, NULL);
}

[[noreturn]] static void exit_after_output(int code)
{
    fflush(stdout);
    _exit(code);
}

int main(int argc, char **argv)
{
    static struct node *node;
    static struct settings settings;
    static struct watchdog watchdog;
    uv_loop_t loop;
    int code;

    open_standard_files();
    if (argc == 3 && strcmp(argv[1], FORK_DATA_FLAG) == 0) {
        owner_follow(argv[2]);
        exit_after_output(fork_data(argv[2]));
    }
    if (argc == 3 && strcmp(argv[1], LEAVE_DATA_FLAG) == 0) {
        owner_follow(argv[2]);
        exit_after_output(leave_data(argv[2]));
    }
    hold_reload(SIG_BLOCK);
    code = settings_parse_with(&settings, argc, argv, choose_code);
    if (code >= 0) {
        return code;
    }
    if (home_record_read(settings.dir) == HOME_LEFT) {
        return settings_fail("%s has left its cluster: a new node needs an empty directory", settings.dir);
    }
    owner_follow(settings.dir);
    if (settings.recover[0] != '\0') {
        exit_after_output(recover(&settings));
    }
    signal(SIGTERM, stop_early);
    signal(SIGINT, stop_early);
    sigbus_survive();
    bound_heap();
    log_init(settings.id, settings.log_level);
    log_file_start();
    warn_of_variables();
    descriptors_raise(&settings);
    uv_loop_init(&loop);
    code = watchdog_start(&watchdog, worker_program(), settings.id, settings.watchdog_ms);
    if (code != 0) {
        cannot_start("the watchdog", code);
    }
    start_pool(&loop);
    node = modules_new_node();
    if (node == nullptr) {
        return start_failed(FLO_NOMEM, "");
    }
    code = host_start(node, &loop, &settings);
    if (code == FLO_NOMEM && shortage_find(settings.dir) == SHORTAGE_PROCESSES) {
        cannot_start("its threads", UV_EAGAIN);
    }
    if (code != 0) {
        _exit(start_failed(code, node->errmsg)); /* nothing was promised to anybody yet */
    }
    local_scan_start(settings.dir);
    hold_reload(SIG_UNBLOCK);
    log_info("started", "dir=%s members=%u listen=%s http=%s",
             log_quote(settings.dir), settings.n_members,
             settings.listen[0] != '\0' ? settings.listen
                                        : settings_self(&settings)->address,
             settings.http);
    notify_ready();
    watchdog_begin(&watchdog, &loop);
    uv_run(&loop, UV_RUN_DEFAULT);
    watchdog_close(&watchdog);
    uv_run(&loop, UV_RUN_DEFAULT); /* closes its timer */
    code = uv_loop_close(&loop);
    assert(code == 0); /* or libuv's signal handler would use the loop after main() has returned */
    return 0;
}
