/* The HTTP server and the documents it makes, over real sockets.
 *
 * The server runs on a libuv loop in a thread of its own; the test asks it
 * through libcurl and, where curl is too well-behaved, through a bare socket.
 * node_status_get and node_force_resync are fakes that answer from `fake` and
 * `fake_resync_rc`, so each test says what the node would say.
 *
 * backup_begin and its kin are a fake too: a body of known bytes that comes in
 * pieces, each of them late, so that the connection is suspended all the time;
 * it can be refused, end early, or never come. */
#include <arpa/inet.h>
#include <curl/curl.h>
#include <errno.h>
#include <jansson.h>
#include <math.h>
#include <poll.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "daemon/base/descriptors.h"
#include "daemon/base/node.h"
#include "daemon/clients/drain.h"
#include "daemon/clients/node_status.h"
#include "daemon/db/backup.h"
#include "daemon/db/db.h"
#include "daemon/db/files/drop.h"
#include "daemon/db/upkeep.h"
#include "daemon/http/http.h"
#include "daemon/http/places.h"
#include "daemon/http/status_json.h"
#include "daemon/leader/membership.h"
#include "tests/unit/http_doubles.h"

/* ---- Fixture ------------------------------------------------------------- */

struct fixture
{
    uv_loop_t loop;
    uv_async_t stop;
    pthread_t thread;
    struct http *http;
    bool stopped;
    unsigned port;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct node node; /* nobody looks into it */
static struct node_status fake;
static int fake_status_rc;
static int fake_resync_rc;
static char fake_resync_text[128];
static char resync_target[300];

static struct db_status *copy_databases(const struct db_status *d, unsigned n)
{
    struct db_status *copy = calloc(n > 0 ? n : 1, sizeof *copy);

    if (copy != NULL && n > 0) {
        memcpy(copy, d, n * sizeof *d);
    }
    return copy;
}

int node_status_get(struct node *n, struct node_status *s)
{
    int rc;

    (void)n;
    pthread_mutex_lock(&lock);
    rc = fake_status_rc;
    if (rc == FLO_OK) {
        *s = fake;
        judge_node(s, &s->verdict);
        s->databases = copy_databases(fake.databases, fake.n_databases);
        for (unsigned i = 0; i < s->n_members; i++) {
            s->members[i].databases =
                copy_databases(fake.members[i].databases,
                               fake.members[i].n_databases);
        }
    }
    pthread_mutex_unlock(&lock);
    return rc;
}

int node_force_resync(struct node *n, const char *target, char *text,
                      size_t text_n)
{
    int rc;

    (void)n;
    pthread_mutex_lock(&lock);
    rc = fake_resync_rc;
    snprintf(resync_target, sizeof resync_target, "%s", target);
    snprintf(text, text_n, "%s", fake_resync_text);
    pthread_mutex_unlock(&lock);
    return rc;
}

static char adopted[100];

struct db *db_find(struct node *n, const char *name)
{
    (void)n;
    (void)name;
    return NULL;
}

uint64_t upkeep_spare_bytes(const struct upkeep *u)
{
    (void)u;
    return UINT64_MAX;
}

bool upkeep_wal_crowds_disk(const struct upkeep *u, const struct db *db)
{
    (void)u;
    (void)db;
    return false;
}

int db_order_adoption(struct node *n, const char *name, char *text, size_t text_n)
{
    (void)n;
    pthread_mutex_lock(&lock);
    snprintf(adopted, sizeof adopted, "%s", name);
    snprintf(text, text_n, "%s", fake_resync_text);
    pthread_mutex_unlock(&lock);
    return fake_resync_rc;
}

/* ---- Orders about members ------------------------------------------------- */

static struct member_order last_order;
static uint32_t last_transfer;
static int fake_order_rc;

const char *member_verb_name(enum member_verb verb)
{
    static const char *const names[] = {"add",    "promote", "demote",
                                        "remove", "replace", "address"};
    return names[verb];
}

int membership_order(struct membership *m, const struct member_order *order,
                     char *text, size_t text_n)
{
    (void)m;
    last_order = *order;
    snprintf(text, text_n, "what the leader says");
    return fake_order_rc;
}

int membership_join(struct membership *m, struct applicant *a, char *text, size_t text_n)
{
    struct member_order order = {.verb = MEMBER_ADD, .id = 4};

    a->id = order.id;
    snprintf(order.address, sizeof order.address, "%s", a->address);
    return membership_order(m, &order, text, text_n);
}

int membership_transfer(struct node *n, uint32_t to, char *text, size_t text_n)
{
    (void)n;
    last_transfer = to;
    snprintf(text, text_n, "what the leader says");
    return fake_order_rc;
}

/* The last order to drain: on, or off. */
static bool last_drain;
static uint32_t last_grace, last_duration;

int drain_order(struct node *n, bool on, uint32_t grace_ms,
                uint32_t duration_ms, char *text, size_t text_n)
{
    (void)n;
    last_drain = on;
    last_grace = grace_ms;
    last_duration = duration_ms;
    snprintf(text, text_n, "what the node says");
    return fake_order_rc;
}

/* ---- Backups that are none ----------------------------------------------- */

struct backup
{
    uv_timer_t timer;
    void (*wake)(void *data);
    void *data;
    bool open;
    bool late; /* the next piece has been waited for */
    uint64_t sent;
};

static struct
{
    int begin_rc, open_rc;
    uint32_t n_pages;  /* of 512 bytes */
    size_t piece;      /* bytes at a time, at most */
    uint64_t fail_at;  /* bytes; 0: never */
    unsigned delay_ms; /* of each piece; 0: it never comes */
    unsigned n_begun;
    unsigned n_open; /* begun and not ended */
    struct backup_want want; /* the last one begun */
    uv_loop_t *loop;
} store;

static void on_piece(uv_timer_t *timer)
{
    struct backup *b = timer->data;

    b->open = b->late = true;
    b->wake(b->data);
}

static void wake_later(struct backup *b)
{
    if (store.delay_ms > 0) {
        uv_timer_start(&b->timer, on_piece, store.delay_ms, 0);
    }
}

int backup_begin(struct node *n, const char *name, struct backup_want want,
                 void (*wake)(void *data), void *data, struct backup **out)
{
    struct backup *b;

    (void)n;
    assert_string_equal(name, "app");
    store.want = want;
    if (store.begin_rc != FLO_OK) {
        return store.begin_rc;
    }
    b = calloc(1, sizeof *b);
    assert_non_null(b);
    b->wake = wake;
    b->data = data;
    uv_timer_init(store.loop, &b->timer);
    b->timer.data = b;
    wake_later(b);
    __atomic_add_fetch(&store.n_open, 1, __ATOMIC_SEQ_CST);
    __atomic_add_fetch(&store.n_begun, 1, __ATOMIC_SEQ_CST);
    *out = b;
    return FLO_OK;
}

int backup_info(const struct backup *b, struct backup_info *out)
{
    if (!b->open) {
        return FLO_STALE;
    }
    *out = (struct backup_info){.position = {77, 0xabc},
                                .page_size = 512,
                                .n_pages = store.n_pages,
                                .bytes = (uint64_t)store.n_pages * 512};
    return store.open_rc;
}

static char byte_at(uint64_t at)
{
    return (char)('a' + at % 23);
}

ssize_t backup_read(struct backup *b, void *buf, size_t n)
{
    if (store.fail_at > 0 && b->sent >= store.fail_at) {
        return -1;
    }
    if (!b->late) {
        wake_later(b);
        return 0;
    }
    b->late = false;
    n = n < store.piece ? n : store.piece;
    for (size_t i = 0; i < n; i++) {
        ((char *)buf)[i] = byte_at(b->sent + i);
    }
    b->sent += n;
    return (ssize_t)n;
}

void backup_end(struct backup *b)
{
    __atomic_sub_fetch(&store.n_open, 1, __ATOMIC_SEQ_CST);
    uv_close((uv_handle_t *)&b->timer, (uv_close_cb)free);
}

/* Orders to drop a database end after a moment as `drop_rc` says. */
struct drop
{
    uv_timer_t timer;
    void *data;
    void (*done)(void *data, int rc, const char *text);
};

static int drop_rc;
static unsigned n_drops, n_forgotten;

static void on_dropped(uv_timer_t *timer)
{
    struct drop *d = timer->data;

    uv_close((uv_handle_t *)timer, (uv_close_cb)free);
    d->done(d->data, drop_rc, drop_rc == FLO_OK ? "app was removed" : "");
}

struct drop *drop_begin(struct node *n, const char *name, void *data,
                        void (*done)(void *data, int rc, const char *text))
{
    struct drop *d = calloc(1, sizeof *d);

    (void)n;
    assert_non_null(d);
    assert_string_equal(name, "app");
    d->data = data;
    d->done = done;
    uv_timer_init(store.loop, &d->timer);
    d->timer.data = d;
    if (drop_rc >= 0) {
        uv_timer_start(&d->timer, on_dropped, 1, 0);
    }
    __atomic_add_fetch(&n_drops, 1, __ATOMIC_SEQ_CST);
    return d;
}

void drop_forget(struct drop *d)
{
    __atomic_add_fetch(&n_forgotten, 1, __ATOMIC_SEQ_CST);
    uv_close((uv_handle_t *)&d->timer, (uv_close_cb)free);
}

/* Three nodes, this one is 1 and leads; one database at a txid and checksum
 * that a double cannot hold. */
static struct db_status databases[1];

static void fake_healthy(void)
{
    databases[0] = (struct db_status){.name = "app",
                                      .position = {UINT64_C(9007199254740993),
                                                   UINT64_C(0xfedcba98)},
                                      .page_size = 4096,
                                      .n_pages = 1000,
                                      .wal_frames = 12,
                                      .verdict = judge_replica((struct replica_facts){.state = DB_IS_GOOD}),
                                      .queued_bytes = 77,
                                      .scrub_last_ms = INT64_C(1769860800123),
                                      .scrub_round_pages = 5,
                                      .scrub_pages = 2005,
                                      .corrupt_pages = 3};
    fake = (struct node_status){.version = "1.2\"3",
                                .cluster = "flotilla",
                                .id = 1,
                                .raft_state = "leader",
                                .is_leader = true,
                                .leader_id = 1,
                                .leader_address = "127.0.0.1:7400",
                                .leader_http = "127.0.0.1:7401",
                                .term = 7,
                                .commit_index = 1234,
                                .last_applied = 1233,
                                .last_index = 1235,
                                .started_ms = INT64_C(1769860800123),
                                .live = true,
                                .has_replayed = true,
                                .leader_ready = true,
                                .n_members = 3,
                                .n_databases = 1,
                                .databases = databases};
    for (unsigned i = 0; i < 3; i++) {
        fake.members[i] = (struct member_status){.id = i + 1,
                                                 .self = i == 0,
                                                 .leader = i == 0,
                                                 .connected = true,
                                                 .role = "voter",
                                                 .last_replicated_index = 1230,
                                                 .applied_index = 1229,
                                                 .lag = 6,
                                                 .last_contact_ms = 20,
                                                 .last_latency_ms = 0.25,
                                                 .n_databases = 1,
                                                 .databases = databases};
        snprintf(fake.members[i].address, sizeof fake.members[i].address,
                 "127.0.0.1:%u", 7400 + 10 * i);
    }
    fake_status_rc = FLO_OK;
    fake_resync_rc = FLO_OK;
    fake_resync_text[0] = '\0';
}

static void fake_no_leader(void)
{
    fake.is_leader = false;
    fake.leader_id = 0;
    fake.raft_state = "candidate";
}

static void fake_follower(void)
{
    fake.is_leader = false;
    fake.leader_id = 2;
    fake.raft_state = "follower";
    snprintf(fake.leader_address, sizeof fake.leader_address,
             "127.0.0.1:7410");
    snprintf(fake.leader_http, sizeof fake.leader_http, "127.0.0.1:7411");
}

static void on_stopped(void *data)
{
    ((struct fixture *)data)->stopped = true;
}

static void on_stop(uv_async_t *async)
{
    struct fixture *f = async->data;

    http_stop(f->http, on_stopped, f);
    uv_close((uv_handle_t *)async, NULL);
}

static void *loop_thread(void *arg)
{
    uv_run(arg, UV_RUN_DEFAULT);
    return NULL;
}

/* A port that was free just now. */
static unsigned free_port(void)
{
    struct sockaddr_in a = {.sin_family = AF_INET,
                            .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t n = sizeof a;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    assert_true(fd >= 0);
    assert_int_equal(bind(fd, (struct sockaddr *)&a, n), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&a, &n), 0);
    close(fd);
    return ntohs(a.sin_port);
}

/* On a port that nobody takes between free_port and the call. */
static void start_server(struct fixture *f)
{
    char address[32], errmsg[256] = "";
    int rc = FLO_IO;

    for (unsigned i = 0; i < 5 && rc == FLO_IO; i++) {
        f->port = free_port();
        snprintf(address, sizeof address, "127.0.0.1:%u", f->port);
        rc = http_start(&f->http, &f->loop, &node, address, errmsg,
                        sizeof errmsg);
    }
    if (rc != FLO_OK) {
        fail_msg("%s", errmsg);
    }
}

static int setup(void **state)
{
    struct fixture *f = calloc(1, sizeof *f);

    assert_non_null(f);
    fake_healthy();
    node.catalog = &no_databases;
    node.config = &no_settings;
    node.top = &no_writers;
    node.settings.read = READ_LOCAL; /* it has no cluster to ask */
    memset(&store, 0, sizeof store);
    store.loop = &f->loop;
    store.n_pages = 100;
    store.piece = 5000;
    store.delay_ms = 1;
    assert_int_equal(uv_loop_init(&f->loop), 0);
    assert_int_equal(uv_async_init(&f->loop, &f->stop, on_stop), 0);
    f->stop.data = f;
    start_server(f);
    assert_int_equal(pthread_create(&f->thread, NULL, loop_thread, &f->loop),
                     0);
    *state = f;
    return 0;
}

static void stop_server(struct fixture *f)
{
    uv_async_send(&f->stop);
    pthread_join(f->thread, NULL);
    assert_true(f->stopped);
    assert_int_equal(uv_loop_close(&f->loop), 0);
    f->http = NULL;
}

static int teardown(void **state)
{
    struct fixture *f = *state;

    if (f->http != NULL) {
        stop_server(f);
    }
    http_deadline_ms = 30000;
    free(f);
    return 0;
}

/* ---- Helpers ------------------------------------------------------------- */

struct reply
{
    long code;
    char body[65536];
    size_t n;
    char allow[64];
    char type[96];
};

static size_t on_body(char *data, size_t size, size_t n, void *arg)
{
    struct reply *a = arg;

    assert_true(a->n + size * n < sizeof a->body);
    memcpy(a->body + a->n, data, size * n);
    a->n += size * n;
    a->body[a->n] = '\0';
    return size * n;
}

static size_t on_header(char *data, size_t size, size_t n, void *arg)
{
    struct reply *a = arg;
    char line[256];

    snprintf(line, sizeof line, "%.*s", (int)(size * n), data);
    line[strcspn(line, "\r\n")] = '\0';
    if (strncasecmp(line, "allow: ", 7) == 0) {
        snprintf(a->allow, sizeof a->allow, "%.63s", line + 7);
    }
    if (strncasecmp(line, "content-type: ", 14) == 0) {
        snprintf(a->type, sizeof a->type, "%.95s", line + 14);
    }
    return size * n;
}

static size_t endless_body(char *data, size_t size, size_t n, void *arg)
{
    size_t *left = arg;
    size_t k = size * n < *left ? size * n : *left;

    memset(data, 'x', k);
    *left -= k;
    return k;
}

/* One request. header: one more header, or NULL. body_n: a chunked body of so
 * many bytes, or 0. The answer's code is 0 when the connection broke. */
static struct reply *ask(struct fixture *f, const char *method,
                          const char *path, const char *header, size_t body_n)
{
    static struct reply a;
    CURL *curl = curl_easy_init();
    struct curl_slist *headers = NULL;
    char url[600];

    memset(&a, 0, sizeof a);
    snprintf(url, sizeof url, "http://127.0.0.1:%u%s", f->port, path);
    curl_easy_setopt(curl, CURLOPT_URL, url);
    curl_easy_setopt(curl, CURLOPT_NOPROXY, "*");
    curl_easy_setopt(curl, CURLOPT_TIMEOUT_MS, 20000L);
    curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, on_body);
    curl_easy_setopt(curl, CURLOPT_WRITEDATA, &a);
    curl_easy_setopt(curl, CURLOPT_HEADERFUNCTION, on_header);
    curl_easy_setopt(curl, CURLOPT_HEADERDATA, &a);
    if (strcmp(method, "HEAD") == 0) {
        curl_easy_setopt(curl, CURLOPT_NOBODY, 1L);
    } else if (body_n > 0) {
        curl_easy_setopt(curl, CURLOPT_UPLOAD, 1L);
        curl_easy_setopt(curl, CURLOPT_READFUNCTION, endless_body);
        curl_easy_setopt(curl, CURLOPT_READDATA, &body_n);
        headers = curl_slist_append(headers, "Expect:");
    } else if (strcmp(method, "POST") == 0) {
        curl_easy_setopt(curl, CURLOPT_POSTFIELDS, "");
    }
    curl_easy_setopt(curl, CURLOPT_CUSTOMREQUEST,
                     strcmp(method, "HEAD") == 0 ? NULL : method);
    if (header != NULL) {
        headers = curl_slist_append(headers, header);
    }
    curl_easy_setopt(curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_perform(curl);
    curl_easy_getinfo(curl, CURLINFO_RESPONSE_CODE, &a.code);
    curl_slist_free_all(headers);
    curl_easy_cleanup(curl);
    return &a;
}

static json_t *ask_json(struct fixture *f, const char *method,
                        const char *path, long code)
{
    struct reply *a = ask(f, method, path, NULL, 0);
    json_error_t error;
    json_t *v;

    assert_int_equal(a->code, code);
    assert_string_equal(a->type, "application/json");
    assert_int_equal(a->body[a->n - 1], '\n');
    v = json_loads(a->body, JSON_REJECT_DUPLICATES, &error);
    assert_non_null(v);
    return v;
}

/* The value at "a.b.0.c". */
static json_t *at(json_t *v, const char *path)
{
    char copy[128], *save = NULL;

    snprintf(copy, sizeof copy, "%s", path);
    for (char *p = strtok_r(copy, ".", &save); p != NULL;
         p = strtok_r(NULL, ".", &save)) {
        v = json_is_array(v) ? json_array_get(v, (size_t)atoi(p))
                             : json_object_get(v, p);
    }
    if (v == NULL) {
        fail_msg("no %s", path);
    }
    return v;
}

static const char *str_at(json_t *v, const char *path)
{
    const char *s = json_string_value(at(v, path));

    assert_non_null(s);
    return s;
}

static long long int_at(json_t *v, const char *path)
{
    assert_true(json_is_integer(at(v, path)));
    return json_integer_value(at(v, path));
}

static int raw_connect(struct fixture *f)
{
    struct sockaddr_in a = {.sin_family = AF_INET,
                            .sin_port = htons((uint16_t)f->port),
                            .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    assert_true(fd >= 0);
    assert_int_equal(connect(fd, (struct sockaddr *)&a, sizeof a), 0);
    return fd;
}

static void raw_send(int fd, const char *s)
{
    assert_int_equal(send(fd, s, strlen(s), MSG_NOSIGNAL),
                     (ssize_t)strlen(s));
}

/* What comes until the other side closes, or "" when it does not in time. */
static const char *raw_read_all(int fd, int timeout_ms)
{
    static char text[65536];
    struct pollfd p = {.fd = fd, .events = POLLIN};
    size_t n = 0;
    ssize_t k = 1;

    while (k > 0 && n < sizeof text - 1) {
        if (poll(&p, 1, timeout_ms) <= 0) {
            fail_msg("the server kept the connection");
        }
        k = recv(fd, text + n, sizeof text - 1 - n, 0);
        n += k > 0 ? (size_t)k : 0;
    }
    text[n] = '\0';
    return text;
}

/* ---- Documents ----------------------------------------------------------- */

/* A healthy leader says so, with everything the design lists. */
static void test_health_leader(void **state)
{
    json_t *v = ask_json(*state, "GET", "/_raft/health", 200);

    assert_string_equal(str_at(v, "status"), "healthy");
    assert_int_equal(int_at(v, "node_id"), 1);
    assert_true(json_is_true(at(v, "is_leader")));
    assert_int_equal(int_at(v, "term"), 7);
    assert_int_equal(int_at(v, "commit_index"), 1234);
    assert_int_equal(int_at(v, "last_applied"), 1233);
    assert_int_equal(int_at(v, "leader.id"), 1);
    assert_string_equal(str_at(v, "leader.address"), "127.0.0.1:7400");
    assert_int_equal(json_array_size(at(v, "followers")), 2);
    assert_int_equal(int_at(v, "followers.0.id"), 2);
    assert_string_equal(str_at(v, "followers.1.address"), "127.0.0.1:7420");
    assert_string_equal(str_at(v, "followers.1.health"), "healthy");
    json_decref(v);
}

/* One follower that is away makes the cluster degraded, and only the leader
 * says so: another node does not know. */
static void test_health_degraded(void **state)
{
    json_t *v;

    fake.members[2].connected = false;
    fake.members[2].health = DB_UNKNOWN;
    v = ask_json(*state, "GET", "/_raft/health", 200);
    assert_string_equal(str_at(v, "status"), "degraded");
    assert_string_equal(str_at(v, "followers.1.health"), "unknown");
    json_decref(v);
    fake_follower();
    v = ask_json(*state, "GET", "/_raft/health", 200);
    assert_string_equal(str_at(v, "status"), "healthy");
    json_decref(v);
    fake.summary.sick = 1;
    v = ask_json(*state, "GET", "/_raft/health", 200);
    assert_string_equal(str_at(v, "status"), "degraded");
    json_decref(v);
}

/* Without a leader: 503, and the document all the same. */
static void test_health_no_leader(void **state)
{
    json_t *v;

    fake_no_leader();
    v = ask_json(*state, "GET", "/_raft/health", 503);
    assert_string_equal(str_at(v, "status"), "no_leader");
    assert_true(json_is_null(at(v, "leader")));
    assert_int_equal(json_array_size(at(v, "followers")), 3);
    json_decref(v);
}

/* On the leader: each follower with position, lag, latency; 64-bit values
 * survive because they are strings. */
static void test_sync_leader(void **state)
{
    json_t *v;

    fake.members[1].last_contact_ms = UINT64_MAX;
    fake.members[1].last_latency_ms = -1;
    v = ask_json(*state, "GET", "/_raft/sync-status", 200);
    assert_true(json_is_true(at(v, "is_leader")));
    assert_int_equal(int_at(v, "commit_index"), 1234);
    assert_int_equal(json_array_size(at(v, "followers")), 2);
    assert_true(json_is_null(at(v, "followers.0.last_contact_ms")));
    assert_true(json_is_null(at(v, "followers.0.last_latency_ms")));
    assert_int_equal(int_at(v, "followers.1.last_contact_ms"), 20);
    assert_true(json_real_value(at(v, "followers.1.last_latency_ms")) == 0.25);
    assert_int_equal(int_at(v, "followers.1.last_replicated_index"), 1230);
    assert_int_equal(int_at(v, "followers.1.applied_index"), 1229);
    assert_int_equal(int_at(v, "followers.1.lag"), 6);
    assert_int_equal(int_at(v, "followers.1.pending_count"), 0);
    assert_int_equal(int_at(v, "followers.1.consecutive_failures"), 0);
    assert_string_equal(str_at(v, "followers.1.databases.app.txid"),
                        "9007199254740993");
    assert_string_equal(str_at(v, "followers.1.databases.app.checksum"),
                        "00000000fedcba98");
    assert_string_equal(str_at(v, "followers.1.databases.app.health"),
                        "healthy");
    assert_string_equal(str_at(v, "databases.0.name"), "app");
    assert_int_equal(int_at(v, "databases.0.size_bytes"), 4096000);
    json_decref(v);
}

/* On a follower: who leads and where its HTTP is; no followers. */
static void test_sync_follower(void **state)
{
    json_t *v;

    fake_follower();
    v = ask_json(*state, "GET", "/_raft/sync-status", 200);
    assert_true(json_is_false(at(v, "is_leader")));
    assert_int_equal(int_at(v, "leader.id"), 2);
    assert_string_equal(str_at(v, "leader.http"), "127.0.0.1:7411");
    assert_null(json_object_get(v, "followers"));
    assert_string_equal(str_at(v, "databases.0.txid"), "9007199254740993");
    json_decref(v);
}

/* Without a leader: 503, an error, and what this node knows. */
static void test_sync_no_leader(void **state)
{
    json_t *v;

    fake_no_leader();
    v = ask_json(*state, "GET", "/_raft/sync-status", 503);
    assert_string_equal(str_at(v, "error.code"), "no_leader");
    assert_true(json_is_null(at(v, "error.leader")));
    assert_string_equal(str_at(v, "databases.0.name"), "app");
    json_decref(v);
}

/* Running, finished and failed resyncs are told apart; times are RFC 3339. */
static void test_resync_stats(void **state)
{
    struct resync_stats *r = &fake.resync;
    json_t *v;

    *r = (struct resync_stats){
        .started = 3, .finished = 1, .failed = 1, .bytes_sent = 99,
        .n_last = 3};
    r->last[0] = (struct resync_record){
        .db = "app", .reason = "forced", .source = 1, .target = 2,
        .started_ms = INT64_C(1769860800123)};
    r->last[1] = r->last[0];
    r->last[1].finished_ms = r->last[1].started_ms + 1500;
    r->last[2] = r->last[1];
    r->last[2].rc = FLO_MISMATCH;
    v = ask_json(*state, "GET", "/_raft/resync_stats", 200);
    assert_int_equal(int_at(v, "running"), 1);
    assert_int_equal(int_at(v, "bytes_sent"), 99);
    assert_string_equal(str_at(v, "last.0.result"), "running");
    assert_true(json_is_null(at(v, "last.0.finished_at")));
    assert_true(json_is_null(at(v, "last.0.duration_ms")));
    assert_string_equal(str_at(v, "last.0.started_at"),
                        "2026-01-31T12:00:00.123Z");
    assert_string_equal(str_at(v, "last.1.result"), "finished");
    assert_string_equal(str_at(v, "last.1.finished_at"),
                        "2026-01-31T12:00:01.623Z");
    assert_int_equal(int_at(v, "last.1.duration_ms"), 1500);
    assert_true(json_is_null(at(v, "last.1.error")));
    assert_string_equal(str_at(v, "last.2.result"), "failed");
    assert_string_equal(str_at(v, "last.2.error"), flo_strerror(FLO_MISMATCH));
    json_decref(v);
}

/* The node document has all parts, and a reason that is not UTF-8 does not
 * make it vanish. */
static void test_status(void **state)
{
    json_t *v;

    fake.standing = STANDING_REFUSED;
    snprintf(fake.standing_text, sizeof fake.standing_text, "disk \xff\xfe bad");
    v = ask_json(*state, "GET", "/status", 200);
    assert_string_equal(str_at(v, "version"), "1.2\"3");
    assert_string_equal(str_at(v, "ready_reason"), "disk ?? bad");
    assert_string_equal(str_at(v, "started_at"), "2026-01-31T12:00:00.123Z");
    assert_int_equal(json_array_size(at(v, "members")), 3);
    assert_true(json_is_true(at(v, "members.0.self")));
    assert_int_equal(int_at(v, "members.1.lag"), 6);
    assert_int_equal(int_at(v, "databases.0.wal_frames"), 12);
    assert_string_equal(str_at(v, "databases.0.scrub_last_at"),
                        "2026-01-31T12:00:00.123Z");
    assert_int_equal(int_at(v, "databases.0.scrub_round_pages"), 5);
    assert_int_equal(int_at(v, "databases.0.corrupt_pages"), 3);
    assert_int_equal(int_at(v, "resync.started"), 0);
    assert_int_equal(int_at(v, "counters.txn_committed"), 0);
    json_decref(v);
}

/* /livez and /readyz: "ok", or the lines that are not; ?verbose has all. */
static void test_live_and_ready(void **state)
{
    struct reply *a = ask(*state, "GET", "/livez", NULL, 0);

    assert_int_equal(a->code, 200);
    assert_string_equal(a->body, "ok\n");
    a = ask(*state, "GET", "/readyz", NULL, 0);
    assert_int_equal(a->code, 200);
    assert_string_equal(a->body, "ok\n");
    fake.encryption.required = true;
    a = ask(*state, "GET", "/readyz?verbose", NULL, 0);
    assert_string_equal(a->body, "[+]raft ok\n[+]leader ok\n"
                                 "[+]database app ok\n[+]disk ok\n[+]encryption ok\n"
                                 "[+]node ok\nreadyz ok\n");
    fake.disk_low = true;
    a = ask(*state, "GET", "/readyz", NULL, 0);
    assert_int_equal(a->code, 200);
    assert_string_equal(a->body,
                        "[!]disk low: 0 bytes free, writes are refused\nok\n");
    fake_no_leader();
    a = ask(*state, "GET", "/readyz", NULL, 0);
    assert_int_equal(a->code, 503);
    assert_string_equal(a->type, "text/plain; charset=utf-8");
    assert_non_null(strstr(a->body, "[-]leader unknown: this node is candidate"
                                    " in term 7"));
    assert_non_null(strstr(a->body, "[-]node waits: leader unknown"));
    assert_null(strstr(a->body, "[+]"));
    fake.live = false;
    a = ask(*state, "GET", "/livez?verbose", NULL, 0);
    assert_int_equal(a->code, 503);
    assert_string_equal(
        a->body,
        "[+]loop ok\n[-]raft failed: restart this node\nlivez failed\n");
}

/* Not ready always has a line that says why. */
static void test_ready_always_says_why(void **state)
{
    struct reply *a;

    fake.leader_ready = false;
    a = ask(*state, "GET", "/readyz", NULL, 0);
    assert_int_equal(a->code, 503);
    assert_string_equal(a->body, "[-]node waits: leader 1 is not ready yet\nreadyz failed\n");
}

static void assert_line(const char *text, const char *line)
{
    const char *p = strstr(text, line);

    if (p == NULL || p[strlen(line)] != '\n' ||
        (p != text && p[-1] != '\n')) {
        fail_msg("no line \"%s\" in:\n%s", line, text);
    }
}

/* Metrics: etcd's names with our prefix, labels escaped, every sample's name
 * announced by a TYPE line, a histogram that adds up. */
static void test_metrics(void **state)
{
    struct reply *a;

    for (unsigned i = 0; i < 10; i++) {
        commit_latency_add(&fake.counters, i < 9 ? 1.0 : 1e9);
    }
    fake.counters.txn_committed = 10;
    a = ask(*state, "GET", "/metrics", NULL, 0);
    assert_int_equal(a->code, 200);
    assert_string_equal(a->type, "text/plain; version=0.0.4; charset=utf-8");
    assert_line(a->body, "flotilla_build_info{version=\"1.2\\\"3\"} 1");
    assert_line(a->body, "flotilla_has_leader 1");
    assert_line(a->body, "flotilla_txn_total{result=\"committed\"} 10");
    assert_line(a->body, "flotilla_commit_seconds_bucket{le=\"0.0005\"} 0");
    assert_line(a->body, "flotilla_commit_seconds_bucket{le=\"0.001\"} 9");
    assert_line(a->body, "flotilla_commit_seconds_bucket{le=\"5\"} 9");
    assert_line(a->body, "flotilla_commit_seconds_bucket{le=\"+Inf\"} 10");
    assert_line(a->body, "flotilla_commit_seconds_count 10");
    assert_line(a->body, "flotilla_db_txid{db=\"app\"} 9007199254740993");
    assert_line(a->body, "flotilla_replica_queue_bytes{db=\"app\"} 77");
    assert_line(a->body, "flotilla_scrub_pages_total{db=\"app\"} 2005");
    assert_line(a->body, "flotilla_scrub_corrupt_total{db=\"app\"} 3");
    assert_line(a->body, "flotilla_scrub_last_seconds{db=\"app\"} 1769860800");
    assert_line(a->body, "flotilla_follower_lag{id=\"3\"} 6");
    assert_null(strstr(a->body, "flotilla_follower_lag{id=\"1\"}"));
    assert_line(a->body, "flotilla_resyncs_total{result=\"failed\"} 0");
    assert_line(a->body, "process_start_time_seconds 1769860800.123");
    assert_non_null(strstr(a->body, "\nprocess_resident_memory_bytes "));
    assert_null(strstr(a->body, "process_open_fds 0\n"));
    databases[0].scrub_last_ms = 0; /* no whole check yet */
    a = ask(*state, "GET", "/metrics", NULL, 0);
    assert_null(strstr(a->body, "flotilla_scrub_last_seconds{"));
    fake_follower();
    a = ask(*state, "GET", "/metrics", NULL, 0);
    assert_line(a->body, "flotilla_is_leader 0");
    assert_null(strstr(a->body, "flotilla_follower_lag"));
}

/* Each sample line of the metrics belongs to the TYPE announced last. */
static void test_metrics_are_grouped(void **state)
{
    struct reply *a = ask(*state, "GET", "/metrics", NULL, 0);
    char name[128] = "", *save = NULL;
    unsigned n = 0;

    for (char *line = strtok_r(a->body, "\n", &save); line != NULL;
         line = strtok_r(NULL, "\n", &save)) {
        if (sscanf(line, "# TYPE %127s", name) == 1 || line[0] == '#') {
            continue;
        }
        assert_int_equal(strncmp(line, name, strlen(name)), 0);
        n++;
    }
    assert_true(n > 40);
}

/* ---- members --------------------------------------------------------------- */

/* An order arrives as it was given, decoded. */
static void test_member_order(void **state)
{
    json_t *v;

    fake_order_rc = FLO_OK;
    v = ask_json(*state, "POST",
                 "/_raft/members/add?id=4&address=h%3A7001&standby=1", 202);
    assert_string_equal(str_at(v, "message"), "what the leader says");
    assert_string_equal(str_at(v, "see"), "/_raft/members");
    json_decref(v);
    assert_int_equal(last_order.verb, MEMBER_ADD);
    assert_int_equal(last_order.id, 4);
    assert_string_equal(last_order.address, "h:7001");
    assert_true(last_order.standby);
    assert_false(last_order.force);
    json_decref(ask_json(*state, "POST", "/_raft/members/remove?id=3&force",
                         202));
    assert_int_equal(last_order.verb, MEMBER_REMOVE);
    assert_true(last_order.force);
    json_decref(ask_json(*state, "POST", "/_raft/transfer?to=2", 202));
    assert_int_equal(last_transfer, 2);
    json_decref(ask_json(*state, "POST", "/_raft/transfer", 202));
    assert_int_equal(last_transfer, 0);
}

static void expect_order(struct fixture *f, const char *path, int rc, long http,
                         const char *code)
{
    json_t *v;

    fake_order_rc = rc;
    v = ask_json(f, "POST", path, http);
    assert_string_equal(str_at(v, "error.code"), code);
    assert_true(strlen(str_at(v, "error.message")) > 0);
    json_decref(v);
}

/* A node is drained, with times or without, and not any more. */
static void test_lame_duck(void **state)
{
    fake_order_rc = FLO_OK;
    json_decref(ask_json(*state, "POST", "/_raft/lame-duck", 202));
    assert_true(last_drain);
    assert_int_equal(last_grace, DRAIN_AS_SET);
    assert_int_equal(last_duration, DRAIN_AS_SET);
    json_decref(ask_json(*state, "POST",
                         "/_raft/lame-duck?grace_ms=0&duration_ms=3600000",
                         202));
    assert_int_equal(last_grace, 0);
    assert_int_equal(last_duration, 3600000);
    json_decref(ask_json(*state, "POST", "/_raft/lame-duck?off", 202));
    assert_false(last_drain);
    expect_order(*state, "/_raft/lame-duck?grace_ms=3600001", FLO_OK, 400,
                 "bad_request");
    expect_order(*state, "/_raft/lame-duck?duration_ms=2s", FLO_OK, 400,
                 "bad_request");
    expect_order(*state, "/_raft/lame-duck?duration_ms=-1", FLO_OK, 400,
                 "bad_request");
    expect_order(*state, "/_raft/lame-duck?off", FLO_SHUTDOWN, 409,
                 "stopping");
}

/* What there is to see: the phase, who waits, and which member is one. */
static void test_lame_duck_shown(void **state)
{
    struct reply *a;
    json_t *v;

    fake.lame_duck = (struct lame_duck_status){.on = true,
                                               .number = 3,
                                               .phase = "letting go",
                                               .since_ms =
                                                   INT64_C(1769860800123),
                                               .leaving = 4};
    fake.buffer = (struct buffer_status){.waiting = 5,
                                         .size = 1000,
                                         .longest_ms = 1250,
                                         .refused = 2};
    fake.members[2].lame_duck = true;
    v = ask_json(*state, "GET", "/status", 200);
    assert_string_equal(str_at(v, "lame_duck.phase"), "letting go");
    assert_string_equal(str_at(v, "lame_duck.since"),
                        "2026-01-31T12:00:00.123Z");
    assert_int_equal(int_at(v, "lame_duck.clients_leaving"), 4);
    assert_int_equal(int_at(v, "buffer.waiting"), 5);
    assert_int_equal(int_at(v, "buffer.waited_longest_ms"), 1250);
    assert_int_equal(int_at(v, "buffer.refused"), 2);
    json_decref(v);
    v = ask_json(*state, "GET", "/_raft/sync-status", 200);
    assert_string_equal(str_at(v, "lame_duck.phase"), "letting go");
    assert_true(json_is_true(at(v, "followers.1.lame_duck")));
    assert_true(json_is_false(at(v, "followers.0.lame_duck")));
    json_decref(v);
    a = ask(*state, "GET", "/metrics", NULL, 0);
    assert_line(a->body, "flotilla_lame_duck 1");
    assert_line(a->body, "flotilla_drain_phase 3");
    assert_line(a->body, "flotilla_waiting 5");
    assert_line(a->body, "flotilla_waited_longest_seconds 1.250");
    assert_line(a->body, "flotilla_buffer_refused_total 2");
}

/* Each reason has its own status and code; nonsense never gets that far. */
static void test_member_refused(void **state)
{
    static const char good[] = "/_raft/members/remove?id=3";
    char path[300] = "/_raft/members/add?id=3&address=";
    size_t n = strlen(path);

    expect_order(*state, good, FLO_NOTLEADER, 409, "not_leader");
    expect_order(*state, good, FLO_BUSY, 409, "change_running");
    expect_order(*state, good, FLO_MISMATCH, 409, "quorum_lost");
    expect_order(*state, good, FLO_IDENTITY, 409, "is_leader");
    expect_order(*state, good, FLO_NOTFOUND, 404, "not_found");
    expect_order(*state, good, FLO_NOMEM, 500, "internal");
    last_order = (struct member_order){0};
    expect_order(*state, "/_raft/members/remove", FLO_OK, 400, "bad_request");
    expect_order(*state, "/_raft/members/remove?id=0", FLO_OK, 400,
                 "bad_request");
    expect_order(*state, "/_raft/members/remove?id=65536", FLO_OK, 400,
                 "bad_request");
    expect_order(*state, "/_raft/members/remove?id=3x", FLO_OK, 400,
                 "bad_request");
    expect_order(*state, "/_raft/members/dance?id=3", FLO_OK, 404, "not_found");
    expect_order(*state, "/_raft/members/", FLO_OK, 404, "not_found");
    expect_order(*state, "/_raft/transfer?to=x", FLO_OK, 400, "bad_request");
    memset(path + n, 'a', 200);
    path[n + 200] = '\0';
    expect_order(*state, path, FLO_OK, 400, "bad_request");
    assert_int_equal(last_order.id, 0);
}

/* ---- force-resync -------------------------------------------------------- */

/* Accepted: 202, the target resolved, the order passed on decoded. */
static void test_resync_started(void **state)
{
    json_t *v = ask_json(*state, "POST",
                         "/_raft/force-resync?target=127.0.0.1%3A7410", 202);

    assert_string_equal(str_at(v, "status"), "started");
    assert_int_equal(int_at(v, "target.id"), 2);
    assert_string_equal(str_at(v, "target.address"), "127.0.0.1:7410");
    assert_string_equal(resync_target, "127.0.0.1:7410");
    json_decref(v);
    v = ask_json(*state, "POST", "/_raft/force-resync?target=3", 202);
    assert_int_equal(int_at(v, "target.id"), 3);
    json_decref(v);
}

static void expect_refusal(struct fixture *f, int rc, long http,
                           const char *code)
{
    json_t *v;

    fake_resync_rc = rc;
    v = ask_json(f, "POST", "/_raft/force-resync?target=127.0.0.1:7410", http);
    assert_string_equal(str_at(v, "error.code"), code);
    assert_true(strlen(str_at(v, "error.message")) > 0);
    json_decref(v);
}

/* Each reason has its own status and code; a follower names the leader. */
static void test_resync_refused(void **state)
{
    json_t *v;

    expect_refusal(*state, FLO_NOTFOUND, 404, "not_found");
    expect_refusal(*state, FLO_INVALID, 409, "is_leader");
    expect_refusal(*state, FLO_BUSY, 409, "resync_running");
    expect_refusal(*state, FLO_NOLEADER, 503, "not_connected");
    expect_refusal(*state, FLO_SHUTDOWN, 503, "shutting_down");
    expect_refusal(*state, FLO_CORRUPT, 500, "internal");
    fake_follower();
    snprintf(fake_resync_text, sizeof fake_resync_text, "ask node 2");
    fake_resync_rc = FLO_NOTLEADER;
    v = ask_json(*state, "POST", "/_raft/force-resync?target=3", 409);
    assert_string_equal(str_at(v, "error.code"), "not_leader");
    assert_string_equal(str_at(v, "error.message"), "ask node 2");
    assert_string_equal(str_at(v, "error.leader.http"), "127.0.0.1:7411");
    json_decref(v);
    fake_no_leader();
    expect_refusal(*state, FLO_NOTLEADER, 503, "no_leader");
}

/* A target that is missing, empty, too long or no text never reaches the node;
 * neither does an order that a browser brings from another site. */
static void test_resync_bad_requests(void **state)
{
    char path[600] = "/_raft/force-resync?target=";
    struct reply *a;

    resync_target[0] = '\0';
    memset(path + strlen(path), 'a', 300);
    assert_int_equal(
        ask(*state, "POST", "/_raft/force-resync", NULL, 0)->code, 400);
    assert_int_equal(
        ask(*state, "POST", "/_raft/force-resync?target=", NULL, 0)->code,
        400);
    assert_int_equal(
        ask(*state, "POST", "/_raft/force-resync?target", NULL, 0)->code, 400);
    assert_int_equal(ask(*state, "POST", path, NULL, 0)->code, 400);
    assert_int_equal(
        ask(*state, "POST", "/_raft/force-resync?target=2%00x", NULL, 0)->code,
        400);
    assert_int_equal(
        ask(*state, "POST", "/_raft/force-resync?target=%0a", NULL, 0)->code,
        400);
    a = ask(*state, "POST", "/_raft/force-resync?target=2",
            "Origin: https://example.com", 0);
    assert_int_equal(a->code, 403);
    assert_string_equal(resync_target, "");
}

/* Which copy is right is ordered at the node that has it, and for one database. */
static void test_resync_from(void **state)
{
    json_t *v;

    adopted[0] = '\0';
    v = ask_json(*state, "POST", "/_raft/force-resync?from=2&db=app", 409);
    assert_string_equal(str_at(v, "error.code"), "other_node");
    assert_non_null(strstr(str_at(v, "error.message"), "127.0.0.1:7410"));
    json_decref(v);
    for (unsigned i = 0; i < 4; i++) {
        static const char *const wrong[] = {"?from=1", "?from=&db=app", "?from=9&db=app",
                                            "?from=1&db=../app"};
        char path[64];
        snprintf(path, sizeof path, "/_raft/force-resync%s", wrong[i]);
        v = ask_json(*state, "POST", path, 400);
        assert_string_equal(str_at(v, "error.code"), "bad_request");
        json_decref(v);
    }
    assert_string_equal(adopted, "");
    v = ask_json(*state, "POST", "/_raft/force-resync?from=1&db=app", 202);
    assert_string_equal(adopted, "app");
    json_decref(v);
    fake_resync_rc = FLO_INVALID;
    v = ask_json(*state, "POST", "/_raft/force-resync?from=127.0.0.1:7400&db=app", 409);
    assert_string_equal(str_at(v, "error.code"), "not_undecided");
    json_decref(v);
}

/* ---- The protocol's edges ------------------------------------------------ */

/* Unknown paths are 404; known ones with another method 405 with Allow; HEAD
 * is GET without the body. */
static void test_paths_and_methods(void **state)
{
    struct reply *a = ask(*state, "GET", "/nothing", NULL, 0);

    assert_int_equal(a->code, 404);
    assert_non_null(strstr(a->body, "\"not_found\""));
    assert_int_equal(ask(*state, "GET", "/status/", NULL, 0)->code, 404);
    a = ask(*state, "DELETE", "/status", NULL, 0);
    assert_int_equal(a->code, 405);
    assert_string_equal(a->allow, "GET, HEAD");
    a = ask(*state, "GET", "/_raft/force-resync?target=2", NULL, 0);
    assert_int_equal(a->code, 405);
    assert_string_equal(a->allow, "POST");
    a = ask(*state, "HEAD", "/readyz", NULL, 0);
    assert_int_equal(a->code, 200);
    assert_int_equal(a->n, 0);
}

/* A body over 64 KiB: refused at its announcement, or at its end, or cut off
 * when it has none. One of exactly 64 KiB is fine. */
static void test_body_limit(void **state)
{
    const char *path = "/_raft/force-resync?target=2";
    int fd = raw_connect(*state);

    raw_send(fd, "POST /_raft/force-resync?target=2 HTTP/1.1\r\nHost: a\r\n"
                 "Content-Length: 65537\r\n\r\n");
    assert_non_null(strstr(raw_read_all(fd, 5000), " 413 "));
    close(fd);
    assert_int_equal(ask(*state, "POST", path, NULL, 65536)->code, 202);
    assert_int_equal(ask(*state, "POST", path, NULL, 65537)->code, 413);
    assert_int_equal(ask(*state, "POST", path, NULL, 64 << 20)->code, 0);
    assert_int_equal(ask(*state, "POST", path, NULL, 0)->code, 202);
}

/* Garbage is 400, headers without an end 431 or a closed connection; the
 * server goes on. */
static void test_malformed(void **state)
{
    int fd = raw_connect(*state);
    char big[200];

    raw_send(fd, "GET / HTTP/1.1\r\nHost: a\r\nContent-Length: x\r\n\r\n");
    assert_non_null(strstr(raw_read_all(fd, 5000), " 400 "));
    close(fd);
    fd = raw_connect(*state);
    raw_send(fd, "GET /status HTTP/1.1\r\nHost: a\r\n");
    memset(big, 'h', sizeof big);
    memcpy(big + sizeof big - 8, ": 1\r\n", 6);
    for (unsigned i = 0; i < 400; i++) {
        if (send(fd, big, strlen(big), MSG_NOSIGNAL) < 0) {
            break;
        }
    }
    raw_read_all(fd, 5000);
    close(fd);
    assert_int_equal(ask(*state, "GET", "/livez", NULL, 0)->code, 200);
}

/* The node cannot tell its status: 500 with an error. */
static void test_status_fails(void **state)
{
    json_t *v;

    fake_status_rc = FLO_NOMEM;
    v = ask_json(*state, "GET", "/status", 500);
    assert_string_equal(str_at(v, "error.code"), "internal");
    json_decref(v);
}

/* A client that sends a byte now and then is closed at its deadline, although
 * it was never idle. */
static void test_slow_client_is_closed(void **state)
{
    int fd = raw_connect(*state);
    struct pollfd p = {.fd = fd, .events = POLLIN};
    unsigned sent = 0;

    close(fd);
    http_deadline_ms = 1000;
    fd = raw_connect(*state);
    p.fd = fd;
    while (sent < 200 && poll(&p, 1, 50) == 0) {
        send(fd, "G", 1, MSG_NOSIGNAL);
        sent++;
    }
    assert_true(sent >= 3);
    assert_true(sent < 200);
    close(fd);
}

/* Twice as many idle connections as there may be: the oldest make room, so that a
 * new one is served at once, and no more than the limit are open. */
static void test_connection_limit(void **state)
{
    int fds[2 * PLACES_FOR_STRANGERS];
    unsigned open = 0;
    char byte;

    for (unsigned i = 0; i < 2 * PLACES_FOR_STRANGERS; i++) {
        fds[i] = raw_connect(*state);
    }
    assert_int_equal(ask(*state, "GET", "/livez", NULL, 0)->code, 200);
    for (unsigned i = 0; i < 2 * PLACES_FOR_STRANGERS; i++) {
        open += recv(fds[i], &byte, 1, MSG_DONTWAIT) < 0 && errno == EAGAIN;
        close(fds[i]);
    }
    assert_in_range(open, 1, PLACES_FOR_STRANGERS);
}

/* Several requests on one connection. */
static void test_keep_alive(void **state)
{
    int fd = raw_connect(*state);
    const char *text, *first;

    raw_send(fd, "GET /livez HTTP/1.1\r\nHost: a\r\n\r\n"
                 "GET /readyz HTTP/1.1\r\nHost: a\r\n\r\n"
                 "GET /nothing HTTP/1.1\r\nHost: a\r\nConnection: close\r\n"
                 "\r\n");
    text = raw_read_all(fd, 5000);
    first = strstr(text, " 200 ");
    assert_non_null(first);
    assert_non_null(strstr(first + 1, " 200 "));
    assert_non_null(strstr(text, " 404 "));
    close(fd);
}

/* ---- Backups ------------------------------------------------------------- */

/* Counted are those begun: one that is open may have ended before we look. */
static void wait_begun(unsigned n)
{
    uint64_t begin = now_ms();

    while (__atomic_load_n(&store.n_begun, __ATOMIC_SEQ_CST) < n) {
        assert_in_range(now_ms() - begin, 0, 10000);
        poll(NULL, 0, 1);
    }
}

static void wait_all_ended(void)
{
    uint64_t begin = now_ms();

    while (__atomic_load_n(&store.n_open, __ATOMIC_SEQ_CST) > 0) {
        assert_in_range(now_ms() - begin, 0, 10000);
        poll(NULL, 0, 1);
    }
}

/* A body that comes in pieces arrives whole and in order, and HEAD has all of
 * its headers; each ends its backup. */
static void test_backup(void **state)
{
    struct reply *a = ask(*state, "GET", "/_db/app/backup", NULL, 0);

    assert_int_equal(a->code, 200);
    assert_string_equal(a->type, "application/vnd.sqlite3");
    assert_int_equal(a->n, 51200);
    for (size_t i = 0; i < a->n; i++) {
        assert_int_equal(a->body[i], byte_at(i));
    }
    a = ask(*state, "HEAD", "/_db/app/backup", NULL, 0);
    assert_int_equal(a->code, 200);
    assert_string_equal(a->type, "application/vnd.sqlite3");
    wait_all_ended();
    store.n_pages = 0;
    a = ask(*state, "GET", "/_db/app/backup", NULL, 0);
    assert_int_equal(a->code, 200);
    assert_int_equal(a->n, 0);
    wait_all_ended();
}

/* Refused at once or after a wait, each reason has its status. */
static void test_backup_refused(void **state)
{
    static const struct
    {
        int rc;
        long code;
    } cases[] = {{FLO_NOTFOUND, 404}, {FLO_BUSY, 503}, {FLO_DESYNCED, 503},
                 {FLO_IO, 500}, {FLO_MISMATCH, 409}, {FLO_TIMEOUT, 503},
                 {FLO_SHUTDOWN, 404}}; /* a database that the catalog lacks was dropped */

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        store.begin_rc = cases[i].rc;
        store.open_rc = FLO_OK;
        json_decref(
            ask_json(*state, "GET", "/_db/app/backup", cases[i].code));
        store.begin_rc = FLO_OK;
        store.open_rc = cases[i].rc;
        json_decref(
            ask_json(*state, "GET", "/_db/app/backup", cases[i].code));
        wait_all_ended();
    }
    json_decref(ask_json(*state, "POST", "/_db/app/backup", 405));
    json_decref(ask_json(*state, "GET", "/_db/app.db-wal/backup", 404));
    json_decref(ask_json(*state, "GET", "/_db//backup", 404));
    json_decref(ask_json(*state, "GET", "/_db/app/backup/", 404));
}

/* The hashes of pages are asked for as of now or of one transaction, and what
 * is no number is refused before anything is begun. */
static void test_pages(void **state)
{
    static const char *const bad[] = {"x", "-1", "", "1x", "+1", "0x10",
                                      "18446744073709551616"};
    struct reply *a = ask(*state, "GET", "/_db/app/pages", NULL, 0);

    assert_int_equal(a->code, 200);
    assert_int_equal(a->n, 51200);
    assert_true(store.want.hashes && !store.want.exact);
    a = ask(*state, "HEAD", "/_db/app/pages?at=18446744073709551615", NULL, 0);
    assert_int_equal(a->code, 200);
    assert_true(store.want.hashes && store.want.exact);
    assert_true(store.want.txid == UINT64_MAX);
    wait_all_ended();
    ask(*state, "GET", "/_db/app/backup", NULL, 0);
    assert_false(store.want.hashes || store.want.exact);
    wait_all_ended();
    store.begin_rc = FLO_IO; /* would be 500 */
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        char path[80];

        snprintf(path, sizeof path, "/_db/app/pages?at=%s", bad[i]);
        json_decref(ask_json(*state, "GET", path, 400));
    }
    json_decref(ask_json(*state, "POST", "/_db/app/pages", 405));
    json_decref(ask_json(*state, "GET", "/_db/app.db-wal/pages", 404));
    json_decref(ask_json(*state, "GET", "/_db//pages", 404));
}

/* It is answered when it is done, each reason has its status, and only DELETE by the
 * order of this site does it. */
static void test_drop(void **state)
{
    static const struct
    {
        int rc;
        long code;
    } cases[] = {{FLO_OK, 200}, {FLO_NOTFOUND, 404}, {FLO_BUSY, 409},
                 {FLO_INVALID, 409}, {FLO_NOLEADER, 503}, {FLO_SHUTDOWN, 503},
                 {FLO_UNKNOWN, 504}, {FLO_IO, 500}};
    size_t i;

    n_drops = 0;
    for (i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        drop_rc = cases[i].rc;
        json_decref(ask_json(*state, "DELETE", "/_db/app", cases[i].code));
    }
    assert_int_equal(n_drops, i);
    json_decref(ask_json(*state, "GET", "/_db/app", 405));
    json_decref(ask_json(*state, "POST", "/_db/app", 405));
    json_decref(ask_json(*state, "DELETE", "/_db/app.db-wal", 404));
    json_decref(ask_json(*state, "DELETE", "/_db/", 404));
    assert_int_equal(
        ask(*state, "DELETE", "/_db/app", "Origin: https://example.com", 0)->code,
        403);
    assert_int_equal(n_drops, i);
}

/* Whoever hangs up is not told: the order is let go of. */
static void test_drop_abandoned(void **state)
{
    struct fixture *f = *state;
    int fd = raw_connect(f);

    drop_rc = -1; /* never ends */
    n_drops = n_forgotten = 0;
    raw_send(fd, "DELETE /_db/app HTTP/1.1\r\nHost: a\r\n\r\n");
    while (__atomic_load_n(&n_drops, __ATOMIC_SEQ_CST) == 0) {
        usleep(1000);
    }
    close(fd);
    stop_server(f);
    assert_int_equal(n_forgotten, 1);
    drop_rc = FLO_OK;
}

/* One that ends early is never taken for a whole one. */
static void test_backup_ends_early(void **state)
{
    int fd = raw_connect(*state);
    const char *text;

    store.fail_at = 20000;
    raw_send(fd, "GET /_db/app/backup HTTP/1.1\r\nHost: a\r\n\r\n");
    text = raw_read_all(fd, 5000);
    assert_non_null(strstr(text, "Content-Length: 51200"));
    assert_in_range(strlen(text), 20000, 25000);
    close(fd);
    wait_all_ended();
}

/* The deadline is the client's: it stands still while the client waits for us,
 * and passes while we wait for the client. */
static void test_backup_deadline(void **state)
{
    int fd;

    http_deadline_ms = 1000; /* also for the request to come */
    store.delay_ms = 1500;
    store.n_pages = 10;
    assert_int_equal(ask(*state, "GET", "/_db/app/backup", NULL, 0)->n, 5120);
    wait_all_ended();
    store.delay_ms = 1;
    store.n_pages = 1u << 20; /* more than sockets buffer */
    store.piece = 1u << 20;   /* which are full soon */
    fd = raw_connect(*state);
    raw_send(fd, "GET /_db/app/backup HTTP/1.1\r\nHost: a\r\n\r\n");
    wait_begun(2);
    wait_all_ended();
    close(fd);
}

/* Stopping ends backups that still wait for their next piece. */
static void test_backup_stop(void **state)
{
    struct fixture *f = *state;
    int fd = raw_connect(f);

    store.delay_ms = 0;
    raw_send(fd, "GET /_db/app/backup HTTP/1.1\r\nHost: a\r\n\r\n");
    wait_begun(1);
    stop_server(f);
    assert_int_equal(store.n_open, 0);
    raw_read_all(fd, 2000);
    close(fd);
}

/* ---- Start and stop ------------------------------------------------------ */

/* A taken port: FLO_IO with a line that names address and flag, and nothing is
 * left on the loop. A bad address: FLO_INVALID. */
static void test_bind_fails(void **state)
{
    struct fixture *f = *state;
    struct http *h = NULL;
    char address[64], errmsg[256];
    uv_loop_t loop;

    assert_int_equal(uv_loop_init(&loop), 0);
    snprintf(address, sizeof address, "127.0.0.1:%u", f->port);
    assert_int_equal(
        http_start(&h, &loop, &node, address, errmsg, sizeof errmsg), FLO_IO);
    assert_null(h);
    assert_non_null(strstr(errmsg, address));
    assert_non_null(strstr(errmsg, strerror(EADDRINUSE)));
    assert_non_null(strstr(errmsg, "--http"));
    assert_int_equal(
        http_start(&h, &loop, &node, "nonsense", errmsg, sizeof errmsg),
        FLO_INVALID);
    assert_non_null(strstr(errmsg, "nonsense"));
    assert_int_equal(uv_loop_close(&loop), 0);
}

/* Stopping closes the connections that are open, at once. */
static void test_stop_closes(void **state)
{
    struct fixture *f = *state;
    int idle = raw_connect(f);
    int half = raw_connect(f);

    raw_send(half, "GET /status HTTP/1.1\r\n");
    assert_int_equal(ask(f, "GET", "/livez", NULL, 0)->code, 200);
    stop_server(f);
    raw_read_all(idle, 2000);
    raw_read_all(half, 2000);
    close(idle);
    close(half);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    static const struct CMUnitTest tests[] = {
        T(test_health_leader),     T(test_health_degraded),
        T(test_health_no_leader),  T(test_sync_leader),
        T(test_sync_follower),     T(test_sync_no_leader),
        T(test_resync_stats),      T(test_status),
        T(test_live_and_ready),    T(test_ready_always_says_why),
        T(test_metrics),           T(test_metrics_are_grouped),
        T(test_member_order),
        T(test_member_refused),
        T(test_lame_duck),
        T(test_lame_duck_shown),
        T(test_resync_started),    T(test_resync_refused),
        T(test_resync_bad_requests), T(test_resync_from),
        T(test_paths_and_methods),
        T(test_body_limit),        T(test_malformed),
        T(test_status_fails),      T(test_slow_client_is_closed),
        T(test_connection_limit),  T(test_keep_alive),
        T(test_backup),            T(test_backup_refused),
        T(test_pages),             T(test_drop),
        T(test_drop_abandoned),
        T(test_backup_ends_early), T(test_backup_deadline),
        T(test_backup_stop),
        T(test_bind_fails),        T(test_stop_closes),
    };

    descriptors_raise(&(struct settings){0});
    curl_global_init(CURL_GLOBAL_DEFAULT);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
