/* See log_file.h. */
#include "lib/worker/log_file.h"

#include <errno.h>
#include <pthread.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/clock.h"

#define WAIT_MS 200 /* less than node_look_for_stall takes for a stall */

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;
static bool has_thread, is_overdue;
static char lines[64 << 10];
static size_t n_bytes;

static void write_out(const char *text, size_t n)
{
    while (write(STDERR_FILENO, text, n) < 0 && errno == EINTR) {
    }
}

static void *write_lines(void *unused)
{
    pthread_setname_np(pthread_self(), "log");
    pthread_mutex_lock(&mutex);
    for (;;) {
        size_t n = n_bytes;

        if (n == 0) {
            is_overdue = false;
            pthread_cond_broadcast(&changed);
            pthread_cond_wait(&changed, &mutex);
            continue;
        }
        pthread_mutex_unlock(&mutex);
        write_out(lines, n); /* others only append meanwhile */
        pthread_mutex_lock(&mutex);
        n_bytes -= n;
        memmove(lines, lines + n, n_bytes);
    }
    return unused;
}

void log_file_start(void)
{
    struct stat st;
    pthread_t thread;

    has_thread = fstat(STDERR_FILENO, &st) == 0 && S_ISREG(st.st_mode) &&
                 pthread_create(&thread, NULL, write_lines, NULL) == 0;
}

bool log_file_write(const char *line, size_t n)
{
    struct timespec end;
    bool fits;

    if (!has_thread) {
        write_out(line, n);
        return true;
    }
    end = uptime_after(WAIT_MS);
    pthread_mutex_lock(&mutex);
    fits = n <= sizeof lines - n_bytes;
    if (fits) {
        memcpy(lines + n_bytes, line, n);
        n_bytes += n;
        pthread_cond_broadcast(&changed);
    }
    while (n_bytes > 0 && !is_overdue) {
        if (pthread_cond_clockwait(&changed, &mutex, CLOCK_MONOTONIC, &end) != 0) {
            is_overdue = n_bytes > 0;
        }
    }
    pthread_mutex_unlock(&mutex);
    return fits;
}
