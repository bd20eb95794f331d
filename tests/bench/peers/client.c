/* client: the client of tests/bench/run and tests/bench/peers/run. It does the same work with
 * each peer, through a driver, in processes that start at one gate, and prints one
 * line of JSON (tests/bench/harness.h says how it measures).
 *
 *   client write DRIVER [-p PROCS] [-t SECONDS] [-b BYTES] [-r ROWS] TARGET…
 *       transactions of ROWS new rows of BYTES; with -n N each is one of the first N
 *       rows that fill has written, written anew
 *   client read  DRIVER [-l] [-p PROCS] [-t SECONDS] -n ROWS TARGET…
 *       point reads of a random one of ROWS rows; -l: linearizable
 *   client fill  DRIVER -n ROWS [-f FIRST] [-r ROWS] [-b BYTES] TARGET…
 *       rows FIRST and up, which read can read, or once more if they are there
 *
 *   client drivers
 *       their names
 *
 *   -e SO   flotilla.so         -s FULL|NORMAL   plain SQLite
 *   -x      a transaction is BEGIN, one INSERT a row, COMMIT. Without it, one row is one
 *           INSERT, and with the drivers rqlite and libsql so are many rows
 *   -P      PRAGMA flotilla_pipeline = on
 *   -T MS   give a request up after so long, its outcome unknown
 *   -w WORK with sqlite and postgresql, a write is SQL as ORMs send it. insert: one INSERT;
 *           returning: the same with RETURNING; transfer: BEGIN, SELECT and UPDATE of one of
 *           100,000 rows of "account", INSERT, COMMIT
 *   -W MS   write for so long before the gate      -z MS   pause between writes
 *   -N FILE a network namespace; of several, process i enters the i-th
 *
 * Drivers: sqlite (also Flotilla), dqlite, demo (go-dqlite's), rqlite, libsql (sqld,
 * and Flotilla over HTTP), etcd if this was built with libnghttp2, postgresql if with libpq;
 * disk, disk-append: bare writes.
 * Process i begins with the i-th TARGET; when a node refuses it as the wrong
 * one, or is gone, it takes the next.
 *
 * A write that is refused ("busy" in the result: SQLITE_BUSY, or what a peer
 * has for it) is tried again after a pause, until 10 s have passed; its latency is
 * that of all tries and pauses. The pauses are those of SQLite's own busy
 * handler, 1 to 100 ms, each between a half and all of it, because processes
 * that sleep equally long meet again. A write with an unknown outcome is
 * counted and not repeated; the next is another row.
 *
 * "traffic_bytes" is what went between the clients and their nodes, with TCP
 * and IP headers, for the caller to take off what it counted on the loopback.
 *
 * Rows are random text, so that nothing can be compressed much. */
#include "tests/bench/peers/client.h"

#include <fcntl.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <sched.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "tests/bench/harness.h"

#define OPERATION_S 10 /* until a write is given up */
#define ERRORS_MAX 100 /* then it is not a benchmark any more */
#define HEADER_BYTES 52 /* IP, TCP and its time stamps */

struct options
{
    const char *verb;
    const struct driver *driver;
    unsigned procs, bytes, rows_per_txn;
    uint64_t rows, first;
    double seconds;
    char **targets;
    unsigned n_targets;
    const char *work;
    unsigned warm_ms, pause_ms;
    const char *hosts[HARNESS_PROCS_MAX];
    unsigned n_hosts;
};

/* One process. */
struct session
{
    struct result *r;
    unsigned target;
    void *connection;
    uint64_t random;
    struct row *rows;
    char *bodies;
};

struct settings settings = {.request_ms = 10000};
char client_error[200];

static struct options opt;

/* ---- For the drivers ----------------------------------------------------- */

enum outcome client_failure(enum outcome outcome, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    vsnprintf(client_error, sizeof client_error, format, args);
    va_end(args);
    return outcome;
}

uint64_t client_unique(void)
{
    static uint64_t base, n;

    if (base == 0) {
        base = harness_seed();
    }
    return base + n++;
}

void text_clear(struct text *t)
{
    t->len = 0;
}

void text_add(struct text *t, const void *bytes, size_t n)
{
    if (t->len + n + 1 > t->cap) {
        t->cap = 2 * (t->len + n + 1);
        t->base = realloc(t->base, t->cap);
        if (t->base == NULL) {
            harness_die("request", "out of memory");
        }
    }
    memcpy(t->base + t->len, bytes, n);
    t->len += n;
    t->base[t->len] = '\0';
}

void text_print(struct text *t, const char *format, ...)
{
    char small[512];
    va_list args;
    int n;

    va_start(args, format);
    n = vsnprintf(small, sizeof small, format, args);
    va_end(args);
    if (n < 0 || n >= (int)sizeof small) {
        harness_die("request", "a part of it is too long");
    }
    text_add(t, small, (size_t)n);
}

void text_insert(struct text *t, const struct row *rows, unsigned n)
{
    bool named = rows[0].id != 0;

    text_print(t, "%s VALUES ", named ? "REPLACE INTO point(id, body)" : "INSERT INTO load(body)");
    for (unsigned i = 0; i < n; i++) {
        text_print(t, "%s%s", i > 0 ? "," : "", named ? "(?,?)" : "(?)");
    }
}

/* ---- One connection after the other -------------------------------------- */

static uint64_t tcp_bytes(int fd)
{
    struct tcp_info info = {0};
    socklen_t n = sizeof info;

    if (fd < 0 || getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &n) != 0) {
        return 0;
    }
    return info.tcpi_bytes_acked + info.tcpi_bytes_received +
           HEADER_BYTES * ((uint64_t)info.tcpi_segs_in + info.tcpi_segs_out);
}

static void nap_ms(double ms)
{
    struct timespec t = {.tv_sec = (time_t)(ms / 1000)};

    t.tv_nsec = (long)((ms - 1000.0 * (double)t.tv_sec) * 1e6);
    nanosleep(&t, NULL);
}

static void hang_up(struct session *s)
{
    if (s->connection != NULL) {
        s->r->traffic_bytes += tcp_bytes(opt.driver->fd(s->connection));
        opt.driver->close(s->connection);
        s->connection = NULL;
    }
}

static bool connected(struct session *s)
{
    if (s->connection == NULL) {
        s->connection = opt.driver->open(opt.targets[s->target]);
    }
    return s->connection != NULL;
}

static void move_on(struct session *s)
{
    hang_up(s);
    s->target = (s->target + 1) % opt.n_targets;
    s->r->reconnects++;
}

static void pause_after_refusal(struct session *s, unsigned tries)
{
    static const uint8_t ms[] = {1, 2, 5, 10, 15, 20, 25, 25, 25, 50, 50, 100};
    unsigned last = sizeof ms - 1;
    double part = (double)(harness_prng(&s->random) % 1024) / 2048 + 0.5;

    nap_ms(ms[tries < last ? tries : last] * part);
}

/* ---- One operation ------------------------------------------------------- */

static void note_refusal(struct result *r, uint64_t waited_ns)
{
    if (r->busy == 0 || waited_ns < r->busy_soonest_ns) {
        r->busy_soonest_ns = waited_ns;
    }
    r->busy++;
}

static const struct dialect *dialect(void)
{
#ifdef HAVE_LIBPQ
    if (opt.driver == &driver_postgresql) {
        return &dialect_postgresql;
    }
#endif
    return opt.driver == &driver_sqlite ? &dialect_sqlite : NULL;
}

static enum outcome try_once(struct session *s, unsigned n, uint64_t id)
{
    if (!connected(s)) {
        return MOVED;
    }
    if (opt.work != NULL) {
        return orm_write(dialect(), s->connection, opt.work, s->bodies, harness_prng(&s->random));
    }
    return n > 0 ? opt.driver->write(s->connection, s->rows, n)
                 : opt.driver->read(s->connection, id);
}

/* A write of n rows, or with n = 0 a read; again and again until it is done, or
 * known not to be. */
static bool operate(struct session *s, unsigned n, uint64_t id)
{
    uint64_t began = harness_now_ns();
    uint64_t until = began + OPERATION_S * 1000000000ull;

    for (unsigned tries = 0; began < until; tries++, began = harness_now_ns()) {
        switch (try_once(s, n, id)) {
        case DONE:
            s->r->acknowledged += n > 0 ? n : 1;
            return true;
        case REFUSED:
            note_refusal(s->r, harness_now_ns() - began);
            pause_after_refusal(s, tries);
            break;
        case MOVED:
            move_on(s);
            nap_ms(tries < opt.n_targets ? 1 : 20);
            break;
        case UNKNOWN:
            s->r->unknown++;
            harness_error(s->r, UNKNOWN, client_error);
            move_on(s);
            nap_ms(10); /* not a thousand of them while there is no leader */
            return false;
        case FAILED:
            s->r->errors++;
            harness_error(s->r, FAILED, client_error);
            return false;
        }
    }
    s->r->errors++;
    harness_error(s->r, REFUSED, client_error);
    return false;
}

/* Of the ids from first on; first = 0: new ones. */
static void rows_choose(struct session *s, uint64_t first)
{
    static const char letters[] =
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

    for (unsigned i = 0; i < opt.rows_per_txn; i++) {
        char *body = s->bodies + (size_t)i * (opt.bytes + 1);
        for (unsigned k = 0; k < opt.bytes; k++) {
            body[k] = letters[harness_prng(&s->random) >> 58];
        }
        body[opt.bytes] = '\0';
        s->rows[i] = (struct row){first == 0 ? 0 : first + i, body};
    }
}

/* ---- One process --------------------------------------------------------- */

static void enter_host(const char *namespace)
{
    int fd = open(namespace, O_RDONLY | O_CLOEXEC);

    if (fd < 0 || setns(fd, CLONE_NEWNET) != 0) {
        harness_die(namespace, "cannot enter this network namespace");
    }
    close(fd);
}

static struct session session_start(unsigned i, struct result *r)
{
    struct session s = {.r = r, .target = i % opt.n_targets,
                        .random = harness_seed()};

    if (opt.n_hosts > 0) {
        enter_host(opt.hosts[i % opt.n_hosts]);
    }
    s.rows = calloc(opt.rows_per_txn, sizeof *s.rows);
    s.bodies = calloc(opt.rows_per_txn, opt.bytes + 1);
    if (s.rows == NULL || s.bodies == NULL) {
        harness_die("rows", "out of memory");
    }
    return s;
}

static void session_end(struct session *s)
{
    hang_up(s);
    free(s->rows);
    free(s->bodies);
}

static uint64_t any_row(struct session *s)
{
    return opt.rows == 0 ? 0 : harness_prng(&s->random) % opt.rows + 1;
}

static void work_write(unsigned i, struct result *r)
{
    struct session s = session_start(i, r);
    uint64_t begin = harness_now_ns();

    do {
        rows_choose(&s, any_row(&s));
    } while (operate(&s, opt.rows_per_txn, 0) && (harness_now_ns() - begin) / 1000000 < opt.warm_ms);
    harness_gate();
    while (!harness_over() && r->errors < ERRORS_MAX) {
        if (opt.pause_ms > 0) {
            nap_ms(opt.pause_ms);
        }
        rows_choose(&s, any_row(&s));
        begin = harness_now_ns();
        if (operate(&s, opt.rows_per_txn, 0)) {
            harness_success(r, begin);
        }
    }
    session_end(&s);
}

static void work_read(unsigned i, struct result *r)
{
    struct session s = session_start(i, r);
    uint64_t begin;

    for (unsigned k = 0; k < 20; k++) {
        if (!operate(&s, 0, any_row(&s))) {
            break; /* twenty timeouts would keep the gate closed for too long */
        }
    }
    harness_gate();
    while (!harness_over() && r->errors < ERRORS_MAX) {
        begin = harness_now_ns();
        if (operate(&s, 0, any_row(&s))) {
            harness_success(r, begin);
        }
    }
    session_end(&s);
}

static int fill(void)
{
    static struct result r;
    struct session s = session_start(0, &r);
    uint64_t begin = harness_now_ns(), end = opt.first + opt.rows;
    uint64_t left, began, slowest = 0;

    for (uint64_t id = opt.first; id < end; id += opt.rows_per_txn) {
        began = harness_now_ns();
        left = end - id;
        opt.rows_per_txn = left < opt.rows_per_txn ? (unsigned)left
                                                   : opt.rows_per_txn;
        rows_choose(&s, id);
        if (!operate(&s, opt.rows_per_txn, 0)) {
            harness_die("fill", r.error);
        }
        began = harness_now_ns() - began;
        slowest = began > slowest ? began : slowest;
    }
    session_end(&s);
    printf("{\"rows\": %llu, \"seconds\": %.3f, \"slowest_ms\": %.1f, "
           "\"busy\": %llu}\n",
           (unsigned long long)opt.rows,
           (double)(harness_now_ns() - begin) / 1e9, (double)slowest / 1e6,
           (unsigned long long)r.busy);
    return 0;
}

/* ---- Command line -------------------------------------------------------- */

static int usage(void)
{
    fprintf(stderr, "usage: client write|read|fill DRIVER [-p PROCS] "
                    "[-t SECONDS] [-b BYTES] [-r ROWS] [-n ROWS] [-f FIRST] "
                    "[-l] [-x] [-P] [-e SO] [-s FULL|NORMAL] [-T MS] "
                    "[-w WORK] [-W MS] [-z MS] [-N FILE]... TARGET...\n"
                    "see the head of tests/bench/peers/client.c\n");
    return 2;
}

static const struct driver *const drivers[] = {
#ifdef HAVE_NGHTTP2
    &driver_etcd,
#endif
#ifdef HAVE_LIBPQ
    &driver_postgresql,
#endif
    &driver_sqlite, &driver_dqlite, &driver_demo, &driver_rqlite, &driver_libsql,
    &driver_disk, &driver_disk_append};
#define N_DRIVERS (sizeof drivers / sizeof *drivers)

static const struct driver *driver_find(const char *name)
{
    for (size_t i = 0; i < N_DRIVERS; i++) {
        if (strcmp(drivers[i]->name, name) == 0) {
            return drivers[i];
        }
    }
    return NULL;
}

static int drivers_print(void)
{
    for (size_t i = 0; i < N_DRIVERS; i++) {
        puts(drivers[i]->name);
    }
    return 0;
}

static bool options_good(void)
{
    const char *level = settings.synchronous;

    return opt.driver != NULL && opt.n_targets > 0 && opt.procs >= 1 &&
           opt.procs <= HARNESS_PROCS_MAX && opt.bytes >= 1 &&
           opt.bytes <= BODY_MAX && opt.seconds > 0 && opt.rows_per_txn >= 1 &&
           opt.rows_per_txn <= ROWS_MAX && settings.request_ms > 0 &&
           opt.first > 0 && (opt.rows > 0 || strcmp(opt.verb, "write") == 0) &&
           (opt.work != NULL ? dialect() != NULL && strcmp(opt.verb, "write") == 0
                             : opt.driver->write != NULL) &&
           opt.n_hosts <= HARNESS_PROCS_MAX &&
           (level == NULL || strcmp(level, "FULL") == 0 ||
            strcmp(level, "NORMAL") == 0);
}

static bool option_take(int c)
{
    switch (c) {
    case 'b': opt.bytes = (unsigned)strtoul(optarg, NULL, 10); break;
    case 'e': settings.extension = optarg; break;
    case 'f': opt.first = strtoull(optarg, NULL, 10); break;
    case 'l': settings.linearizable = true; break;
    case 'n': opt.rows = strtoull(optarg, NULL, 10); break;
    case 'p': opt.procs = (unsigned)strtoul(optarg, NULL, 10); break;
    case 'P': settings.pipeline = true; break;
    case 'r': opt.rows_per_txn = (unsigned)strtoul(optarg, NULL, 10); break;
    case 's': settings.synchronous = optarg; break;
    case 't': opt.seconds = strtod(optarg, NULL); break;
    case 'T': settings.request_ms = (unsigned)strtoul(optarg, NULL, 10); break;
    case 'x': settings.explicit = true; break;
    case 'N': opt.hosts[opt.n_hosts++ % HARNESS_PROCS_MAX] = optarg; break;
    case 'w': opt.work = optarg; break;
    case 'W': opt.warm_ms = (unsigned)strtoul(optarg, NULL, 10); break;
    case 'z': opt.pause_ms = (unsigned)strtoul(optarg, NULL, 10); break;
    default: return false;
    }
    return true;
}

int main(int argc, char **argv)
{
    int c;

    harness_init("client");
    if (argc == 2 && strcmp(argv[1], "drivers") == 0) {
        return drivers_print();
    }
    if (argc < 3) {
        return usage();
    }
    opt = (struct options){.verb = argv[1], .driver = driver_find(argv[2]),
                           .procs = 1, .bytes = 100, .rows_per_txn = 1,
                           .first = 1, .seconds = 1};
    while ((c = getopt(argc - 2, argv + 2, "b:e:f:ln:p:Pr:s:t:T:xN:w:W:z:")) != -1) {
        if (!option_take(c)) {
            return usage();
        }
    }
    opt.targets = argv + 2 + optind;
    opt.n_targets = (unsigned)(argc - 2 - optind);
    if (!options_good()) {
        return usage();
    }
    if (strcmp(opt.verb, "fill") == 0) {
        return fill();
    }
    return strcmp(opt.verb, "write") == 0
               ? harness_run(opt.procs, opt.seconds, work_write)
           : strcmp(opt.verb, "read") == 0
               ? harness_run(opt.procs, opt.seconds, work_read)
               : usage();
}
