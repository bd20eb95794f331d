/* What the daemon and its key-value worker say to each other, over a
 * socketpair: frames, numbers little-endian.
 *
 *   frame       0  u32  bytes that follow; at most KV_FRAME_MAX
 *               4  u8   type, and then its fields
 *
 *   1 REQUEST   5  u8   op, enum kv_op; from KV_SQL on, id is a database
 *               6  u8   slot: the connection that is to do it
 *               7  u8   bits from 0 on: again, has_key, may_write,
 *                       linearizable, continues
 *               8  u32  limit     (LIST: entries of a page)
 *              12  u64  after     (LIST: seq)
 *              20  u32  timeout_ms
 *              24  u64  write     (a number that no other write has)
 *              32  u32  five times: struct kv_limits (SQL)
 *              52  str  id        (u16 length, at most 255 bytes)
 *                  str  baton, next_baton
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
 *   3 STATE     5  u8   1: the table can be used; 0: not yet, and
 *               6  str  why
 *
 *   4 STOP              give up what waits, and take nothing more
 *
 *   5 CANCEL   5  u8   slot: nobody waits for its answer any more, but it must
 *                      come all the same
 *
 * A frame is valid if and only if its type is one of these, no field reaches
 * beyond it, none is left over, and op, slot, flags are in range. A slot has
 * one request at a time. Strings and blobs point into the frame: copy what is
 * to outlive it. Errors: FLO_PROTOCOL; FLO_TOOBIG, FLO_NOMEM from encoding. */
#ifndef FLOTILLA_KV_WIRE_H
#define FLOTILLA_KV_WIRE_H

#include <stdbool.h>
#include <stdint.h>

#include "core/buf.h"
#include "core/wire.h"

#define KV_FRAME_MAX (8u << 20)
#define KV_FRAME_HEADER 4

/* Connections of a service. Writers that wait must not stop readers, nor
 * readers that wait for the leader those who do not: each kind has its own.
 * So have streams, which keep theirs from one request to the next. */
enum kv_class { KV_LOCAL, KV_LINEARIZABLE, KV_WRITE, KV_STREAM, KV_CLASSES };
#define KV_LOCAL_SLOTS 4
#define KV_LINEARIZABLE_SLOTS 2
#define KV_WRITE_SLOTS 48 /* whose transactions are committed together */
#define KV_STREAM_SLOTS 16
#define KV_SLOTS (KV_LOCAL_SLOTS + KV_LINEARIZABLE_SLOTS + KV_WRITE_SLOTS + KV_STREAM_SLOTS)

/* The key-value API has only the first ones, since its writers have the lock alone. */
#define KV_TABLE_WRITERS 4
#define KV_TABLE_SLOTS (KV_LOCAL_SLOTS + KV_LINEARIZABLE_SLOTS + KV_TABLE_WRITERS)

/* The key-value API; /sql (kv_query.h); libSQL's two routes (hrana.h). */
enum kv_op { KV_LIST = 1, KV_GET, KV_POST, KV_PUT, KV_DELETE, KV_SQL, KV_PIPELINE, KV_CURSOR };

enum kv_type { KV_REQUEST = 1, KV_ANSWER, KV_STATE, KV_STOP, KV_CANCEL };

/* What a request for SQL may use, besides its time. 0: no limit. */
struct kv_limits
{
    uint32_t memory_mib, length_mib, temp_mib; /* see kv_limits.h */
    uint32_t lock_ms; /* from getting the write lock to the end of the statements */
    uint32_t nice;    /* added to the daemon's nice value */
};

struct kv_request
{
    enum kv_op op;
    uint8_t slot;
    bool again;   /* a process that was killed may have done it */
    bool has_key; /* LIST: only entries of this key */
    bool may_write, linearizable;
    bool continues; /* the stream that this slot has kept */
    uint32_t limit;
    uint64_t after;
    uint32_t timeout_ms;
    uint64_t write;
    struct kv_limits limits;
    wire_str id;
    wire_str baton;      /* what the daemon has seen in the body; "": none */
    wire_str next_baton; /* for the client, if the slot keeps the stream */
    struct wire_blob key, body;
};

struct kv_answer
{
    uint8_t slot;
    uint16_t status;
    bool stuck; /* the statement could not be interrupted: it ends with its process */
    uint8_t move;     /* not KV_LOCAL: nothing was done, since it needs a slot of that class */
    uint32_t keep_ms; /* the slot keeps the stream, and may so long; 0: it does not */
    wire_str code, field, id, message;
    struct wire_blob body;
};

struct kv_frame
{
    enum kv_type type;
    struct kv_request request; /* of these, that of the type */
    struct kv_answer answer;
    bool ready;   /* STATE */
    wire_str why; /* STATE */
    uint8_t slot; /* CANCEL */
};

/* Which slots a class has: first … first + n - 1. */
unsigned kv_first_slot(enum kv_class c);
unsigned kv_n_slots(enum kv_class c);
enum kv_class kv_class_of_slot(unsigned slot);

/* Append a frame. On an error nothing is appended. */
int kv_encode_request(struct buf *out, const struct kv_request *r);
int kv_encode_answer(struct buf *out, const struct kv_answer *a);
int kv_encode_state(struct buf *out, bool ready, const char *why);
int kv_encode_stop(struct buf *out);
int kv_encode_cancel(struct buf *out, uint8_t slot);

/* The frame at the front of n bytes. FLO_OK: *consumed is its length, or 0 if
 * it is not whole yet. */
int kv_decode(const uint8_t *p, size_t n, struct kv_frame *f,
              size_t *consumed);

#endif
