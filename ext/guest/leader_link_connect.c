/* Who there is, and the way to the leader; see leader_link.h.
 *
 *  - leader_link_members: the directory's two text files
 *  - a connection: TCP, the handshake's 128 and 16 bytes, then the node's
 *    greeting: WELCOME from who leads, else where the leader is
 *  - leader_link_connect: rounds over the members, the likeliest first
 *
 * Failure modes: a node that accepts and says nothing costs GUEST_CONNECT_MS; a
 * node that is not who it should be, or sends what does not fit, is left. */
#include "ext/guest/leader_link_impl.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <resolv.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <unistd.h>

#include "lib/wire/address.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/wire/handshake.h"
#include "lib/directory/home_record.h"

#define CONNECT_TRIPS 3 /* one round trip each for TCP, our handshake and the greeting */
#define LOOKUP_TIMEOUT_MS 900 /* the resolver's second, less its rounding */
#define PAUSE_FIRST_MS 5
#define PAUSE_MAX_MS 20 /* a new leader waits 250 ms for claims */

int leader_link_fail(struct leader_link *g, int rc, const char *what, const char *more)
{
    snprintf(g->error, sizeof g->error, "%.80s%s%.170s", what,
             more[0] != '\0' ? ": " : "", more);
    return rc;
}

int leader_link_fail_frames(struct leader_link *g, int rc)
{
    if (rc == FLO_TIMEOUT) {
        return leader_link_fail(g, rc, "no answer in time", "");
    }
    return leader_link_fail(g, rc, g->frames.what,
                            g->frames.err != 0 ? strerror(g->frames.err) : "");
}

/* ---- Members ------------------------------------------------------------- */

static void forget_lookup(struct link_member *m)
{
    if (m->at != NULL) {
        freeaddrinfo(m->at);
        m->at = NULL;
    }
}

static void members_free(struct link_member *list, unsigned n)
{
    for (unsigned i = 0; i < n; i++) {
        forget_lookup(&list[i]);
    }
    free(list);
}

void leader_link_init(struct leader_link *g, const char *dir)
{
    *g = (struct leader_link){.dir = dir, .connect_ms = GUEST_CONNECT_MS,
                              .grace_ms = GUEST_GRACE_MS};
    frames_init(&g->frames);
}

void leader_link_disconnect(struct leader_link *g)
{
    frames_drop(&g->frames);
}

void leader_link_close(struct leader_link *g)
{
    frames_close(&g->frames);
    members_free(g->members, g->n_members);
    g->members = NULL;
    g->n_members = 0;
}

static int read_self(const struct leader_link *g, struct identity_file *self)
{
    char text[IDENTITY_FILE_BYTES];
    int rc = dirfile_read(g->dir, IDENTITY_FILE, text, sizeof text);

    return rc == FLO_OK ? identity_parse(text, self) : rc;
}

static bool read_key_file(struct leader_link *g, const char *file)
{
    char text[2 * SECURE_KEY_BYTES + 2];
    size_t n = 0;

    return dirfile_read(g->dir, file, text, sizeof text) == FLO_OK &&
           sodium_hex2bin(g->key, sizeof g->key, text, 2 * SECURE_KEY_BYTES, NULL, &n, NULL) == 0 &&
           n == sizeof g->key;
}

/* A user who may not read the key for all databases may have that of this one. */
static void read_key(struct leader_link *g)
{
    char path[DIRFILE_PATH_BYTES];

    g->has_key = read_key_file(g, GUEST_KEY_FILE);
    g->key_of_database = false;
    if (!g->has_key && g->database != NULL) {
        snprintf(path, sizeof path, "%s%s" DATABASE_KEY_SUFFIX, db_label(g->database),
                 db_ending(g->database));
        g->has_key = g->key_of_database = read_key_file(g, path);
    }
    dirfile_path(g->dir, TLS_ONLY_FILE, path);
    g->tls_only = access(path, F_OK) == 0;
}

static int read_peers(const struct leader_link *g,
                      struct peer_line lines[MEMBERS_KNOWN_MAX], unsigned *n)
{
    char *text = malloc(PEERS_FILE_BYTES);
    int rc = FLO_NOMEM;

    if (text != NULL) {
        rc = dirfile_read(g->dir, PEERS_FILE, text, PEERS_FILE_BYTES);
    }
    if (rc == FLO_OK) {
        *n = peers_parse(text, lines, NULL);
        rc = *n > 0 ? FLO_OK : FLO_CORRUPT;
    }
    free(text);
    return rc;
}

static const struct peer_line *line_of(const struct peer_line *lines,
                                       unsigned n, uint32_t id)
{
    for (unsigned i = 0; i < n; i++) {
        if (lines[i].rec.id == id) {
            return &lines[i];
        }
    }
    return NULL;
}

static bool same_host(const char *a, const char *b)
{
    char host_a[ADDRESS_MAX + 1], host_b[ADDRESS_MAX + 1];
    char port[ADDRESS_MAX + 1];

    return address_split(a, host_a, port) == FLO_OK &&
           address_split(b, host_b, port) == FLO_OK &&
           strcmp(host_a, host_b) == 0;
}

/* What was looked up is still good for the same address. */
static void keep_lookup(struct leader_link *g, struct link_member *m)
{
    for (unsigned i = 0; i < g->n_members; i++) {
        struct link_member *old = &g->members[i];
        if (old->id == m->id && strcmp(old->address, m->address) == 0 && strcmp(old->ip, m->ip) == 0) {
            m->at = old->at;
            m->is_current = old->is_current;
            old->at = NULL;
        }
    }
}

static int take_members(struct leader_link *g, const struct identity_file *self,
                        const struct peer_line *lines, unsigned n)
{
    const struct peer_line *own = line_of(lines, n, self->node);
    struct link_member *list = calloc(n, sizeof *list);
    unsigned count = 0;

    if (list == NULL) {
        return FLO_NOMEM;
    }
    for (unsigned i = 0; i < n; i++) {
        const struct member_record *rec = &lines[i].rec;
        struct link_member *m = &list[count];
        if (rec->removed) {
            continue;
        }
        m->id = rec->id;
        m->identity = rec->identity;
        memcpy(m->address, rec->address, sizeof m->address);
        memcpy(m->ip, lines[i].ip, sizeof m->ip);
        m->near = own != NULL && same_host(rec->address, own->rec.address);
        keep_lookup(g, m);
        count++;
    }
    members_free(g->members, g->n_members);
    g->members = list;
    g->n_members = count;
    g->self = *self;
    return FLO_OK;
}

int leader_link_members(struct leader_link *g)
{
    struct peer_line *lines = malloc(MEMBERS_KNOWN_MAX * sizeof *lines);
    struct identity_file self;
    unsigned n = 0;
    int rc = lines != NULL ? read_self(g, &self) : FLO_NOMEM;

    if (rc == FLO_OK) {
        rc = read_peers(g, lines, &n);
    }
    if (rc == FLO_OK && n == 0) {
        rc = FLO_NOTFOUND;
    }
    if (rc == FLO_OK) {
        rc = take_members(g, &self, lines, n);
    }
    read_key(g);
    free(lines);
    if (rc != FLO_OK) {
        leader_link_fail(g, rc, "cannot read the list of members", g->dir);
    }
    return rc;
}

/* ---- One connection ------------------------------------------------------ */

static struct addrinfo *resolve(const char *host, const char *port, int flags)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV | flags};
    struct addrinfo *at;

    return getaddrinfo(host, port, &hints, &at) == 0 ? at : NULL;
}

/* By default, a silent name server costs 10 s. The resolver's settings are this thread's own. */
static struct addrinfo *look_up(struct leader_link *g, const char *host, const char *port)
{
    int64_t began = uptime_ms();
    struct addrinfo *at;

    (void)res_init();
    _res.retrans = _res.retry = 1;
    at = resolve(host, port, 0);
    (void)res_init();
    if (at == NULL && uptime_ms() - began >= LOOKUP_TIMEOUT_MS) {
        g->lookups_paused_until = uptime_ms() + GUEST_LOOKUP_PAUSE_MS;
    }
    return at;
}

static void locate(struct leader_link *g, struct link_member *m)
{
    char host[ADDRESS_MAX + 1], port[ADDRESS_MAX + 1];
    int64_t now = uptime_ms();
    /* The daemon notes no IP address for itself, and is seldom there when a guest searches. */
    bool is_needed = (m->ip[0] == '\0' && (m->id != g->self.node || g->n_members == 1)) ||
                     now - g->searching_since >= GUEST_LOOKUP_AFTER_MS;
    struct addrinfo *at;

    if (m->is_current || address_split(m->address, host, port) != FLO_OK) {
        return;
    }
    at = resolve(host, port, AI_NUMERICHOST);
    if (at == NULL && is_needed && now >= g->lookups_paused_until) {
        at = look_up(g, host, port);
    }
    m->is_current = at != NULL;
    if (at != NULL || m->at == NULL) {
        forget_lookup(m);
        m->at = at != NULL ? at : resolve(m->ip, port, AI_NUMERICHOST);
    }
}

/* A connected socket that does not block, or -1. */
static int dial(const struct addrinfo *a, int64_t deadline)
{
    int err = 0, one = 1;
    socklen_t n = sizeof err;
    int fd = socket(a->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK,
                    0);

    if (fd < 0) {
        return -1;
    }
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    if (connect(fd, a->ai_addr, a->ai_addrlen) != 0) {
        err = errno;
        if (err == EINPROGRESS && frames_wait(fd, POLLOUT, deadline) &&
            getsockopt(fd, SOL_SOCKET, SO_ERROR, &err, &n) != 0) {
            err = errno;
        }
    }
    if (err != 0) {
        close(fd);
        return -1;
    }
    return fd;
}

/* An address that never answers must leave time for the name's others. */
static int64_t share_of(int64_t deadline, const struct addrinfo *a)
{
    int64_t now = uptime_ms(), n = 1;

    for (a = a->ai_next; a != NULL; a = a->ai_next) {
        n++;
    }
    return now + (deadline - now) / n;
}

/* A distant machine needs longer to accept, so the wait grows with the search. It starts short, because waiting for
 * a dead machine delays finding the new leader. */
static int64_t dial_deadline(const struct leader_link *g, int64_t deadline)
{
    int64_t now = uptime_ms();
    int64_t patient = now + MIN((now - g->searching_since) / 2, GUEST_DIAL_MS);

    return g->elsewhere ? deadline : MAX(deadline, patient);
}

/* Open the connection to a member. */
static int open_link(struct leader_link *g, struct link_member *m, int64_t deadline)
{
    for (const struct addrinfo *a = m->at; a != NULL; a = a->ai_next) {
        int fd = dial(a, share_of(deadline, a));
        if (fd >= 0) {
            frames_attach(&g->frames, fd);
            g->has_told_life = g->is_introduced = false;
            return FLO_OK;
        }
    }
    return leader_link_fail(g, FLO_IO, "cannot be reached", m->address);
}

/* Send the hello; encrypted: with an offer behind it. */
static int send_hello(struct leader_link *g, const struct link_member *m, struct secure *secure)
{
    struct hello h = {.version = HANDSHAKE_VERSION,
                      .oldest = HANDSHAKE_OLDEST,
                      .kind = secure != NULL ? HANDSHAKE_SECURE_GUEST : HANDSHAKE_GUEST,
                      .sender = g->self.node,
                      .to = m->id,
                      .cluster = handshake_cluster(g->self.cluster),
                      .identity = g->self.identity};
    uint8_t hello[HELLO_BYTES + SECURE_PROOF_BYTES];
    size_t n = HELLO_BYTES;

    if (g->key_of_database) {
        secure_database_tag(g->database, h.address);
    }
    handshake_encode_hello(&h, hello);
    if (secure != NULL) {
        secure_offer(secure, g->key, hello, hello + HELLO_BYTES);
        n += SECURE_PROOF_BYTES;
    }
    return frames_write(&g->frames, hello, n);
}

/* Is that the node it should be? */
static int judge_answer(struct leader_link *g, const struct link_member *m, const uint8_t *bytes)
{
    struct answer a;
    int rc;

    if (!handshake_decode_answer(bytes, &a)) {
        return leader_link_fail(g, FLO_PROTOCOL, "not a Flotilla node",
                                m->address);
    }
    rc = handshake_judge_answer(&a);
    if (rc == FLO_OK && m->identity != 0 && a.identity != m->identity) {
        return leader_link_fail(g, FLO_MISMATCH, "its directory was wiped or replaced", m->address);
    }
    g->frames.version = a.version;
    return rc == FLO_OK ? FLO_OK
                        : leader_link_fail(g, rc, flo_strerror(rc), m->address);
}

/* The 128 and 16 bytes. With secure, the other side then proves that it knows the key, and we that
 * we are there now; *secure is the link's from then on, and NULL. */
static int shake_hands(struct leader_link *g, const struct link_member *m, struct secure **secure,
                       int64_t deadline)
{
    uint8_t answer[ANSWER_BYTES];
    const uint8_t *bytes;
    int rc = send_hello(g, m, *secure);

    rc = rc == FLO_OK ? frames_read(&g->frames, ANSWER_BYTES, &bytes, deadline) : rc;
    if (rc != FLO_OK) {
        return leader_link_fail_frames(g, rc);
    }
    memcpy(answer, bytes, ANSWER_BYTES);
    rc = judge_answer(g, m, answer);
    if (rc != FLO_OK || *secure == NULL) {
        return rc;
    }
    rc = frames_read(&g->frames, SECURE_PROOF_BYTES, &bytes, deadline);
    if (rc == FLO_OK && !secure_accepted(*secure, answer, bytes)) {
        return leader_link_fail(g, FLO_IDENTITY, "does not know this cluster's secret", m->address);
    }
    if (rc == FLO_OK) {
        frames_encrypt(&g->frames, *secure);
        *secure = NULL;
        rc = frames_write(&g->frames, "", 1);
    }
    return rc == FLO_OK ? FLO_OK : leader_link_fail_frames(g, rc);
}

/* Extends *deadline by the network's delay, so that a distant node has as long to answer as a near one. */
static int reach(struct leader_link *g, struct link_member *m, bool encrypts, int64_t *deadline)
{
    struct secure *secure = encrypts ? malloc(sizeof *secure) : NULL;
    int rc = encrypts && (secure == NULL || sodium_init() < 0)
                 ? leader_link_fail(g, FLO_NOMEM, flo_strerror(FLO_NOMEM), "")
                 : open_link(g, m, dial_deadline(g, *deadline));

    if (rc == FLO_OK) {
        double trip_ms = frames_round_trip_ms(g->frames.fd);

        *deadline += trip_ms > 0 ? CONNECT_TRIPS * (int64_t)trip_ms : 0;
        rc = shake_hands(g, m, &secure, *deadline);
    }
    free(secure);
    return rc;
}

void leader_link_note_leader(struct leader_link *g, const struct wire_msg *m)
{
    char host[ADDRESS_MAX + 1], port[ADDRESS_MAX + 1];

    g->leader = 0;
    g->leader_address[0] = '\0';
    if (m->result.txid > 0 && m->result.txid <= UINT16_MAX &&
        strlen(m->result.text) <= MEMBER_ADDRESS_MAX &&
        address_split(m->result.text, host, port) == FLO_OK) {
        g->leader = (uint32_t)m->result.txid;
        strcpy(g->leader_address, m->result.text);
    }
}

/* FLO_OK: it leads. FLO_NOTLEADER: g->leader does, if anybody. */
static int hear_greeting(struct leader_link *g, const struct link_member *m,
                         int64_t deadline)
{
    struct wire_msg w;
    int rc = frames_next(&g->frames, &w, deadline);

    if (rc != FLO_OK) {
        return leader_link_fail_frames(g, rc);
    }
    if (w.type == MSG_WELCOME && w.welcome.node_id == m->id &&
        strcmp(w.welcome.cluster, g->self.cluster) == 0) {
        g->max_transaction_bytes = w.welcome.max_transaction_bytes;
        g->error[0] = '\0';
        return FLO_OK;
    }
    if (w.type == MSG_RESULT && w.result.code == FLO_NOTLEADER) {
        leader_link_note_leader(g, &w);
        return leader_link_fail(g, FLO_NOTLEADER, "is not the leader", m->address);
    }
    return leader_link_fail(g, FLO_PROTOCOL, "uses a different protocol",
                            m->address);
}

static int try_member(struct leader_link *g, struct link_member *m)
{
    int64_t deadline;
    int rc = FLO_PROTOCOL;

    if (!g->has_key && g->tls_only) {
        return leader_link_fail(g, FLO_OPENLY,
                                "cannot read guest.key, which encryption needs", g->dir);
    }
    locate(g, m); /* first, or a slow name server would leave no time to connect */
    deadline = uptime_ms() + (g->elsewhere ? GUEST_GLANCE_MS : g->connect_ms);
    if (g->has_key) {
        rc = reach(g, m, true, &deadline);
    }
    /* A node without a certificate does not know this kind of hello. */
    if (rc == FLO_PROTOCOL && !g->tls_only) {
        rc = reach(g, m, false, &deadline);
    }
    if (rc == FLO_OK) {
        rc = hear_greeting(g, m, deadline);
    }
    if (rc != FLO_OK) {
        leader_link_disconnect(g);
    }
    if (!m->is_current && (rc == FLO_IDENTITY || rc == FLO_VERSION)) {
        return FLO_IO; /* another node may have that address now */
    }
    m->is_current = m->is_current && (rc == FLO_OK || rc == FLO_NOTLEADER);
    return rc;
}

/* ---- Whom to ask --------------------------------------------------------- */

static struct link_member *member_of(struct leader_link *g, uint32_t id)
{
    for (unsigned i = 0; i < g->n_members; i++) {
        if (g->members[i].id == id) {
            return &g->members[i];
        }
    }
    return NULL;
}

static struct link_member *add_member(struct leader_link *g, uint32_t id)
{
    struct link_member *list;

    if (g->n_members >= MEMBERS_KNOWN_MAX) {
        return NULL;
    }
    list = realloc(g->members, (g->n_members + 1) * sizeof *list);
    if (list == NULL) {
        return NULL;
    }
    g->members = list;
    list[g->n_members] = (struct link_member){.id = id};
    return &list[g->n_members++];
}

/* The member that is said to lead, where it is said to be; it may be one that
 * the files do not know. NULL: nobody, or no news. */
static struct link_member *place_leader(struct leader_link *g)
{
    struct link_member *m = member_of(g, g->leader);

    if (g->leader_address[0] == '\0' ||
        (m != NULL && strcmp(m->address, g->leader_address) == 0)) {
        return NULL;
    }
    if (m == NULL) {
        m = add_member(g, g->leader);
    }
    if (m != NULL) {
        forget_lookup(m);
        strcpy(m->address, g->leader_address);
        m->ip[0] = '\0';
        m->is_current = false;
    }
    return m;
}

/* The earlier, the better: see leader_link_connect. */
static int rank(const struct leader_link *g, const struct link_member *m)
{
    return m->id == g->leader      ? 0
           : m->id == g->self.node ? 3
           : m->near               ? 2
                                   : 1;
}

static struct link_member *best_left(struct leader_link *g, uint64_t asked)
{
    struct link_member *best = NULL;

    for (unsigned i = 0; i < g->n_members; i++) {
        struct link_member *m = &g->members[i];
        if ((asked >> i & 1) == 0 &&
            !(g->elsewhere && m->id == g->self.node) &&
            (best == NULL || rank(g, m) < rank(g, best))) {
            best = m;
        }
    }
    return best;
}

/* What a round came to, unless it found the leader. */
struct round
{
    int refusal;        /* FLO_IDENTITY or FLO_VERSION */
    unsigned n_refused; /* by so many */
    bool others;        /* another node answered something else */
};

/* The directory's own node is no witness: it may not know that it was
 * removed. */
static void note_answer(const struct leader_link *g, struct round *r, uint32_t from,
                        int rc)
{
    if (rc == FLO_IDENTITY || rc == FLO_VERSION) {
        r->refusal = rc;
        r->n_refused++;
    } else if ((rc == FLO_NOTLEADER || rc == FLO_BUSY) &&
               from != g->self.node) {
        r->others = true;
    }
}

static void forget_leader(struct leader_link *g)
{
    g->leader = 0;
    g->leader_address[0] = '\0';
}

/* Each member once; one that turns out to be elsewhere once more. */
static int one_round(struct leader_link *g, struct round *r)
{
    uint64_t asked = 0; /* a bit for each: MEMBERS_KNOWN_MAX is 64 */
    struct link_member *m;

    place_leader(g);
    for (unsigned left = 2 * g->n_members;
         left > 0 && (m = best_left(g, asked)) != NULL; left--) {
        uint32_t id = m->id;
        int rc;

        asked |= UINT64_C(1) << (m - g->members);
        rc = try_member(g, m);
        if (rc == FLO_OK) {
            if (g->leader != id) {
                forget_leader(g); /* somebody was wrong about it */
            }
            g->leader = id;
            g->searching_since = 0;
            return FLO_OK;
        }
        note_answer(g, r, id, rc);
        if (rc != FLO_NOTLEADER && id == g->leader) {
            forget_leader(g);
        }
        m = place_leader(g);
        if (m != NULL) {
            asked &= ~(UINT64_C(1) << (m - g->members));
        }
    }
    /* One alone may be wrong: a wiped node knows nobody. */
    if (r->n_refused > 0 && 2 * r->n_refused >= g->n_members && !r->others) {
        return r->refusal;
    }
    return FLO_NOLEADER;
}

/* Nothing but the other side's silence on it. */
static bool is_open(struct leader_link *g)
{
    uint8_t byte;
    ssize_t n;

    if (!frames_usable(&g->frames)) {
        return false;
    }
    n = recv(g->frames.fd, &byte, 1, MSG_PEEK | MSG_DONTWAIT);
    return n > 0 || (n < 0 && (errno == EAGAIN || errno == EINTR));
}

int leader_link_connect(struct leader_link *g, int64_t deadline)
{
    int pause = PAUSE_FIRST_MS;

    if (is_open(g)) {
        return FLO_OK;
    }
    leader_link_disconnect(g);
    if (home_is_copy(g->dir)) {
        return leader_link_fail(g, FLO_NOLEADER, "no leader is asked",
                                home_explain(g->dir, "this directory is a copy: " HOME_COPY_ADVICE));
    }
    if (g->searching_since == 0 || uptime_ms() - g->searching_since > GUEST_LOOKUP_PAUSE_MS) {
        g->searching_since = uptime_ms(); /* an old search may have ended with the daemon's return */
    }
    for (;;) {
        struct round r = {FLO_OK, 0, false};
        int rc = leader_link_members(g);
        int64_t left;

        if (rc == FLO_OK || g->self.node != 0) {
            rc = one_round(g, &r);
        }
        left = deadline - uptime_ms();
        if (rc != FLO_NOLEADER || left <= 0 || leader_link_is_interrupted(g)) {
            return rc;
        }
        sleep_ms(pause < left ? pause : (int)left);
        pause = pause * 2 > PAUSE_MAX_MS ? PAUSE_MAX_MS : pause * 2;
    }
}
