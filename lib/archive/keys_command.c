/* Keys for S3 from a command, in the format of AWS's credential_process; see store.h.
 *
 * All threads share one answer. Neither of the command's streams is ever shown, because both may have keys. */
#include <errno.h>
#include <fcntl.h>
#include <jansson.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "lib/archive/store.h"
#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/history/io.h"

#define NAME "archive_keys_command"
#define OUTPUT_MAX (64u << 10)
#define DEADLINE_S 20 /* less than a node waits for its probe */
#define POLL_MS 5
#define EARLY_MS 600000 /* before their end, keys are renewed; short-lived ones at half their time */
#define PAUSE_MS 1000

/* In a process group of its own, and without the signals that the archiver ignores. Returns 0 or an errno. */
static int start(const char *command, int out, pid_t *pid)
{
    char *argv[] = {(char *)"sh", (char *)"-c", (char *)command, nullptr};
    posix_spawn_file_actions_t actions;
    posix_spawnattr_t attributes;
    sigset_t signals;
    int error;

    sigfillset(&signals);
    posix_spawnattr_init(&attributes);
    posix_spawnattr_setsigdefault(&attributes, &signals);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETPGROUP | POSIX_SPAWN_SETSIGDEF);
    posix_spawn_file_actions_init(&actions);
    if (posix_spawn_file_actions_adddup2(&actions, out, STDOUT_FILENO) != 0 ||
        posix_spawn_file_actions_addopen(&actions, STDIN_FILENO, "/dev/null", O_RDONLY, 0) != 0 ||
        posix_spawn_file_actions_addopen(&actions, STDERR_FILENO, "/dev/null", O_WRONLY, 0) != 0) {
        error = ENOMEM;
    } else {
        error = posix_spawn(pid, "/bin/sh", &actions, &attributes, argv, environ);
    }
    posix_spawn_file_actions_destroy(&actions);
    posix_spawnattr_destroy(&attributes);
    return error;
}

/* It does not wait for the pipe's end, which an agent that the command leaves running may keep open. */
static int collect(pid_t pid, int fd, char output[OUTPUT_MAX], size_t *n, char *why)
{
    for (int64_t deadline = uptime_ms() + DEADLINE_S * 1000L; *n < OUTPUT_MAX && uptime_ms() < deadline; sleep_ms(POLL_MS)) {
        int status;
        bool has_ended = waitpid(pid, &status, WNOHANG) == pid;
        ssize_t got = read(fd, output + *n, OUTPUT_MAX - *n);

        *n += got > 0 ? (size_t)got : 0;
        if (has_ended && status != 0) {
            return fail_with(why, FLO_IDENTITY, NAME " has ended with %s %d: run it by hand as this user to see why",
                             WIFEXITED(status) ? "exit code" : "signal",
                             WIFEXITED(status) ? WEXITSTATUS(status) : WTERMSIG(status));
        }
        if (has_ended) {
            return FLO_OK;
        }
    }
    kill(-pid, SIGKILL);
    waitpid(pid, nullptr, 0);
    return *n == OUTPUT_MAX ? fail_with(why, FLO_IDENTITY, NAME " prints more than %u KiB", OUTPUT_MAX >> 10)
                            : fail_with(why, FLO_IDENTITY, NAME " has not ended within %d s", DEADLINE_S);
}

int archive_keys_parse_json(struct archive_keys *k, const char *text, size_t n, int64_t *expires_us, char *why)
{
    json_t *v = json_loadb(text, n, 0, nullptr), *token = nullptr, *end = nullptr;
    struct moment_wanted w = {.time_us = INT64_MAX};
    const char *id, *secret;
    int version, rc = FLO_OK;

    if (json_unpack(v, "{s:i, s:s, s:s, s?o, s?o}", "Version", &version, "AccessKeyId", &id, "SecretAccessKey", &secret,
                    "SessionToken", &token, "Expiration", &end) != 0 || version != 1 ||
        !archive_keys_set(k, id, secret, json_is_string(token) ? json_string_value(token) : "")) {
        rc = fail_with(why, FLO_IDENTITY, NAME " must print only JSON, with \"Version\": 1 and a valid \"AccessKeyId\" "
                       "and \"SecretAccessKey\"");
    } else if (end != nullptr && !json_is_null(end) &&
               (!json_is_string(end) || strchr(json_string_value(end), ':') == nullptr ||
                moment_parse(json_string_value(end), INT64_MAX / 2, &w) != nullptr)) {
        rc = fail_with(why, FLO_IDENTITY, NAME " must print \"Expiration\" like 2027-01-31T14:00:00Z");
    }
    *expires_us = w.time_us;
    json_decref(v);
    return rc;
}

static int run(struct archive_keys *k, int64_t *expires_us, char *why)
{
    char output[OUTPUT_MAX];
    size_t n = 0;
    pid_t pid = 0;
    int fds[2], rc, error;

    if (pipe2(fds, O_CLOEXEC | O_NONBLOCK) != 0) {
        return fail_at(why, NAME);
    }
    error = fcntl(fds[1], F_SETFL, 0) == 0 ? start(k->command, fds[1], &pid) : errno;
    rc = error == 0 ? collect(pid, fds[0], output, &n, why)
                    : fail_with(why, FLO_IO, NAME " cannot be started: %s", strerror(error));
    close(fds[0]);
    close(fds[1]);
    return rc == FLO_OK ? archive_keys_parse_json(k, output, n, expires_us, why) : rc;
}

int archive_keys_renew(const struct archive_keys *k, struct archive_keys *out, char *why)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static struct archive_keys known;
    static int64_t expires_us, due_ms; /* the second is of boot_ms() */
    static char failure[MOMENT_WHY_BYTES];
    int rc = FLO_OK;

    pthread_mutex_lock(&lock);
    if (boot_ms() >= due_ms || (expires_us <= wall_us() && due_ms > boot_ms() + PAUSE_MS)) {
        struct archive_keys fresh = *k;
        int64_t until_us = 0, left_ms;

        if (run(&fresh, &until_us, failure) == FLO_OK) {
            known = fresh;
            expires_us = until_us;
            fail_with(failure, FLO_OK, "the keys from " NAME " have expired: check it, and this machine's clock");
        }
        left_ms = (expires_us - wall_us()) / 1000;
        left_ms -= left_ms / 2 < EARLY_MS ? left_ms / 2 : EARLY_MS;
        due_ms = boot_ms() + (left_ms > PAUSE_MS ? left_ms : PAUSE_MS);
    }
    if (expires_us > wall_us()) {
        *out = known;
    } else {
        rc = fail_with(why, FLO_IDENTITY, "%s", failure);
    }
    pthread_mutex_unlock(&lock);
    return rc;
}
