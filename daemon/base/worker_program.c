/* See worker_program.h. */
#include "daemon/base/worker_program.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/base/sibling.h"
#include "lib/worker/start.h"
#include "version.h"

/* The descriptor and this variable outlast exec, because a daemon may start itself again (log_divergence.c). */
#define PATH_VARIABLE "FLOTILLA_CHOSEN_WORKER"
#define CHECK_MS 30000

static char path[32];
static struct stat checked;

const char *worker_program(void)
{
    return path;
}

bool worker_program_has_changed(void)
{
    struct stat st;

    return stat(path, &st) == 0 && memcmp(&st.st_mtim, &checked.st_mtim, sizeof st.st_mtim) != 0;
}

/* Returns nullptr, or what is wrong with the file. */
static const char *open_beside(char file[PATH_MAX])
{
    static const char *const folders[] = {".", "../libexec/flotilla", "../workers", nullptr};
    struct stat own, its;

    (void)sibling_find(WORKER_PROGRAM, folders, F_OK, file); /* if not found, the installed path stays */
    int opened = open(file, O_PATH | O_CLOEXEC);
    if (opened < 0) {
        return strerror(errno);
    }
    int fd = fcntl(opened, F_DUPFD, SQL_WORKER_FD + 1); /* a worker's own descriptors replace the lower ones */
    close(opened);
    if (fd < 0 || fstat(fd, &its) != 0 || stat("/proc/self/exe", &own) != 0) {
        return strerror(errno);
    }
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    /* Others may write to a folder beside this program, as in /tmp. */
    return its.st_uid == 0 || its.st_uid == own.st_uid ? nullptr : "it belongs neither to root nor to flotillad's owner";
}

/* The status of its check as from waitpid, and the first line that it has printed; or -1 and errno. */
static int run_check(char *said, size_t n)
{
    char *argv[] = {(char *)WORKER_PROGRAM, (char *)WORKER_CHECK_FLAG, nullptr};
    posix_spawn_file_actions_t files;
    int ends[2], status = -1;
    pid_t child;

    if (setenv(PATH_VARIABLE, path, 1) != 0 || setenv(WORKER_VERSION_VARIABLE, VERSION_WITH_COMMIT, 1) != 0 ||
        pipe2(ends, O_CLOEXEC | O_NONBLOCK) != 0) {
        return -1;
    }
    signal(SIGCHLD, SIG_DFL); /* if it is ignored, the status is lost */
    posix_spawn_file_actions_init(&files);
    int rv = posix_spawn_file_actions_adddup2(&files, ends[1], STDERR_FILENO);
    rv = rv != 0 ? rv : posix_spawn(&child, path, &files, nullptr, argv, environ);
    posix_spawn_file_actions_destroy(&files);
    close(ends[1]);
    if (rv == 0) {
        for (int64_t until = uptime_ms() + CHECK_MS; waitpid(child, &status, WNOHANG) == 0; sleep_ms(1)) {
            if (uptime_ms() >= until) {
                kill(child, SIGKILL); /* it is not waited for, because it may hang on a dead mount */
                status = W_EXITCODE(0, SIGKILL);
                break;
            }
        }
        ssize_t got = read(ends[0], said, n - 1);
        said[got > 0 ? got : 0] = '\0';
        said[strcspn(said, "\n")] = '\0';
    }
    close(ends[0]);
    errno = rv;
    return status;
}

int worker_program_open(char *why, size_t n)
{
    char file[PATH_MAX] = FLOTILLA_LIBEXECDIR "/" WORKER_PROGRAM, said[1024] = "";
    const char *inherited = getenv(PATH_VARIABLE), *problem = nullptr;
    struct stat st;

    snprintf(path, sizeof path, "%s", inherited != nullptr ? inherited : "");
    if (stat(path, &st) == 0 && S_ISREG(st.st_mode) && access(path, X_OK) == 0) {
        snprintf(file, sizeof file, "the inherited " WORKER_PROGRAM);
    } else {
        problem = open_beside(file);
    }
    int status = problem == nullptr ? run_check(said, sizeof said) : 0;
    if (status > 0 && WEXITSTATUS(status) == WORKER_EXIT_FIT) {
        (void)stat(path, &checked);
        return FLO_OK;
    }
    if (status > 0 && WEXITSTATUS(status) == WORKER_EXIT_LIBRARY) {
        snprintf(why, n, "%s", said);
        return FLO_INVALID;
    }
    if (status < 0 ? errno != EACCES && errno != ENOEXEC : WTERMSIG(status) == SIGKILL) {
        snprintf(why, n, "cannot start %s: %s; too little memory, or too many processes or open files?", file,
                 status < 0 ? strerror(errno) : "it hung or was killed");
        return FLO_IO;
    }
    if (problem == nullptr) {
        problem = status < 0 ? strerror(errno) : said[0] != '\0' ? said : "it ends without an answer";
    }
    snprintf(why, n, "cannot use %s: %s; put the " WORKER_PROGRAM " of version " VERSION_WITH_COMMIT " there, or beside "
             "flotillad", file, problem);
    return FLO_IO;
}
