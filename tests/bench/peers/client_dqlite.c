/* dqlite by its wire protocol, with prepared statements. The target is
 * HOST:PORT of any node: only the leader serves, and the node says who that is.
 * A transaction is one INSERT of many rows, one round trip; BEGIN, 100 INSERTs
 * and COMMIT would be 102.
 *
 * All numbers are little-endian; everything is a multiple of 8 bytes. After the
 * handshake, the number 1 in 8 bytes, each message is
 *
 *   0        4      5        6        8
 *   | words  | type | schema | 0      | body: words · 8 bytes
 *
 * Of the bodies these are used; a text ends with a 0 and is padded to 8:
 *
 *   LEADER 0   8 bytes of 0          → SERVER 1  id 8, address text
 *   CLIENT 1   id 8                  → WELCOME 2
 *   OPEN 3     name text, flags 8, vfs text     → DB 4    id 4, 0 4
 *   PREPARE 4  db 8, SQL text        → STMT 5    db 4, stmt 4, parameters 8
 *   EXEC 5     db 4, stmt 4, tuple   → RESULT 6  last id 8, rows changed 8
 *   QUERY 6    db 4, stmt 4, tuple   → ROWS 7    columns 8, names, rows, end
 *   FINALIZE 7 db 4, stmt 4          → EMPTY 8
 *   any                              → FAILURE 0 code 8, message text
 *
 * A tuple is a byte for the number of values, a byte for each one's type,
 * padded to 8 together; then the values: an integer in 8 bytes, or a text.
 *
 * dqlite has no busy handler: who comes while another transaction is under way
 * gets SQLITE_BUSY at once, and its authors say that the client is to try
 * again after a little sleep. That is REFUSED. */
#include <errno.h>
#include <sqlite3.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "tests/bench/harness.h"
#include "tests/bench/peers/client.h"

#define PROTOCOL_VERSION 1
#define ANSWER_WORDS_MAX (1u << 16)
#define IOERR_NOT_LEADER (SQLITE_IOERR | 40 << 8)
#define IOERR_LEADERSHIP_LOST (SQLITE_IOERR | 41 << 8)

enum { LEADER, CLIENT, OPEN = 3, PREPARE, EXEC, QUERY, FINALIZE };
enum { FAILURE, SERVER, WELCOME, DB = 4, STMT, RESULT, ROWS, EMPTY };

struct header
{
    uint32_t words;
    uint8_t type, schema;
    uint16_t zero;
};

struct connection
{
    int fd;
    uint32_t db, stmt;
    unsigned prepared_rows; /* what stmt is for; 0: nothing yet */
    bool prepared_named;
    struct text request, answer;
};

/* ---- Messages ------------------------------------------------------------ */

static void add_u32(struct text *t, uint32_t v)
{
    text_add(t, &v, sizeof v);
}

static void add_u64(struct text *t, uint64_t v)
{
    text_add(t, &v, sizeof v);
}

static void add_padding(struct text *t)
{
    text_add(t, "\0\0\0\0\0\0\0", (8 - t->len % 8) % 8);
}

static void add_text(struct text *t, const char *s)
{
    text_add(t, s, strlen(s) + 1);
    add_padding(t);
}

static void request_begin(struct connection *c, uint8_t type)
{
    struct header h = {.type = type};

    text_clear(&c->request);
    text_add(&c->request, &h, sizeof h);
}

static bool receive_all(int fd, void *p, size_t n)
{
    ssize_t rc = n == 0 ? 0 : recv(fd, p, n, MSG_WAITALL);

    if (rc >= 0 && (size_t)rc < n) {
        errno = ECONNRESET; /* closed in the middle of a message */
    }
    return rc >= 0 && (size_t)rc == n;
}

/* The server's words for what went wrong, as an outcome. */
static enum outcome failure(const struct connection *c)
{
    uint64_t code;
    enum outcome outcome = FAILED;

    memcpy(&code, c->answer.base, sizeof code);
    if ((code & 0xff) == SQLITE_BUSY) {
        outcome = REFUSED;
    } else if (code == IOERR_NOT_LEADER) {
        outcome = MOVED;
    } else if (code == IOERR_LEADERSHIP_LOST) {
        outcome = UNKNOWN;
    }
    return client_failure(outcome, "%llu: %.150s", (unsigned long long)code,
                          c->answer.base + 8);
}

static enum outcome receive(struct connection *c, uint8_t wanted)
{
    static const char zeros[4096];
    struct header h;

    if (!receive_all(c->fd, &h, sizeof h) || h.words > ANSWER_WORDS_MAX) {
        return client_failure(UNKNOWN, "no answer: %s", strerror(errno));
    }
    text_clear(&c->answer);
    while (c->answer.len < h.words * 8u + 8) {
        text_add(&c->answer, zeros, sizeof zeros);
    }
    if (!receive_all(c->fd, c->answer.base, h.words * 8u)) {
        return client_failure(UNKNOWN, "no answer: %s", strerror(errno));
    }
    if (h.type == FAILURE && h.words >= 1) {
        return failure(c);
    }
    if (h.type != wanted) {
        return client_failure(FAILED, "an answer of type %u", h.type);
    }
    return DONE;
}

static enum outcome ask(struct connection *c, uint8_t wanted)
{
    uint32_t words = (uint32_t)(c->request.len - sizeof(struct header)) / 8;

    memcpy(c->request.base, &words, sizeof words);
    if (!tcp_send(c->fd, c->request.base, c->request.len)) {
        return client_failure(UNKNOWN, "send: %s", strerror(errno));
    }
    return receive(c, wanted);
}

/* ---- Connections --------------------------------------------------------- */

static bool greet(struct connection *c, const char *target)
{
    uint64_t version = PROTOCOL_VERSION;

    c->fd = tcp_dial(target);
    return c->fd >= 0 && tcp_send(c->fd, (char *)&version, sizeof version);
}

/* Its address; false if the node knows none. */
static bool ask_leader(struct connection *c, char *leader, size_t n)
{
    request_begin(c, LEADER);
    add_u64(&c->request, 0);
    if (ask(c, SERVER) != DONE) {
        return false;
    }
    snprintf(leader, n, "%s", c->answer.base + 8);
    return leader[0] != '\0';
}

static bool open_database(struct connection *c)
{
    request_begin(c, CLIENT);
    add_u64(&c->request, client_unique());
    if (ask(c, WELCOME) != DONE) {
        return false;
    }
    request_begin(c, OPEN);
    add_text(&c->request, "bench");
    add_u64(&c->request, 0);
    add_text(&c->request, "");
    if (ask(c, DB) != DONE) {
        return false;
    }
    memcpy(&c->db, c->answer.base, sizeof c->db);
    return true;
}

static int dqlite_fd(void *connection)
{
    const struct connection *c = connection;

    return c->fd;
}

static void dqlite_close(void *connection)
{
    struct connection *c = connection;

    if (c->fd >= 0) {
        close(c->fd);
    }
    free(c->request.base);
    free(c->answer.base);
    free(c);
}

static void *dqlite_open(const char *target)
{
    struct connection *c = calloc(1, sizeof *c);
    char leader[128];

    if (c == NULL || strrchr(target, ':') == NULL) {
        harness_die(target, "no memory, or not HOST:PORT");
    }
    if (greet(c, target) && ask_leader(c, leader, sizeof leader)) {
        if (strcmp(leader, target) != 0) {
            close(c->fd);
            if (!greet(c, leader)) {
                dqlite_close(c);
                return NULL;
            }
        }
        if (open_database(c)) {
            return c;
        }
    }
    dqlite_close(c);
    return NULL;
}

/* ---- Statements ---------------------------------------------------------- */

static enum outcome prepare(struct connection *c, const char *sql)
{
    enum outcome outcome;

    request_begin(c, PREPARE);
    add_u64(&c->request, c->db);
    add_text(&c->request, sql);
    outcome = ask(c, STMT);
    if (outcome == DONE) {
        memcpy(&c->stmt, c->answer.base + 4, sizeof c->stmt);
    }
    return outcome;
}

static enum outcome finalize(struct connection *c)
{
    request_begin(c, FINALIZE);
    add_u32(&c->request, c->db);
    add_u32(&c->request, c->stmt);
    c->prepared_rows = 0;
    return ask(c, EMPTY);
}

/* An INSERT of n rows; the one before is used again if it is the same. */
static enum outcome prepare_write(struct connection *c, bool named, unsigned n)
{
    struct text sql = {0};
    enum outcome outcome = DONE;

    if (c->prepared_rows == n && c->prepared_named == named) {
        return DONE;
    }
    if (c->prepared_rows != 0) {
        outcome = finalize(c);
    }
    text_print(&sql, "%s VALUES ", named ? "REPLACE INTO point(id, body)"
                                         : "INSERT INTO load(body)");
    for (unsigned i = 0; i < n; i++) {
        text_print(&sql, "%s%s", i > 0 ? "," : "", named ? "(?,?)" : "(?)");
    }
    if (outcome == DONE) {
        outcome = prepare(c, sql.base);
    }
    if (outcome == DONE) {
        c->prepared_rows = n;
        c->prepared_named = named;
    }
    free(sql.base);
    return outcome;
}

static void statement_begin(struct connection *c, uint8_t type)
{
    request_begin(c, type);
    add_u32(&c->request, c->db);
    add_u32(&c->request, c->stmt);
}

static enum outcome dqlite_write(void *connection, const struct row *rows,
                                 unsigned n)
{
    struct connection *c = connection;
    bool named = rows[0].id != 0;
    uint8_t tuple[1 + UINT8_MAX];
    unsigned values = named ? 2 * n : n;
    enum outcome outcome;

    if (values > UINT8_MAX) {
        return client_failure(FAILED, "%u values at once, dqlite takes 255", values);
    }
    outcome = prepare_write(c, named, n);
    if (outcome != DONE) {
        return outcome;
    }
    tuple[0] = (uint8_t)values;
    for (unsigned i = 0; i < values; i++) {
        tuple[1 + i] = named && i % 2 == 0 ? SQLITE_INTEGER : SQLITE_TEXT;
    }
    statement_begin(c, EXEC);
    text_add(&c->request, tuple, 1 + values);
    add_padding(&c->request);
    for (unsigned i = 0; i < n; i++) {
        if (named) {
            add_u64(&c->request, rows[i].id);
        }
        add_text(&c->request, rows[i].body);
    }
    return ask(c, RESULT);
}

/* Past the number of columns and the name "body" comes a row, or the end. */
static bool has_row(const struct text *t)
{
    uint64_t after;

    memcpy(&after, t->base + 16, sizeof after);
    return after != UINT64_MAX;
}

static enum outcome dqlite_read(void *connection, uint64_t id)
{
    struct connection *c = connection;
    uint8_t tuple[2] = {1, SQLITE_INTEGER};
    enum outcome outcome = DONE;

    if (c->prepared_rows == 0) {
        outcome = prepare(c, "SELECT body FROM point WHERE id = ?");
        c->prepared_rows = outcome == DONE ? 1 : 0;
    }
    if (outcome != DONE) {
        return outcome;
    }
    statement_begin(c, QUERY);
    text_add(&c->request, tuple, sizeof tuple);
    add_padding(&c->request);
    add_u64(&c->request, id);
    outcome = ask(c, ROWS);
    if (outcome == DONE && !has_row(&c->answer)) {
        return client_failure(FAILED, "row %llu is not there",
                              (unsigned long long)id);
    }
    return outcome;
}

const struct driver driver_dqlite = {"dqlite", dqlite_open, dqlite_write,
                                     dqlite_read, dqlite_fd, dqlite_close};
