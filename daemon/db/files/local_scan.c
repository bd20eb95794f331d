/* See local_scan.h. */
#include "daemon/db/files/local_scan.h"

#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>

#include "lib/base/clock.h"
#include "lib/base/db_name.h"
#include "lib/base/plain_text.h"
#include "lib/worker/log.h"

#define PAUSE_MS 2000
#define PAUSE_PER_NAME_MS 1 /* a name takes some microseconds: below 1% of a core */
#define PAUSE_MAX_MS 3600000

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct local_files published;

static void *scan_forever(void *dir)
{
    static struct local_files found;
    struct local_search search = {.dir = dir, .known = &found, .may_open = local_files_isolate_thread()};

    prctl(PR_SET_NAME, "local-files");
    for (;;) {
        uint64_t pause_ms;

        search.n_visited = 0;
        if (local_files_find(&search, &found)) {
            pthread_mutex_lock(&mutex);
            published = found;
            pthread_mutex_unlock(&mutex);
        }
        pause_ms = PAUSE_MS + search.n_visited * PAUSE_PER_NAME_MS;
        sleep_ms(pause_ms < PAUSE_MAX_MS ? (unsigned)pause_ms : PAUSE_MAX_MS);
    }
    return NULL;
}

void local_scan_start(const char *dir)
{
    static char copy[DB_PATH_BYTES];
    sigset_t all, before;
    pthread_t thread;
    int rc;

    snprintf(copy, sizeof copy, "%s", dir);
    sigfillset(&all); /* libuv's handler writes to a descriptor that the thread lacks */
    pthread_sigmask(SIG_SETMASK, &all, &before);
    rc = pthread_create(&thread, NULL, scan_forever, copy);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (rc != 0) {
        log_warn("local_files_not_scanned", "reason=%s hint=\"status will not list the files that "
                 "are not replicated: raise the limit on threads, and restart\"", log_quote(strerror(rc)));
    }
}

void local_scan_status(struct local_files *out)
{
    pthread_mutex_lock(&mutex);
    *out = published;
    pthread_mutex_unlock(&mutex);
    for (unsigned i = 0; i < out->n; i++) {
        plain_text(out->entries[i].name, '?');
    }
}
