/* flotilla-archiver: sends a node's history to the archive. The leader's flotillad starts it:
 *
 *   flotilla-archiver DIRECTORY URL KEYS-FILE KEEP-SECONDS MIN-FREE-BYTES PARENT-PID
 *
 * Its standard input is a socket, on which both say lines.
 *
 *   flotillad   NAME           this database's track has changed
 *               /TIME          a mark: the tracks have all that was committed before this time
 *               /end           send what is left, and end
 *   archiver    sent TIME      the archive has all that was committed before this time
 *               error TEXT     something cannot be sent; without a text: that is over
 *               damaged NAME   this track needs a new base
 *               note TEXT      for the log
 *
 * The main thread keeps a task for each database, and says whose turn it is. SENDERS threads run
 * their feeds (feed.h). KEEPERS more do what takes long: whole copies, and pruning. Whatever fails
 * is tried again. If the keys are refused, the process ends, and the next one reads them anew. */
#include <curl/curl.h>
#include <dirent.h>
#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/fsuid.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include "archive/feed.h"
#include "core/clock.h"
#include "core/error.h"
#include "core/name_list.h"
#include "core/plain_text.h"

#define SENDERS 8
#define KEEPERS 2
#define AWAKE_MAX 128          /* feeds that keep their drafts although they are small */
#define SMALL_BYTES (4u << 20) /* of a track that is soon read again */
#define REST_AFTER_US (600 * SECOND_US)
#define RETRY_US SECOND_US
#define PARCEL_WAIT_US (60 * SECOND_US)
#define KEEPER_RETRY_US (10 * SECOND_US)
#define FAILED_PAUSE_MS 100 /* so that thousands of databases do not fail at full speed */
#define DAY_US (86400 * SECOND_US)
#define NEVER INT64_MAX
#define NICE 10

enum work { SENDING, KEEPING, WORKS };

struct task
{
    struct feed feed; /* first; its sender's while it is sending */
    bool is_at[WORKS];
    int64_t due_us[WORKS];
    char *error[WORKS]; /* owned; NULL: the last attempt has worked */

    bool is_pending;     /* the archive may lack something of it */
    bool is_changed;     /* since its last turn began */
    int64_t complete_us; /* while pending: it lacks nothing from before; 0: not looked at yet */
    int64_t turn_us;     /* the mark of its last turn */
    unsigned n_lines;
    struct track_file copy; /* to be sent; serial 0: none */
    unsigned copy_line;
    char name[];
};

static struct
{
    const char *dir;
    char temporary[TRACK_PATH_BYTES];
    struct archive_url url;
    struct archive_keys keys;
    int64_t keep_us;
    uint64_t min_free_bytes;
    int wake_fd;

    pthread_mutex_t lock; /* of all below, of the tasks, and of what is said */
    pthread_cond_t news;
    struct name_list tasks;
    struct buf ready[WORKS]; /* pointers to tasks; the last one is next */
    unsigned n_busy, n_awake;
    int64_t mark_us, said_us;
    bool is_ending, said_error;
} all = {.lock = PTHREAD_MUTEX_INITIALIZER, .news = PTHREAD_COND_INITIALIZER, .said_error = true};

static void say(const char *word, const char *text)
{
    char line[MOMENT_WHY_BYTES];

    snprintf(line, sizeof line, "%s", text);
    plain_text(line, '?');
    if (dprintf(STDIN_FILENO, "%s %s\n", word, line) < 0) {
        _exit(1);
    }
}

static void die(const char *why)
{
    say("error", why);
    _exit(1);
}

static void *must(void *p)
{
    if (p == NULL) {
        die("flotilla-archiver is out of memory");
    }
    return p;
}

static struct task *task_of(const char *db)
{
    struct task *t = name_list_find(&all.tasks, db);

    if (t == NULL) {
        t = must(calloc(1, sizeof *t + strlen(db) + 1));
        t->feed.db = memcpy(t->name, db, strlen(db) + 1);
        t->due_us[SENDING] = t->due_us[KEEPING] = NEVER;
        must(name_list_add(&all.tasks, t) ? t : NULL);
    }
    return t;
}

/* ---- The work; both are called with the lock, and give it up meanwhile --------------------- */

static int send_task(struct task *t, struct store *s)
{
    struct feed_turn turn = {.store = s,
                             .dir = all.dir,
                             .min_free_bytes = all.min_free_bytes,
                             .mark_us = all.mark_us + (all.is_ending ? 2 * SLICE_US : 0),
                             .copy_every_us = all.keep_us < DAY_US ? all.keep_us : DAY_US};
    bool may_stay = t->feed.work != NULL || all.n_awake < AWAKE_MAX;
    int rc;

    all.n_awake -= t->feed.work != NULL;
    t->is_changed = false;
    t->turn_us = all.mark_us;
    turn.mark_us = t->is_pending ? turn.mark_us
                                 : wall_us(); /* marks come only while something changes */
    pthread_mutex_unlock(&all.lock);
    rc = feed_send(&t->feed, &turn);
    if (!may_stay && feed_waking_bytes(&t->feed) < SMALL_BYTES) {
        feed_rest(&t->feed);
    }
    pthread_mutex_lock(&all.lock);
    all.n_awake += t->feed.work != NULL;
    t->n_lines = t->feed.number;
    if (turn.note[0] != '\0' && rc == FLO_OK) {
        say("note", turn.note);
    }
    if (turn.is_damaged) {
        say("damaged", t->name);
    }
    if (turn.copy.serial != 0) {
        t->copy = turn.copy;
        t->copy_line = t->feed.number;
    }
    t->due_us[KEEPING] = turn.needs_pruning || turn.copy.serial != 0 ? 0 : t->due_us[KEEPING];
    t->due_us[SENDING] = turn.has_more ? 0 : turn.again_us != 0 ? turn.again_us : NEVER;
    if (rc == FLO_OK) {
        t->is_pending = t->is_changed || turn.unsent_us != 0 || turn.has_more;
        t->complete_us = turn.unsent_us != 0 && turn.unsent_us <= t->turn_us ? turn.unsent_us - 1
                                                                             : t->turn_us;
    }
    return rc;
}

static int keep_task(struct task *t, struct store *s)
{
    struct track_file copy = t->copy;
    unsigned n_lines = t->n_lines;
    int64_t next_us = NEVER;
    struct ltx_head head;
    struct line l;
    int sent = FLO_OK, rc;

    line_init(&l, s, t->name, t->copy_line);
    t->due_us[KEEPING] = NEVER;
    pthread_mutex_unlock(&all.lock);
    if (copy.serial != 0) {
        sent = feed_send_copy(&l, all.dir, t->name, &copy, &head);
    }
    rc = sent == FLO_CORRUPT || sent == FLO_NOTFOUND ? FLO_OK : sent; /* the next one will do */
    for (unsigned number = 1; number <= n_lines && rc == FLO_OK; number++) {
        int64_t us;

        line_init(&l, s, t->name, number);
        rc = line_prune(&l, wall_us() - all.keep_us, &us);
        next_us = rc == FLO_OK && us < next_us ? us : next_us;
    }
    pthread_mutex_lock(&all.lock);
    if (sent == FLO_CORRUPT) {
        say("damaged", t->name);
    }
    if (t->copy.serial == copy.serial && (sent == FLO_OK || rc == FLO_OK)) {
        t->copy.serial = 0;
    }
    if (next_us != NEVER && next_us + all.keep_us < t->due_us[KEEPING]) {
        t->due_us[KEEPING] = next_us + all.keep_us;
    }
    return rc;
}

/* Other nodes may commit a large transaction before this one has all of it. */
static bool awaits_parcel(const struct task *t, int rc)
{
    return rc == FLO_BUSY && wall_us() - t->complete_us < PARCEL_WAIT_US;
}

static void *work(void *arg)
{
    enum work kind = *(const enum work *)arg;
    struct buf *ready = &all.ready[kind];
    struct store s;

    store_init(&s, &all.url, &all.keys, all.temporary);
    s.is_writer = true;
    pthread_mutex_lock(&all.lock);
    for (;;) {
        struct task *t;
        int rc;

        while (ready->len == 0) {
            pthread_cond_wait(&all.news, &all.lock);
        }
        ready->len -= sizeof t;
        memcpy(&t, ready->data + ready->len, sizeof t);
        t->is_at[kind] = true;
        all.n_busy += kind == SENDING;
        rc = kind == SENDING ? send_task(t, &s) : keep_task(t, &s);
        all.n_busy -= kind == SENDING;
        t->is_at[kind] = false;
        free(t->error[kind]);
        t->error[kind] = rc != FLO_OK && !awaits_parcel(t, rc) ? must(strdup(s.why)) : NULL;
        if (rc == FLO_IDENTITY && kind == SENDING) {
            die(s.why);
        }
        if (ready->len == 0 && all.n_busy == 0) {
            eventfd_write(all.wake_fd, 1);
        }
        if (rc != FLO_OK) {
            t->due_us[kind] = wall_us() + (kind == SENDING ? RETRY_US : KEEPER_RETRY_US);
            pthread_mutex_unlock(&all.lock);
            sleep_ms(FAILED_PAUSE_MS);
            pthread_mutex_lock(&all.lock);
        }
    }
    return NULL;
}

/* ---- Whose turn it is ---------------------------------------------------------------------- */

static bool is_due(const struct task *t, enum work kind, int64_t now_us)
{
    bool has_news = kind == SENDING && t->is_pending && t->error[kind] == NULL &&
                    t->turn_us < all.mark_us;

    return !t->is_at[kind] && (has_news || now_us >= t->due_us[kind]);
}

/* What has changed comes before what is only to be looked at, and the oldest change first. */
static int least_urgent_first(const void *a, const void *b)
{
    const struct task *x = *(struct task *const *)a, *y = *(struct task *const *)b;
    bool x_waits = x->is_changed || x->complete_us != 0,
         y_waits = y->is_changed || y->complete_us != 0;

    return x_waits != y_waits ? x_waits - y_waits
                              : (x->turn_us < y->turn_us) - (x->turn_us > y->turn_us);
}

static void tell(int64_t complete_us, const char *error)
{
    char time[24];

    if (complete_us > all.said_us) {
        all.said_us = complete_us;
        snprintf(time, sizeof time, "%" PRId64, complete_us);
        say("sent", time);
    }
    if (error != NULL || (all.said_error && complete_us > 0)) {
        all.said_error = error != NULL;
        say("error", error != NULL ? error : "");
    }
}

static void plan(void)
{
    int64_t now_us = wall_us(), complete_us = all.mark_us;
    const char *error = NULL;
    bool is_pending = false;

    all.ready[SENDING].len = all.ready[KEEPING].len = 0;
    for (size_t i = 0; i < all.tasks.n; i++) {
        struct task *t = all.tasks.items[i];

        for (enum work kind = SENDING; kind < WORKS; kind++) {
            if (is_due(t, kind, now_us) && buf_append(&all.ready[kind], &t, sizeof t) != FLO_OK) {
                must(NULL);
            }
            error = error != NULL ? error : t->error[kind];
        }
        if (t->is_pending) {
            is_pending = true;
            complete_us = t->complete_us < complete_us ? t->complete_us : complete_us;
        } else if (!t->is_at[SENDING] && t->feed.work != NULL &&
                   now_us - t->turn_us > REST_AFTER_US) {
            feed_rest(&t->feed);
            all.n_awake--;
        }
    }
    if (all.ready[SENDING].len > 0) {
        qsort(all.ready[SENDING].data, all.ready[SENDING].len / sizeof(void *), sizeof(void *),
              least_urgent_first);
    }
    if (all.ready[SENDING].len + all.ready[KEEPING].len > 0) {
        pthread_cond_broadcast(&all.news);
    }
    tell(complete_us, error);
    if (all.is_ending && !is_pending) {
        _exit(0);
    }
}

/* ---- What the daemon says ------------------------------------------------------------------ */

static void take_line(const char *line)
{
    struct task *t;

    if (strcmp(line, "/end") == 0) {
        all.is_ending = true;
        all.mark_us++;
    } else if (line[0] == '/') {
        int64_t mark_us = strtoll(line + 1, NULL, 10);

        all.said_us = mark_us < all.said_us ? 0 : all.said_us; /* the clock was set back */
        for (size_t i = 0; mark_us <= all.mark_us && i < all.tasks.n; i++) {
            ((struct task *)all.tasks.items[i])->turn_us = 0;
        }
        all.mark_us = mark_us;
    } else if (db_name_valid(line)) {
        t = task_of(line);
        t->complete_us = t->is_pending ? t->complete_us : all.mark_us;
        t->is_pending = t->is_changed = true;
    }
}

static void listen_to_daemon(void)
{
    struct pollfd fds[] = {{.fd = STDIN_FILENO, .events = POLLIN},
                           {.fd = all.wake_fd, .events = POLLIN}};
    char in[1 << 16], *line, *end;
    size_t n = 0;

    for (;;) {
        bool has_input = poll(fds, 2, 1000) > 0 && fds[0].revents != 0;
        ssize_t got = has_input ? read(STDIN_FILENO, in + n, sizeof in - n) : 0;
        eventfd_t count;

        if (has_input && got <= 0) {
            _exit(0);
        }
        eventfd_read(all.wake_fd, &count);
        n += (size_t)got;
        pthread_mutex_lock(&all.lock);
        for (line = in; (end = memchr(line, '\n', n)) != NULL; line = end + 1) {
            *end = '\0';
            n -= (size_t)(end + 1 - line);
            take_line(line);
        }
        memmove(in, line, n);
        if (all.mark_us != 0) {
            plan();
        }
        pthread_mutex_unlock(&all.lock);
    }
}

/* ---- The start ----------------------------------------------------------------------------- */

static int found_line(void *data, const char *db, unsigned number)
{
    struct task *t = task_of(db);

    (void)data;
    t->n_lines = t->feed.number = number > t->n_lines ? number : t->n_lines;
    t->due_us[KEEPING] = 0;
    return FLO_OK;
}

/* In order, so that each is added at the end of the list. */
static void find_tracks(void)
{
    char path[TRACK_PATH_BYTES], db[DB_NAME_MAX + 1];
    struct dirent **entries = NULL;
    int n;

    snprintf(path, sizeof path, "%s/" TRACKS_DIRECTORY, all.dir);
    n = scandir(path, &entries, NULL, alphasort); /* a new node has none yet */
    for (int i = 0; i < n; i++) {
        if (track_database(entries[i]->d_name, db)) {
            task_of(db)->is_pending = true;
        }
        free(entries[i]);
    }
    free(entries);
}

/* Signals for all processes of a service are ignored: the daemon needs it while it drains. */
static void leave_parent(pid_t parent)
{
    static const int ignored[] = {SIGINT, SIGTERM, SIGHUP, SIGPIPE};

    for (size_t i = 0; i < sizeof ignored / sizeof *ignored; i++) {
        signal(ignored[i], SIG_IGN);
    }
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != parent) {
        _exit(0);
    }
    closefrom(STDERR_FILENO + 1);
    setpriority(PRIO_PROCESS, 0, getpriority(PRIO_PROCESS, 0) + NICE);
}

/* As the daemon does (daemon/base/owner.h). The keys may be root's alone, so they are read before. */
static void act_as_owner(void)
{
    struct stat st;

    if (geteuid() == 0 && stat(all.dir, &st) == 0 && st.st_uid != 0) {
        setfsgid(st.st_gid);
        setfsuid(st.st_uid);
        prctl(PR_SET_PDEATHSIG, SIGKILL); /* that has cleared it */
    }
}

int main(int argc, char **argv)
{
    static enum work kinds[] = {SENDING, KEEPING};
    struct store s;

    if (argc != 7 || archive_url_parse(argv[2], &all.url) != NULL) {
        fputs("flotilla-archiver is for flotillad, which starts it; see flotillad --help\n",
              stderr);
        return 2;
    }
    leave_parent((pid_t)strtol(argv[6], NULL, 10));
    all.dir = argv[1];
    all.keep_us = strtoll(argv[4], NULL, 10) * SECOND_US;
    all.min_free_bytes = strtoull(argv[5], NULL, 10);
    snprintf(all.temporary, sizeof all.temporary, "%s/" HISTORY_DIRECTORY, all.dir);
    buf_init(&all.ready[SENDING], SIZE_MAX);
    buf_init(&all.ready[KEEPING], SIZE_MAX);
    all.wake_fd = eventfd(0, EFD_NONBLOCK);
    if (all.wake_fd < 0 || sodium_init() < 0 || curl_global_init(CURL_GLOBAL_DEFAULT) != CURLE_OK) {
        die("flotilla-archiver cannot start its libraries");
    }
    store_init(&s, &all.url, &all.keys, all.temporary);
    s.is_writer = true;
    if (all.url.is_s3 && archive_keys_read(&all.keys, argv[3], s.why) != FLO_OK) {
        die(s.why);
    }
    act_as_owner();
    find_tracks();
    if (s.methods->prepare(&s, true) != FLO_OK || lines_list(&s, found_line, NULL) != FLO_OK) {
        die(s.why);
    }
    s.methods->close(&s);
    for (unsigned i = 0; i < SENDERS + KEEPERS; i++) {
        pthread_t thread;

        if (pthread_create(&thread, NULL, work, &kinds[i >= SENDERS]) != 0) {
            die("flotilla-archiver cannot start its threads");
        }
    }
    listen_to_daemon();
}
