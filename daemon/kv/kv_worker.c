/* The key-value worker process; kv_worker.h says how it is started.
 *
 *   main thread    reads frames, puts each request into the mailbox of its slot
 *   slot threads   one connection each: take the request, do it (kv_sql.c),
 *                  write the answer
 *
 * It is an application like any other: a client of the daemon's socket, through
 * the extension, which is compiled in. So the daemon's own process never opens
 * the replica through SQLite, whose close() would drop its locks.
 *
 * A slot has at most one request; the queue is the daemon's. Each slot opens
 * its connection when the process starts; the first one that writes makes the
 * table, and what it came to is told in STATE. A worker for SQL has neither:
 * each request opens its own connection (kv_query.h). It has one slot, so a
 * statement that is stuck can be ended with the process.
 *
 * How it ends: at the end of the stream, which is how the daemon stops it and
 * how the daemon's own death looks; and by SIGKILL when the thread that started
 * it is gone (PR_SET_PDEATHSIG). Signals that a terminal or a supervisor sends
 * to all processes of a service are ignored: the daemon needs it while it
 * drains.
 *
 * Failure modes: a frame that is none ends it (exit code 1; the daemon starts
 * another); so does memory that runs out. */
#include "daemon/kv/kv_worker.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "core/dirfile.h"
#include "core/error.h"
#include "daemon/base/log.h"
#include "daemon/base/owner.h"
#include "daemon/kv/kv_entry.h"
#include "daemon/kv/kv_limits.h"
#include "daemon/kv/kv_query.h"
#include "daemon/kv/kv_sql.h"

#define OPEN_MS 1000       /* one attempt to open while idle */
#define OPEN_PAUSE_MS 200  /* between two of them */
#define INTERRUPT_MS 50    /* while there is something to interrupt */
#define LOOK_MS 200        /* for SQL whose time is over */
#define READ_SIZE (64u << 10)

struct slot
{
    struct worker_process *w;
    struct kv_sql sql;
    pthread_t thread;
    pthread_cond_t news;
    struct buf frame; /* the request, until it is answered; else empty */
    int64_t given_up_at; /* the main thread's: since when it interrupts; 0: it does not */
};

struct worker_process
{
    pthread_mutex_t lock; /* of frames, leaving, state */
    pthread_mutex_t out;  /* of writing */
    atomic_bool stopping;
    bool leaving;
    bool any; /* SQL for any database, instead of the key-value API */
    int told; /* STATE: -1 nothing yet, 0, 1 */
    int nice; /* as it was started */
    unsigned n_slots;
    struct slot slots[KV_SLOTS];
};

/* ---- Writing ------------------------------------------------------------- */

/* Whole frames, one after the other. The end of the stream is noticed by the
 * main thread. */
static void send_frame(struct worker_process *w, const struct buf *frame)
{
    size_t sent = 0;

    pthread_mutex_lock(&w->out);
    while (sent < frame->len) {
        ssize_t n = send(KV_WORKER_FD, frame->data + sent, frame->len - sent,
                         MSG_NOSIGNAL);
        if (n < 0 && errno != EINTR) {
            break;
        }
        sent += n > 0 ? (size_t)n : 0;
    }
    pthread_mutex_unlock(&w->out);
}

static void out_of_memory(void)
{
    log_error("out_of_memory", "by=%s", KV_WORKER_NAME);
    _exit(1);
}

static void send_answer(struct worker_process *w, const struct kv_answer *a)
{
    struct buf frame;

    buf_init(&frame, KV_FRAME_MAX + KV_FRAME_HEADER);
    if (kv_encode_answer(&frame, a) != FLO_OK) {
        out_of_memory();
    }
    send_frame(w, &frame);
    buf_close(&frame);
}

/* Once per change, and nothing after it was ready. */
static void tell_state(struct worker_process *w, bool ready, const char *why)
{
    struct buf frame;
    bool news;

    pthread_mutex_lock(&w->lock);
    news = w->told != ready && w->told != 1;
    w->told = news ? ready : w->told;
    pthread_mutex_unlock(&w->lock);
    if (!news) {
        return;
    }
    buf_init(&frame, KV_FRAME_MAX);
    if (kv_encode_state(&frame, ready, why) != FLO_OK) {
        out_of_memory();
    }
    send_frame(w, &frame);
    buf_close(&frame);
}

/* ---- A slot -------------------------------------------------------------- */

static void wait_for_news(struct slot *s, int ms)
{
    struct timespec until;

    clock_gettime(CLOCK_MONOTONIC, &until);
    until.tv_nsec += (long)ms * 1000000;
    until.tv_sec += until.tv_nsec / 1000000000;
    until.tv_nsec %= 1000000000;
    pthread_cond_timedwait(&s->news, &s->w->lock, &until);
}

/* Those that write know whether the table can be used. */
static void report(struct slot *s)
{
    if (!s->w->any && kv_class_of_slot(s->sql.slot) == KV_WRITE &&
        !atomic_load(&s->w->stopping)) {
        tell_state(s->w, s->sql.db != NULL, s->sql.error);
    }
}

/* Without a request: have the connection, and then wait for one. */
static void idle(struct slot *s)
{
    struct worker_process *w = s->w;
    int rc;

    if (s->sql.db != NULL || w->any) {
        pthread_cond_wait(&s->news, &w->lock);
        return;
    }
    pthread_mutex_unlock(&w->lock);
    rc = kv_sql_open(&s->sql, kv_now() + OPEN_MS);
    report(s);
    pthread_mutex_lock(&w->lock);
    if (rc != FLO_OK && s->frame.len == 0 && !w->leaving) {
        wait_for_news(s, OPEN_PAUSE_MS);
    }
}

static void serve(struct slot *s)
{
    struct kv_frame f;
    struct kv_answer a;
    size_t n;
    int rc = kv_decode(s->frame.data, s->frame.len, &f, &n);

    assert(rc == FLO_OK && n == s->frame.len); /* main thread looked at it */
    (void)rc;
    if (f.request.limits.nice != 0) {
        /* Of this thread only: the main thread must get its turn to end the statement. */
        setpriority(PRIO_PROCESS, 0, s->w->nice + (int)f.request.limits.nice);
    }
    kv_sql_run(&s->sql, &f.request, &a);
    /* The slot is free before the daemon can know it. */
    pthread_mutex_lock(&s->w->lock);
    s->frame.len = 0;
    pthread_mutex_unlock(&s->w->lock);
    send_answer(s->w, &a);
    report(s);
}

static void *slot_main(void *arg)
{
    struct slot *s = arg;
    struct worker_process *w = s->w;

    pthread_mutex_lock(&w->lock);
    while (!w->leaving) {
        if (s->frame.len == 0) {
            idle(s);
            continue;
        }
        pthread_mutex_unlock(&w->lock);
        serve(s);
        pthread_mutex_lock(&w->lock);
    }
    pthread_mutex_unlock(&w->lock);
    return NULL;
}

/* ---- Reading ------------------------------------------------------------- */

static struct slot *slot_of(struct worker_process *w, uint8_t number)
{
    return &w->slots[w->any ? 0 : number];
}

static bool put_request(struct worker_process *w, const struct kv_request *r,
                        const uint8_t *frame, size_t n)
{
    struct slot *s = slot_of(w, r->slot);
    bool ok;

    pthread_mutex_lock(&w->lock);
    ok = s->frame.len == 0 && buf_append(&s->frame, frame, n) == FLO_OK;
    if (ok && w->any) {
        s->sql.slot = r->slot;
    }
    s->given_up_at = 0;
    atomic_store(&s->sql.cancelled, false);
    pthread_cond_signal(&s->news);
    pthread_mutex_unlock(&w->lock);
    return ok;
}

static bool take_frame(struct worker_process *w, const struct kv_frame *f,
                       const uint8_t *frame, size_t n)
{
    switch (f->type) {
        case KV_REQUEST:
            return put_request(w, &f->request, frame, n);
        case KV_STOP:
            atomic_store(&w->stopping, true);
            return true;
        case KV_CANCEL:
            atomic_store(&slot_of(w, f->slot)->sql.cancelled, true);
            return true;
        default:
            return false;
    }
}

/* All whole frames in in. */
static bool take_frames(struct worker_process *w, struct buf *in)
{
    struct kv_frame f;
    size_t n = 0, at = 0;

    while (at < in->len) {
        if (kv_decode(in->data + at, in->len - at, &f, &n) != FLO_OK ||
            (n > 0 && !take_frame(w, &f, in->data + at, n))) {
            return false;
        }
        if (n == 0) {
            break;
        }
        at += n;
    }
    buf_consume(in, at);
    return true;
}

static bool is_busy(struct slot *s)
{
    bool busy;

    pthread_mutex_lock(&s->w->lock);
    busy = s->frame.len > 0;
    pthread_mutex_unlock(&s->w->lock);
    return busy;
}

static bool is_to_end(struct slot *s)
{
    long long until = atomic_load(&s->sql.until);

    return atomic_load(&s->sql.cancelled) || (until != 0 && kv_now() >= until);
}

/* Interrupt what is to be given up, and answer for a statement that is stuck. Returns how long to
 * wait until the next look. */
static int interrupt_slots(struct worker_process *w)
{
    int wait_ms = -1;

    for (unsigned i = 0; i < w->n_slots; i++) {
        struct slot *s = &w->slots[i];
        struct kv_answer a;
        bool busy = is_busy(s);

        if (atomic_load(&w->stopping) || (busy && is_to_end(s))) {
            kv_sql_interrupt(&s->sql);
            s->given_up_at = s->given_up_at != 0 ? s->given_up_at : kv_now();
            wait_ms = INTERRUPT_MS;
        } else if (busy && w->any) {
            wait_ms = LOOK_MS;
        }
        if (kv_query_abandon(&s->sql, s->given_up_at, &a)) {
            send_answer(w, &a);
        }
    }
    return wait_ms;
}

/* Something to read; until then, what waits in SQLite and is to be given up is
 * interrupted again and again, since an interrupt that comes between two
 * statements is lost. */
static void wait_for_input(struct worker_process *w)
{
    struct pollfd p = {.fd = KV_WORKER_FD, .events = POLLIN};

    while (poll(&p, 1, interrupt_slots(w)) <= 0) {
    }
}

/* Until the stream ends: true; or brings nonsense. */
static bool read_all(struct worker_process *w)
{
    struct buf in;
    bool ok = true;
    ssize_t n;

    buf_init(&in, KV_FRAME_MAX + KV_FRAME_HEADER + READ_SIZE);
    for (;;) {
        wait_for_input(w);
        if (buf_reserve(&in, READ_SIZE) != FLO_OK) {
            ok = false;
            break;
        }
        n = read(KV_WORKER_FD, in.data + in.len, READ_SIZE);
        if (n == 0 || (n < 0 && errno != EINTR && errno != EAGAIN)) {
            break;
        }
        in.len += n > 0 ? (size_t)n : 0;
        ok = take_frames(w, &in);
        if (!ok) {
            break;
        }
    }
    buf_close(&in);
    return ok;
}

/* ---- The process --------------------------------------------------------- */

/* Nothing of the daemon's is needed: what it has open without O_CLOEXEC, raft's
 * segments, must not stay open here. */
static void leave_parent(int parent)
{
    static const int ignored[] = {SIGINT, SIGTERM, SIGHUP, SIGPIPE};

    for (size_t i = 0; i < sizeof ignored / sizeof *ignored; i++) {
        signal(ignored[i], SIG_IGN);
    }
    prctl(PR_SET_NAME, KV_WORKER_NAME);
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != parent) {
        _exit(0); /* it died before the line above */
    }
    closefrom(KV_WORKER_FD + 1);
}

/* When the machine runs out of memory, the kernel shall take a statement rather than the daemon. */
static void die_first(void)
{
    int fd = open("/proc/self/oom_score_adj", O_WRONLY | O_CLOEXEC);

    if (fd >= 0) {
        dprintf(fd, "1000");
        close(fd);
    }
}

static void start_slots(struct worker_process *w, const char *path,
                        uint32_t node)
{
    pthread_condattr_t monotonic;

    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    for (unsigned i = 0; i < w->n_slots; i++) {
        struct slot *s = &w->slots[i];

        s->w = w;
        buf_init(&s->frame, KV_FRAME_MAX + KV_FRAME_HEADER);
        kv_sql_init(&s->sql, path, node, (uint8_t)i, &w->stopping);
        pthread_cond_init(&s->news, &monotonic);
        if (pthread_create(&s->thread, NULL, slot_main, s) != 0) {
            out_of_memory();
        }
    }
    pthread_condattr_destroy(&monotonic);
}

/* Threads that are in the middle of something end with the process, which for
 * what they write is the same as being killed. */
static void stop_slots(struct worker_process *w)
{
    pthread_mutex_lock(&w->lock);
    w->leaving = true;
    for (unsigned i = 0; i < w->n_slots; i++) {
        if (w->slots[i].frame.len > 0 || w->slots[i].sql.db == NULL) {
            _exit(0);
        }
        pthread_cond_signal(&w->slots[i].news);
    }
    pthread_mutex_unlock(&w->lock);
    for (unsigned i = 0; i < w->n_slots; i++) {
        pthread_join(w->slots[i].thread, NULL);
        kv_sql_close(&w->slots[i].sql);
        buf_close(&w->slots[i].frame);
    }
}

/* ---- The extension ------------------------------------------------------- */

static const struct sqlite3_api_routines *routines;

/* The table of functions that a loadable extension gets is handed to automatic
 * ones only. */
static int take_routines(sqlite3 *db, char **error,
                         const struct sqlite3_api_routines *api)
{
    (void)db;
    (void)error;
    routines = api;
    return SQLITE_OK;
}

/* As sqlite3_load_extension does it, but for the loading. */
static bool load_extension(kv_extension extension)
{
    void (*take)(void) = (void (*)(void))take_routines;
    sqlite3 *db = NULL;
    char *error = NULL;
    int rc = sqlite3_auto_extension(take);

    if (rc == SQLITE_OK) {
        rc = sqlite3_open(":memory:", &db);
    }
    sqlite3_cancel_auto_extension(take);
    if (rc == SQLITE_OK && extension != NULL) {
        rc = extension(db, &error, routines);
    }
    sqlite3_free(error);
    sqlite3_close(db);
    return rc == SQLITE_OK || rc == SQLITE_OK_LOAD_PERMANENTLY;
}

int kv_worker_main(int argc, char **argv, kv_extension extension)
{
    static struct worker_process w = {.lock = PTHREAD_MUTEX_INITIALIZER,
                                      .out = PTHREAD_MUTEX_INITIALIZER,
                                      .told = -1};
    char dir[DIRFILE_PATH_BYTES], name[DIRFILE_PATH_BYTES];

    if (argc != 6) {
        fputs("flotillad: " KV_WORKER_FLAG " is for flotillad itself\n",
              stderr);
        return 2;
    }
    leave_parent(atoi(argv[5]));
    log_init((unsigned)atoi(argv[3]), (enum log_level)atoi(argv[4]));
    snprintf(dir, sizeof dir, "%s", argv[2]);
    snprintf(name, sizeof name, "%s", argv[2]);
    w.any = strcmp(basename(name), KV_ANY_DATABASE) == 0;
    w.n_slots = w.any ? 1 : KV_SLOTS;
    w.nice = getpriority(PRIO_PROCESS, 0);
    if (w.any) {
        die_first();
        kv_limits_count_json();
    }
    owner_follow(dirname(dir));
    if (!load_extension(extension)) {
        log_error("kv_extension_failed", "by=%s", KV_WORKER_NAME);
        return 1;
    }
    start_slots(&w, argv[2], (uint32_t)atoi(argv[3]));
    if (w.any) {
        tell_state(&w, true, "");
    }
    if (!read_all(&w)) {
        log_error("kv_protocol", "by=%s", KV_WORKER_NAME);
        _exit(1);
    }
    stop_slots(&w);
    return 0;
}
