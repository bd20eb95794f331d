/* What the daemon and a worker say to each other, over a
 * socketpair: frames, numbers little-endian.
 *
 *   frame       0  u32  bytes that follow; at most SQL_FRAME_MAX
 *               4  u8   type, and then its fields
 *
 *   1 REQUEST   5  u8   op, enum sql_op; from SQL_QUERY on, id is a database
 *               6  u8   slot: the connection that is to do it
 *               7  u8   bits from 0 on: again, has_key, may_write,
 *                       continues, is_confined, migrates; two for the level
 *               8  u32  limit     (LIST: entries of a page)
 *              12  u64  after     (LIST: seq. SQL: raft's index of the database's CREATE, or 0)
 *              20  u32  timeout_ms
 *              24  u64  write     (a number that no other write has)
 *              32  u32  five times: struct sql_limits (SQL)
 *              52  str  id        (u16 length, at most 255 bytes)
 *                  str  baton, next_baton, caller
 *                  blob key       (u32 length, bytes)
 *                  blob body      of the HTTP request
 *
 *   2 ANSWER    5  u8   slot
 *               6  u16  HTTP status
 *               8  u8   1: the worker is stuck, and must be killed
 *               9  u8   move: 0, or the class that must do it instead
 *              10  u32  keep_ms
 *              14  str  code      (an error's; else empty)
 *                  str  field     (of what is wrong in the request, or empty)
 *                  str  id        (of the entry, or empty)
 *                  str  message
 *                  blob body      (JSON: the reply, or more members of the error)
 *
 *   3 STATE     5  u8   1: the table can be used; 0: not yet (for SQL: never), and
 *               6  str  why
 *
 *   4 STOP              give up what waits, and take nothing more
 *
 *   5 CANCEL   5  u8   slot: nobody waits for its answer any more, but it must
 *                      come all the same
 *
 * A frame is valid if and only if its type is one of these, no field reaches
 * beyond it, none is left over, and op and slot are in range. A slot has
 * one request at a time. Strings and blobs point into the frame: copy what is
 * to outlive it. Errors: FLO_PROTOCOL; FLO_TOOBIG, FLO_NOMEM from encoding. */
#ifndef FLOTILLA_SQL_FRAMES_H
#define FLOTILLA_SQL_FRAMES_H

#include <stdint.h>

#include "lib/base/buf.h"
#include "lib/directory/read_page.h"
#include "lib/wire/wire.h"

#define SQL_FRAME_MAX (8u << 20)
#define SQL_FRAME_HEADER 4

#define KV_KEY_MAX 1024
#define KV_LIMIT_DEFAULT 100
#define KV_LIMIT_MAX 1000

/* A key (workers/sql/query.h) that names no file begins with this, and "SERIAL.TXID.CHECKSUM" of a struct spot. */
#define SQL_PAST_MARK "@"

#define SQL_PAST_DAMAGED "history_damaged"
#define SQL_PAST_LOST "no_history"

/* Connections of a service. Writers that wait must not stop readers, nor
 * readers that wait for the leader those who do not: each kind has its own.
 * So have streams, which keep theirs from one request to the next. */
enum sql_class { SQL_LOCAL, SQL_LINEARIZABLE, SQL_WRITE, SQL_STREAM, SQL_CLASSES };

/* The key-value API has the first slots. It needs few, since its writers have the lock alone. */
#define KV_LOCAL_SLOTS 4
#define KV_LINEARIZABLE_SLOTS 2
#define KV_WRITE_SLOTS 4
#define KV_TABLE_SLOTS (KV_LOCAL_SLOTS + KV_LINEARIZABLE_SLOTS + KV_WRITE_SLOTS)

/* SQL has the others. One caller gets half of them for one database (daemon/base/share.h). */
#define SQL_LOCAL_SLOTS 8
#define SQL_LINEARIZABLE_SLOTS 4
#define SQL_WRITE_SLOTS 96 /* whose transactions are committed together */
#define SQL_STREAM_SLOTS 32
#define SQL_SLOTS (KV_TABLE_SLOTS + SQL_LOCAL_SLOTS + SQL_LINEARIZABLE_SLOTS + SQL_WRITE_SLOTS + SQL_STREAM_SLOTS)

/* The key-value API; /sql (query.h); libSQL's two routes (hrana.h). */
enum sql_op { KV_LIST = 1, KV_GET, KV_POST, KV_PUT, KV_DELETE, SQL_QUERY, SQL_PIPELINE, SQL_CURSOR };

enum sql_type { SQL_REQUEST = 1, SQL_ANSWER, SQL_STATE, SQL_STOP, SQL_CANCEL };

/* What a request for SQL may use, besides its time. 0: no limit. */
struct sql_limits
{
    uint32_t memory_mib, length_mib, temp_mib; /* see limits.h */
    uint32_t lock_ms; /* from getting the write lock to the end of the statements */
    uint32_t nice;    /* added to the daemon's nice value */
};

struct sql_request
{
    enum sql_op op;
    uint8_t slot;
    bool again;   /* a process that was killed may have done it */
    bool has_key; /* LIST: only entries of this key */
    bool may_write;
    enum read_level level;
    bool continues; /* the stream that this slot has kept */
    bool is_confined; /* see confine.h */
    bool migrates;    /* a new stream of libSQL's protocol has foreign keys off */
    uint32_t limit;
    uint64_t after;
    uint32_t timeout_ms;
    uint64_t write;
    struct sql_limits limits;
    wire_str id;
    wire_str baton;      /* what the daemon has seen in the body; "": none */
    wire_str next_baton; /* for the client, if the slot keeps the stream */
    wire_str caller;     /* for the history: `by` in lib/format/author.h */
    struct wire_blob key, body;
};

/* The ends of messages about an unknown outcome. A read settles nothing: the write may still be on
 * its way. */
#define SQL_TEXT_UNKNOWN "may or may not have been written, or be written later: repeat it only with a unique key"
#define KV_TEXT_UNKNOWN \
    "may or may not have been written, or be written later: repeat it, a POST with the id as its Idempotency-Key"
#define SQL_TEXT_NOT_RUN \
    "This request was not run. If no earlier one was to commit, the transaction is rolled back: begin " \
    "again. Otherwise it may or may not have been written"

/* A fresh read is refused after this time, as by the extension without a busy timeout. Commands cut the text off,
 * and name their own option. */
#define SQL_FRESH_MS 5000
#define SQL_TEXT_LOCAL "level=local (for libSQL, /_libsql/NAME/local/db) reads what this node has, which may be old"

struct sql_answer
{
    uint8_t slot;
    uint16_t status;
    bool stuck; /* the statement could not be interrupted: it ends with its process */
    uint8_t move;     /* not SQL_LOCAL: nothing was done, since it needs a slot of that class */
    uint32_t keep_ms; /* the slot keeps the stream, and may so long; 0: it does not */
    wire_str code, field, id, message;
    struct wire_blob body;
};

struct sql_frame
{
    enum sql_type type;
    struct sql_request request; /* of these, that of the type */
    struct sql_answer answer;
    bool ready;   /* STATE */
    wire_str why; /* STATE */
    uint8_t slot; /* CANCEL */
};

/* Make a the error status, code; field and message may be "". */
void sql_answer_error(struct sql_answer *a, unsigned status, const char *code,
                      const char *field, const char *message);

/* The slots of a class, for SQL or for the key-value API: first … end - 1. */
struct sql_range
{
    unsigned first, end;
};

struct sql_range sql_slots_of(bool is_sql, enum sql_class c);
enum sql_class sql_class_of_slot(unsigned slot);

/* Append a frame. On an error nothing is appended. */
int sql_encode_request(struct buf *out, const struct sql_request *r);
int sql_encode_answer(struct buf *out, const struct sql_answer *a);
int sql_encode_state(struct buf *out, bool ready, const char *why);
int sql_encode_stop(struct buf *out);
int sql_encode_cancel(struct buf *out, uint8_t slot);

/* The frame at the front of n bytes. FLO_OK: *consumed is its length, or 0 if
 * it is not whole yet. */
int sql_decode(const uint8_t *p, size_t n, struct sql_frame *f,
               size_t *consumed);

#endif
