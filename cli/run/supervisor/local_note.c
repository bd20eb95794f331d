/* See local_note.h. */
#include "cli/run/supervisor/local_note.h"

#include <inttypes.h>
#include <pthread.h>

#include "cli/base/cli.h"
#include "lib/base/clock.h"
#include "lib/base/plain_text.h"
#include "cli/run/written.h"

#define PAUSE_MS 1000
#define NAMES_PER_PAUSE_MS 2 /* a larger directory is read less often */
#define OUTSIDE_LOOKS 3 /* a program may open a cache before its main database */
#define FINISH_MS 2000
#define FINISH_LEASED_MS 250

enum phase { PHASE_OFF, PHASE_WATCHING, PHASE_FINISHING, PHASE_DONE };

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;
static _Atomic enum phase phase;
static unsigned finish_ms;
static const char *node_dir; /* of a program with a lease; or NULL */

/* What has been said about one node's directory. */
struct told
{
    struct local_files list;
    bool is_full;
};

static void enter(enum phase next)
{
    pthread_mutex_lock(&mutex);
    phase = next;
    pthread_cond_broadcast(&changed);
    pthread_mutex_unlock(&mutex);
}

static bool await(enum phase wanted, uint64_t ms)
{
    struct timespec until = uptime_after(ms);

    pthread_mutex_lock(&mutex);
    while (phase != wanted && pthread_cond_clockwait(&changed, &mutex, CLOCK_MONOTONIC, &until) == 0) {
    }
    pthread_mutex_unlock(&mutex);
    return phase == wanted;
}

static void tell(struct told *told, const char *dir, const struct local_files *found)
{
    bool is_first = told->list.n == 0;

    told->is_full = found->omitted.n_files > 0;
    for (unsigned i = 0; i < found->n; i++) {
        const struct local_entry *e = &found->entries[i];

        if (local_files_cover(&told->list, e->name)) {
            continue;
        }
        if (told->list.n == LOCAL_FILES_MAX) {
            told->is_full = true;
            break;
        }
        local_files_add(&told->list, e);
        if (e->n_files > 1) {
            complain("not replicated: %s/%s (%" PRIu64 " files)", dir, e->name, e->n_files);
        } else {
            complain("not replicated: %s/%s", dir, e->name);
        }
    }
    if (told->is_full) {
        complain("more files in %s are not replicated, too many to name", dir);
    }
    if (is_first && told->list.n > 0) {
        complain("the program will not find such files on another node: see " LOCAL_FILES_MANUAL
                 " (--quiet hides this)");
    }
}

static void tell_if_outside(bool is_last)
{
    static unsigned n_looks;
    char database[DB_PATH_BYTES];

    if (node_dir == NULL || n_looks == OUTSIDE_LOOKS || !written_only_outside(database)) {
        return;
    }
    if (++n_looks == OUTSIDE_LOOKS || is_last) {
        plain_text(database, '?');
        complain("not replicated: %s. So far all of the program's databases are outside the node's directory, "
                 "so another node would start without them: keep them below %s (--quiet hides this)",
                 database, node_dir);
    }
}

/* Looks again even if the program has opened nothing new, since it may fill an empty file later. */
static void *watch_files(void *unused)
{
    static struct told told[WRITTEN_NODES_MAX];
    static struct local_files found;
    char dir[DB_PATH_BYTES];
    struct local_search search = {
        .dir = dir, .choose = written_choose, .may_open = local_files_isolate_thread()};

    for (bool is_last = false; !is_last;) {
        is_last = await(PHASE_FINISHING, PAUSE_MS + search.n_visited / NAMES_PER_PAUSE_MS);
        search.n_visited = 0;
        tell_if_outside(is_last);
        for (unsigned i = 0; i < WRITTEN_NODES_MAX; i++) {
            search.known = is_last ? NULL : &told[i].list;
            if (!told[i].is_full && written_node(i, dir) && local_files_find(&search, &found)) {
                tell(&told[i], dir, &found);
            }
        }
    }
    enter(PHASE_DONE);
    return unused;
}

void local_note_start(const struct run *run)
{
    pthread_t thread;

    if (run->is_quiet || !written_create(!run->by_seccomp)) {
        return;
    }
    node_dir = run->node_dir;
    finish_ms = run->name != NULL ? FINISH_LEASED_MS : FINISH_MS;
    if (pthread_create(&thread, NULL, watch_files, NULL) == 0) {
        pthread_detach(thread);
        enter(PHASE_WATCHING);
    }
}

void local_note_finish(int64_t left_ms)
{
    if (phase == PHASE_WATCHING && left_ms > 0) {
        enter(PHASE_FINISHING);
        (void)await(PHASE_DONE, left_ms < finish_ms ? (uint64_t)left_ms : finish_ms);
    }
}
