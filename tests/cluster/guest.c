/* A client of a node's directory that speaks over a guest link (ext/guest/leader_link.h),
 * for test_guest.py: one command a line on stdin, one line of JSON for each on
 * stdout. Its replica is a model in memory: pages, and the checksum over their
 * hashes; what comes over the link is applied to it and checked.
 *
 *   guest DIRECTORY [DB]             DB: whose key it shows, if it cannot read guest.key
 *
 *   members                          who it knows
 *   prefer ID                        as if that node had led last
 *   connect MS
 *   lock DB TIMEOUT DEADLINE [TXID]  TXID: else the model's
 *   commit DB VALUE [all]            sets user_version; all: with every page
 *   parcel DB MS                     all pages as a parcel, and waits so long for the answer;
 *                                    0: it is only sent, and not proposed
 *   increment DB TIMES TIMEOUT       lock, user_version + 1, commit; again
 *   release
 *   claim DB MS [GRANT]              the last grant, or that one
 *   reclaim DB MS                    the same, by a new link, as soon as the old
 *                                    one is gone
 *   read DB MS [TXID]
 *   outcome DB TXID COMMIT_ID MS
 *   resync DB [all]                  all: as if it had nothing
 *   links N                          so many more links, which stay open
 *   fork DB                          the child uses the link, then the parent
 *   say_progress                     what no guest may send
 *   greedy DB TIMES                  so many reads from 0 on, 250 ms apart, all
 *                                    unread until another line comes
 *
 * Every answer has rc (enum flo_error), ms and error; the model's txid and
 * checksum, and entries and pages: what came with this command. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "lib/format/entry.h"
#include "lib/format/txn_builder.h"
#include "lib/base/error.h"
#include "lib/base/position.h"
#include "ext/guest/leader_link.h"

#define LINKS_MAX 300
#define USER_VERSION 60 /* in page 1, big-endian */

/* ---- The model ----------------------------------------------------------- */

static struct
{
    uint32_t page_size, n_pages; /* page_size 0: nothing is known yet */
    uint8_t *pages;
    size_t bytes; /* there is room for */
    struct position at;
    uint64_t sum; /* XOR of the hashes, of an unfinished transaction too */
} model;

static unsigned entries, pages;

static uint8_t *page(uint32_t pgno)
{
    return model.pages + (size_t)(pgno - 1) * model.page_size;
}

static void resize(uint32_t n)
{
    size_t size = (size_t)n * model.page_size;

    for (uint32_t i = n + 1; i <= model.n_pages; i++) {
        model.sum ^= page_hash(i, page(i), model.page_size);
    }
    if (size > model.bytes) {
        model.bytes = 2 * size;
        model.pages = realloc(model.pages, model.bytes);
        if (model.pages == NULL) {
            abort();
        }
    }
    for (uint32_t i = model.n_pages + 1; i <= n; i++) {
        memset(page(i), 0, model.page_size);
        model.sum ^= page_hash(i, page(i), model.page_size);
    }
    model.n_pages = n;
}

static void put_page(uint32_t pgno, const uint8_t *image)
{
    model.sum ^= page_hash(pgno, page(pgno), model.page_size);
    memcpy(page(pgno), image, model.page_size);
    model.sum ^= page_hash(pgno, page(pgno), model.page_size);
}

static int apply_images(const struct record *r)
{
    struct cursor c = cursor_of(r->images.data, r->images.len);
    uint8_t image[65536];
    bool difference;
    uint32_t pgno;
    int rc;

    if (r->fragment == 0) {
        resize(r->n_pages);
    }
    while ((rc = record_next_image(&c, r->page_size, &pgno, image,
                                   &difference)) == FLO_OK) {
        if (difference) {
            page_xor(image, page(pgno), r->page_size);
        }
        put_page(pgno, image);
    }
    return rc == FLO_NOTFOUND ? FLO_OK : rc;
}

/* A committed record: it must follow what is there. */
static int on_entry(void *arg, struct wire_blob bytes)
{
    struct record r;
    int rc = record_decode(bytes.data, bytes.len, &r);

    (void)arg;
    entries++;
    if (rc != FLO_OK) {
        return rc;
    }
    if (r.txid != model.at.txid + 1 ||
        (model.page_size != 0 && r.before != model.at.checksum)) {
        return FLO_MISMATCH;
    }
    if (model.page_size != 0) {
        rc = apply_images(&r);
    }
    if (rc == FLO_OK && r.fragment + 1 == r.n_fragments) {
        model.at = (struct position){r.txid, r.after};
        rc = model.page_size != 0 && model.sum != r.after ? FLO_MISMATCH
                                                          : FLO_OK;
    }
    return rc;
}

static int on_page(void *arg, uint32_t page_size, uint32_t pgno,
                   const uint8_t *image)
{
    (void)arg;
    pages++;
    if (model.page_size == 0) {
        model.page_size = page_size;
    }
    if (page_size != model.page_size) {
        return FLO_INVALID;
    }
    if (pgno > model.n_pages) {
        resize(pgno);
    }
    put_page(pgno, image);
    return FLO_OK;
}

/* ---- Commands ------------------------------------------------------------ */

static struct leader_link g;
static struct leader_grant grant;
static uint64_t commit_id;
static char more[256]; /* of the answer, ", …" */

static int64_t in(int ms)
{
    return uptime_ms() + ms;
}

static int lock(const char *db, uint32_t timeout_ms, int deadline_ms)
{
    int rc = leader_link_lock(&g, db, timeout_ms, model.at.txid, in(deadline_ms),
                              on_entry, NULL, &grant);

    if (rc == FLO_OK && model.page_size != 0 &&
        (grant.txid != model.at.txid || grant.checksum != model.sum)) {
        return FLO_MISMATCH;
    }
    if (rc == FLO_OK) {
        model.at = (struct position){grant.txid, grant.checksum};
    }
    return rc;
}

static uint32_t user_version(void)
{
    return load_u32_be(page(1) + USER_VERSION);
}

static int build(struct txn_builder *b, const char *db, uint32_t value,
                 bool all, struct parcel *parcel)
{
    struct record head = {.txid = model.at.txid + 1,
                          .before = model.at.checksum,
                          .commit_id = commit_id,
                          .origin = g.self.node,
                          .page_size = model.page_size,
                          .n_pages = model.n_pages};
    uint8_t *first = malloc(model.page_size);
    int rc;

    snprintf(head.db, sizeof head.db, "%s", db);
    memcpy(first, page(1), model.page_size);
    store_u32_be(first + USER_VERSION, value);
    rc = txn_builder_init(b, &head, 64u << 20);
    txn_builder_use_parcel(b, parcel, NULL);
    rc = rc != FLO_OK ? rc : txn_builder_page(b, 1, first, NULL);
    for (uint32_t i = 2; all && i <= model.n_pages && rc == FLO_OK; i++) {
        rc = txn_builder_page(b, i, page(i), NULL);
    }
    if (rc == FLO_OK) {
        rc = txn_builder_finish(
            b, model.at.checksum ^ page_hash(1, page(1), model.page_size) ^
                   page_hash(1, first, model.page_size));
    }
    free(first);
    return rc;
}

static int commit(const char *db, uint32_t value, bool all)
{
    struct txn_builder b = {0};
    uint64_t txid = 0;
    int rc;

    if (model.page_size == 0 ||
        getrandom(&commit_id, sizeof commit_id, 0) != sizeof commit_id) {
        return FLO_INVALID;
    }
    rc = build(&b, db, value, all, NULL);
    if (rc == FLO_OK) {
        rc = leader_link_propose(&g, &grant, b.records, b.n_records, in(10000),
                                 &txid);
    }
    if (rc == FLO_OK) {
        for (size_t i = 0; i < b.n_records && rc == FLO_OK; i++) {
            rc = on_entry(NULL, (struct wire_blob){.data = b.records[i].data,
                                                   .len = (uint32_t)b.records[i]
                                                              .len});
        }
        rc = txid == model.at.txid ? rc : FLO_MISMATCH;
    }
    snprintf(more, sizeof more,
             ", \"commit_id\": %" PRIu64 ", \"records\": %zu", commit_id,
             b.n_records);
    txn_builder_close(&b);
    return rc;
}

static int propose_parcel(const char *db, int ms)
{
    struct txn_builder b = {0};
    struct parcel parcel = {0};
    struct record name;
    uint64_t txid;
    int rc;

    commit_id = 1;
    rc = build(&b, db, 1, true, &parcel);
    if (rc == FLO_OK) {
        rc = b.has_parcel ? record_decode(b.records[0].data, b.records[0].len, &name) : FLO_INVALID;
    }
    if (rc == FLO_OK) {
        rc = leader_link_send_parcel(&g, &name, parcel.fd, in(60000));
    }
    if (rc == FLO_OK && ms > 0) {
        rc = leader_link_propose(&g, &grant, b.records, b.n_records, in(ms), &txid);
    }
    txn_builder_close(&b);
    parcel_close(&parcel);
    return rc;
}

/* All records of a transaction but the last. */
static int propose_part(const char *db)
{
    struct txn_builder b = {0};
    int rc = model.page_size != 0 ? build(&b, db, 1, true, NULL) : FLO_INVALID;

    for (size_t i = 0; i + 1 < b.n_records && rc == FLO_OK; i++) {
        struct wire_msg m = {.type = MSG_PROPOSE};
        m.propose.term = grant.term;
        m.propose.grant = grant.grant;
        m.propose.record = (struct wire_blob){
            .data = b.records[i].data, .len = (uint32_t)b.records[i].len};
        rc = frames_send(&g.frames, &m);
    }
    snprintf(more, sizeof more, ", \"records\": %zu", b.n_records);
    txn_builder_close(&b);
    return rc;
}

static int increment(const char *db, int times, uint32_t timeout_ms)
{
    int rc = FLO_OK;

    for (int i = 0; i < times && rc == FLO_OK; i++) {
        rc = lock(db, timeout_ms, (int)timeout_ms);
        rc = rc != FLO_OK ? rc : commit(db, user_version() + 1, false);
    }
    return rc;
}

static int resync(const char *db, bool all)
{
    uint64_t *hashes = malloc((model.n_pages + 1) * sizeof *hashes);
    uint32_t n = all ? 0 : model.n_pages;
    struct link_resync_end end;
    int rc;

    for (uint32_t i = 0; i < n; i++) {
        hashes[i] = page_hash(i + 1, page(i + 1), model.page_size);
    }
    if (all) {
        model.n_pages = model.page_size = 0;
        model.sum = 0;
    }
    rc = leader_link_resync(&g, db, model.page_size, n, hashes, in(30000), on_page,
                            NULL, &end);
    free(hashes);
    if (rc == FLO_OK) {
        resize(end.n_pages);
        model.at = (struct position){end.txid, end.checksum};
        rc = model.sum == end.checksum ? FLO_OK : FLO_MISMATCH;
    }
    return rc;
}

static int more_links(unsigned n)
{
    static struct leader_link list[LINKS_MAX];
    unsigned i;
    int rc = FLO_OK;

    for (i = 0; i < n && i < LINKS_MAX && rc == FLO_OK; i++) {
        leader_link_init(&list[i], g.dir);
        list[i].leader = g.leader;
        rc = leader_link_connect(&list[i], in(2000));
    }
    snprintf(more, sizeof more, ", \"links\": %u", i - (rc != FLO_OK));
    return rc;
}

/* Change to a new link. It is there before the old one goes: from then on the
 * leader keeps the grant for 100 ms only. */
static int renew_link(void)
{
    struct leader_link fresh;
    int rc;

    leader_link_init(&fresh, g.dir);
    fresh.leader = g.leader;
    rc = leader_link_connect(&fresh, in(10000));
    leader_link_close(&g);
    g = fresh;
    return rc;
}

/* The child's use of the link must do no harm to the parent's. */
static int fork_and_use(const char *db)
{
    uint64_t reached;
    int status, rc;
    pid_t pid = fork();

    if (pid == 0) {
        rc = leader_link_read(&g, db, model.at.txid, in(1000), on_entry, NULL,
                              &reached);
        if (rc == FLO_IO && leader_link_connect(&g, in(5000)) == FLO_OK) {
            rc = leader_link_read(&g, db, model.at.txid, in(1000), on_entry, NULL,
                                  &reached) == FLO_OK
                     ? 100
                     : 101;
        }
        leader_link_close(&g);
        _exit(rc);
    }
    waitpid(pid, &status, 0);
    snprintf(more, sizeof more, ", \"child\": %d",
             WIFEXITED(status) ? WEXITSTATUS(status) : -1);
    return leader_link_read(&g, db, model.at.txid, in(1000), on_entry, NULL,
                            &reached);
}

/* Ask and do not read; then read until the other side has had enough. */
static int be_greedy(const char *db, int times)
{
    char line[16];
    struct wire_msg m = {.type = MSG_GUEST_READ}, answer;
    int rc = FLO_OK, little = 64 << 10;

    /* What it does not read is to wait in the daemon, not in the kernel,
     * whose buffers hold 30 MB and more on some machines. */
    setsockopt(g.frames.fd, SOL_SOCKET, SO_RCVBUF, &little, sizeof little);
    snprintf(m.guest_read.db, sizeof m.guest_read.db, "%s", db);
    m.guest_read.timeout_ms = 60000; /* others may be before it */
    for (int i = 0; i < times && rc == FLO_OK; i++) {
        m.request = ++g.last_request;
        rc = frames_send(&g.frames, &m);
        sleep_ms(250); /* the last one was answered by then */
    }
    if (fgets(line, sizeof line, stdin) == NULL) {
        return FLO_INVALID;
    }
    while (rc == FLO_OK) {
        rc = frames_next(&g.frames, &answer, in(2000));
        entries += rc == FLO_OK && answer.type == MSG_ENTRY;
    }
    return rc;
}

static void list_members(void)
{
    size_t at = 0;

    for (unsigned i = 0; i < g.n_members && at < sizeof more - 32; i++) {
        at += (size_t)snprintf(more + at, sizeof more - at, "%s%u",
                               i == 0 ? ", \"members\": [" : ", ",
                               g.members[i].id);
    }
    snprintf(more + at, sizeof more - at, "], \"self\": %u", g.self.node);
}

/* ---- Lines --------------------------------------------------------------- */

#define WORDS 6

static int run(char *w[WORDS], int n)
{
    uint64_t reached = 0;
    int rc;

#define IS(name, least) (strcmp(w[0], name) == 0 && n > least)
    if (IS("members", 0)) {
        rc = leader_link_members(&g);
        list_members();
        return rc;
    }
    if (IS("prefer", 1)) {
        g.leader = (uint32_t)atoi(w[1]);
        g.leader_address[0] = '\0';
        return FLO_OK;
    }
    if (IS("connect", 1)) {
        return leader_link_connect(&g, in(atoi(w[1])));
    }
    if (IS("lock", 3)) {
        if (n > 4) {
            model.at.txid = strtoull(w[4], NULL, 10);
        }
        return lock(w[1], (uint32_t)atoi(w[2]), atoi(w[3]));
    }
    if (IS("commit", 2)) {
        return commit(w[1], (uint32_t)atoi(w[2]), n > 3);
    }
    if (IS("parcel", 2)) {
        return propose_parcel(w[1], atoi(w[2]));
    }
    if (IS("part", 1)) {
        return propose_part(w[1]);
    }
    if (IS("increment", 3)) {
        return increment(w[1], atoi(w[2]), (uint32_t)atoi(w[3]));
    }
    if (IS("reclaim", 2)) {
        rc = renew_link();
        if (rc != FLO_OK) {
            return rc;
        }
    }
    if (IS("claim", 2) || IS("reclaim", 2)) {
        return leader_link_claim(
            &g, w[1], n > 3 ? strtoull(w[3], NULL, 10) : grant.grant,
            model.at.txid, in(atoi(w[2])), in(atoi(w[2])), &grant);
    }
    if (IS("release", 0)) {
        leader_link_release(&g, &grant);
        return FLO_OK;
    }
    if (IS("read", 2)) {
        if (n > 3) {
            model.at.txid = strtoull(w[3], NULL, 10);
        }
        rc = leader_link_read(&g, w[1], model.at.txid, in(atoi(w[2])), on_entry,
                              NULL, &reached);
        snprintf(more, sizeof more, ", \"reached\": %" PRIu64, reached);
        return rc;
    }
    if (IS("outcome", 4)) {
        return leader_link_outcome(&g, w[1], strtoull(w[2], NULL, 10),
                                   strtoull(w[3], NULL, 10), in(atoi(w[4])));
    }
    if (IS("resync", 1)) {
        return resync(w[1], n > 2);
    }
    if (IS("links", 1)) {
        return more_links((unsigned)atoi(w[1]));
    }
    if (IS("fork", 1)) {
        return fork_and_use(w[1]);
    }
    if (IS("greedy", 2)) {
        return be_greedy(w[1], atoi(w[2]));
    }
    if (IS("say_progress", 0)) {
        struct wire_msg m = {.type = MSG_PROGRESS};
        return frames_send(&g.frames, &m);
    }
#undef IS
    return FLO_INVALID;
}

int main(int argc, char **argv)
{
    char line[512];

    if (argc != 2 && argc != 3) {
        fprintf(stderr, "usage: guest DIRECTORY\n");
        return 2;
    }
    leader_link_init(&g, argv[1]);
    g.database = argv[2];
    while (fgets(line, sizeof line, stdin) != NULL) {
        char *w[WORDS], *save = NULL;
        int n = 0, rc;
        int64_t started = uptime_ms();

        for (char *t = strtok_r(line, " \n", &save); t != NULL && n < WORDS;
             t = strtok_r(NULL, " \n", &save)) {
            w[n++] = t;
        }
        entries = pages = 0;
        more[0] = '\0';
        rc = n > 0 ? run(w, n) : FLO_INVALID;
        printf("{\"rc\": %d, \"ms\": %" PRId64 ", \"error\": \"%s\", "
               "\"leader\": %u, \"txid\": %" PRIu64
               ", \"checksum\": \"%016" PRIx64 "\", \"term\": %" PRIu64
               ", \"grant\": %" PRIu64
               ", \"entries\": %u, \"pages\": %u, \"n_pages\": %u%s}\n",
               rc, uptime_ms() - started, g.error, g.leader, model.at.txid,
               model.at.checksum, grant.term, grant.grant, entries, pages, model.n_pages,
               more);
        fflush(stdout);
    }
    leader_link_close(&g);
    free(model.pages);
    return 0;
}
