/* etcd by its own protocol, gRPC: HTTP/2 with protobuf messages, of which three
 * are needed, so they are written out here. A row is a key; a transaction is a
 * Txn of one Put a row. The target is HOST:PORT; every node takes writes and
 * passes them to the leader.
 *
 * A message of gRPC is
 *
 *   0     1              5
 *   | 0   | length (BE)  | protobuf …
 *
 * and of protobuf, as far as it is used: a field is a byte (number << 3 |
 * type), then of type 2: a varint length and so many bytes; 0: a varint.
 *
 *   PutRequest    1 key, 2 value
 *   TxnRequest    2 RequestOp (repeated); RequestOp: 2 PutRequest
 *   RangeRequest  1 key, 7 serializable
 *   RangeResponse 1 header, 2 KeyValue (repeated) */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "tests/bench/harness.h"
#include "tests/bench/peers/client_grpc.h"

#define GRPC_HEADER 5
#define GRPC_UNAVAILABLE 14
#define GRPC_EXHAUSTED 8
#define KEY_MAX 32

static void add_varint(struct text *t, uint64_t v)
{
    uint8_t byte;

    for (; v >= 0x80; v >>= 7) {
        byte = (uint8_t)(v | 0x80);
        text_add(t, &byte, 1);
    }
    byte = (uint8_t)v;
    text_add(t, &byte, 1);
}

static void add_bytes(struct text *t, unsigned field, const void *p, size_t n)
{
    add_varint(t, field << 3 | 2);
    add_varint(t, n);
    text_add(t, p, n);
}

static void message_begin(struct text *t)
{
    text_clear(t);
    text_add(t, "\0\0\0\0", GRPC_HEADER);
}

static void message_end(struct text *t)
{
    uint32_t n = (uint32_t)(t->len - GRPC_HEADER);

    for (unsigned i = 0; i < 4; i++) {
        t->base[1 + i] = (char)(n >> (24 - 8 * i));
    }
}

static size_t key_print(char *key, uint64_t id)
{
    int n = id == 0 ? snprintf(key, KEY_MAX, "load/%016" PRIx64,
                               client_unique())
                    : snprintf(key, KEY_MAX, "point/%010" PRIu64, id);

    return (size_t)n;
}

static void add_put(struct text *t, const struct row *row)
{
    char key[KEY_MAX];

    add_bytes(t, 1, key, key_print(key, row->id));
    add_bytes(t, 2, row->body, strlen(row->body));
}

static void *etcd_open(const char *target)
{
    return grpc_open(target);
}

static enum outcome call(struct grpc *g, const char *path)
{
    enum outcome outcome;

    message_end(&g->request);
    outcome = grpc_ask(g, path);
    if (outcome != DONE || g->status == 0) {
        return outcome;
    }
    outcome = g->status == GRPC_UNAVAILABLE ? UNKNOWN
              : g->status == GRPC_EXHAUSTED ? REFUSED
                                            : FAILED;
    return client_failure(outcome, "%s: gRPC status %d", path, g->status);
}

static enum outcome etcd_write(void *connection, const struct row *rows,
                               unsigned n)
{
    static struct text put, op;
    struct grpc *g = connection;

    message_begin(&g->request);
    if (n == 1) {
        add_put(&g->request, rows);
        return call(g, "/etcdserverpb.KV/Put");
    }
    for (unsigned i = 0; i < n; i++) {
        text_clear(&put);
        add_put(&put, &rows[i]);
        text_clear(&op);
        add_bytes(&op, 2, put.base, put.len);
        add_bytes(&g->request, 2, op.base, op.len);
    }
    return call(g, "/etcdserverpb.KV/Txn");
}

/* Skips the header, field 1; true if field 2 follows. */
static bool has_value(const struct text *t)
{
    const uint8_t *p = (const uint8_t *)t->base + GRPC_HEADER;
    const uint8_t *end = (const uint8_t *)t->base + t->len;

    if (t->len <= GRPC_HEADER + 2 || p[0] != (1 << 3 | 2) || p[1] >= 0x80) {
        return false;
    }
    return p + 2 + p[1] < end && p[2 + p[1]] == (2 << 3 | 2);
}

static enum outcome etcd_read(void *connection, uint64_t id)
{
    struct grpc *g = connection;
    char key[KEY_MAX];
    enum outcome outcome;

    message_begin(&g->request);
    add_bytes(&g->request, 1, key, key_print(key, id));
    if (!settings.linearizable) {
        add_varint(&g->request, 7 << 3);
        add_varint(&g->request, 1);
    }
    outcome = call(g, "/etcdserverpb.KV/Range");
    if (outcome == DONE && !has_value(&g->answer)) {
        return client_failure(FAILED, "%s is not there", key);
    }
    return outcome;
}

const struct driver driver_etcd = {"etcd", etcd_open, etcd_write, etcd_read,
                                   grpc_fd, grpc_close};
