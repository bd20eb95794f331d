/* Starting, ending and asking flotilla-faultproxy; see proxy.h. Its commands
 * are at the head of cli/attack/proxy/faultproxy.c. */
#include "cli/cluster/proxy.h"

#include <errno.h>
#include <fcntl.h>
#include <jansson.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

#include "cli/base/files.h"
#include "cli/base/process.h"
#include "lib/base/sibling.h"

#define NAME "flotilla-faultproxy"
#define READY_MS 5000
#define GONE_MS 5000
#define ANSWER_S 5
#define ANSWER_MAX (256u << 10) /* "stats": 72 links */
#define POLL_MS 20

static char *file_of(const struct layout *l, const char *name)
{
    return format("%s/%s", l->dir, name);
}

static pid_t running(const struct layout *l)
{
    char *file = file_of(l, "proxy.pid");
    pid_t pid = pid_file_read(file);

    free(file);
    return pid > 0 && process_is(pid, NAME, l->dir) ? pid : 0;
}

/* ---- Asking -------------------------------------------------------------- */

/* Its socket, through a descriptor: a long path does not fit a socket's
 * address. -1: nobody there. */
static int connect_to(const struct layout *l)
{
    struct sockaddr_un a = {.sun_family = AF_UNIX};
    struct timeval limit = {.tv_sec = ANSWER_S};
    int dir = open(l->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);

    snprintf(a.sun_path, sizeof a.sun_path, "/proc/self/fd/%d/proxy.sock", dir);
    if (dir < 0 || fd < 0 ||
        connect(fd, (struct sockaddr *)&a, sizeof a) != 0 ||
        setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit) != 0) {
        if (fd >= 0) {
            close(fd);
        }
        fd = -1;
    }
    if (dir >= 0) {
        close(dir);
    }
    return fd;
}

/* One line and its answer, malloc'd, without the line's end; NULL: none. */
static char *ask(const struct layout *l, const char *line)
{
    int fd = connect_to(l);
    char *text = must(malloc(ANSWER_MAX));
    size_t n = 0, length = strlen(line);
    ssize_t k = fd >= 0 ? send(fd, line, length, MSG_NOSIGNAL) : -1;

    while (k > 0 && n < ANSWER_MAX - 1 &&
           (n == 0 || text[n - 1] != '\n')) {
        k = recv(fd, text + n, ANSWER_MAX - 1 - n, 0);
        n += k > 0 ? (size_t)k : 0;
    }
    if (fd >= 0) {
        close(fd);
    }
    if (n == 0 || text[n - 1] != '\n') {
        free(text);
        return NULL;
    }
    text[n - 1] = '\0';
    return text;
}

static bool order(const struct layout *l, const char *line)
{
    char *answer = ask(l, line);
    bool good = answer != NULL && strcmp(answer, "ok") == 0;

    free(answer);
    return good;
}

bool proxy_cut(const struct layout *l, unsigned a, unsigned b)
{
    char *line = format("cut %u %u\n", a, b);
    bool good = order(l, line);

    free(line);
    return good;
}

bool proxy_heal(const struct layout *l)
{
    return order(l, "heal\n");
}

bool proxy_held(const struct layout *l, long long *bytes)
{
    char *answer = ask(l, "stats\n");
    json_t *all = answer != NULL ? json_loads(answer, 0, NULL) : NULL;
    json_t *links = json_object_get(all, "links"), *link;
    const char *name;
    bool good = links != NULL;

    *bytes = 0;
    json_object_foreach(links, name, link)
    {
        *bytes += json_integer_value(json_object_get(link, "held_bytes"));
    }
    json_decref(all);
    free(answer);
    return good;
}

/* ---- Starting and ending ------------------------------------------------- */

/* --stay CONTROL SEED 1=PORT:REAL …; NULL at the end. */
static char **arguments(const struct layout *l, const char *program)
{
    char **args = must(calloc(MEMBERS_MAX + 5, sizeof *args));
    unsigned n = 0;

    args[n++] = format("%s", program);
    args[n++] = format("--stay");
    args[n++] = format("%s", l->dir);
    args[n++] = format("1");
    for (unsigned i = 1; i <= l->nodes; i++) {
        args[n++] = format("%u=%u:%u", i, layout_port(l, i),
                           layout_port(l, i) + 2);
    }
    return args;
}

static pid_t spawn(const struct layout *l, const char *program)
{
    char *log_file = file_of(l, "proxy.log"), *pid_file = file_of(l, "proxy.pid");
    char **args = arguments(l, program);
    pid_t pid = process_start(args, file_open(log_file, O_WRONLY | O_TRUNC, 0640), pid_file);

    for (char **p = args; *p != NULL; p++) {
        free(*p);
    }
    free(args);
    free(log_file);
    free(pid_file);
    return pid;
}

/* What it wrote: one line. */
static void say_why_not(const struct layout *l)
{
    char *log_file = file_of(l, "proxy.log");
    FILE *f = fopen(log_file, "re");
    char line[256] = "no reason given";

    if (f != NULL && fgets(line, sizeof line, f) != NULL) {
        line[strcspn(line, "\n")] = '\0';
    }
    complain("the proxy between the nodes did not start: %s", line);
    if (f != NULL) {
        fclose(f);
    }
    free(log_file);
}

int proxy_start(const struct layout *l)
{
    static const char *const folders[] = {"../cli/attack/proxy", ".", "../libexec/flotilla", NULL};
    uint64_t deadline = now_ms() + READY_MS;
    char program[PATH_MAX];
    long long ignored;

    if (running(l) != 0) {
        return CLI_OK;
    }
    if (!sibling_find(NAME, folders, X_OK, program)) {
        complain(NAME " was not found beside this program");
        return CLI_USAGE;
    }
    if (spawn(l, program) < 0) {
        return CLI_USAGE;
    }
    while (!proxy_held(l, &ignored)) {
        if (now_ms() > deadline) {
            say_why_not(l);
            return CLI_REFUSED;
        }
        sleep_ms(POLL_MS);
    }
    return CLI_OK;
}

void proxy_stop(const struct layout *l)
{
    static const char *const files[] = {"proxy.pid", "proxy.sock", "proxy.log"};
    uint64_t deadline = now_ms() + GONE_MS;
    pid_t pid = running(l);

    if (pid != 0) {
        kill(pid, SIGTERM);
    }
    while (running(l) != 0 && now_ms() < deadline) {
        sleep_ms(POLL_MS);
    }
    for (unsigned i = 0; i < sizeof files / sizeof *files; i++) {
        char *file = file_of(l, files[i]);

        unlink(file);
        free(file);
    }
}
