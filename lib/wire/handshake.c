/* The handshake's bytes and what they mean; see handshake.h.
 *
 * Failure modes: none of its own. Bytes from a stranger are read here before
 * anything about it is known: lengths are fixed, every field is checked by
 * handshake_judge_hello before it is believed. */
#include "lib/wire/handshake.h"

#include <string.h>

#include <xxhash.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"

#define FLAGS_AT 118
#define RUN_AT 119

uint64_t handshake_cluster(const char *name)
{
    return XXH3_64bits(name, strlen(name));
}

void handshake_encode_hello(const struct hello *h, uint8_t p[HELLO_BYTES])
{
    memset(p, 0, HELLO_BYTES);
    memcpy(p, "FLOH", 4);
    store_u16(p + 4, h->version);
    p[6] = h->kind;
    p[7] = h->oldest;
    store_u32(p + 8, h->sender);
    store_u32(p + 12, h->to);
    store_u64(p + 16, h->cluster);
    store_u64(p + 24, h->identity);
    if (h->run == 0 || memchr(h->address, '\0', FLAGS_AT - 32) != NULL) {
        memcpy(p + 32, h->address, sizeof h->address);
    }
    if (h->run != 0) {
        p[FLAGS_AT] = h->flags;
        store_u64(p + RUN_AT, h->run);
    }
}

bool handshake_decode_hello(const uint8_t p[HELLO_BYTES],
                            struct hello *h)
{
    if (memcmp(p, "FLOH", 4) != 0) {
        return false;
    }
    h->version = load_u16(p + 4);
    h->kind = p[6];
    h->oldest = p[7];
    h->sender = load_u32(p + 8);
    h->to = load_u32(p + 12);
    h->cluster = load_u64(p + 16);
    h->identity = load_u64(p + 24);
    memcpy(h->address, p + 32, sizeof h->address);
    h->run = memchr(h->address, '\0', FLAGS_AT - 32) != NULL ? load_u64(p + RUN_AT) : 0;
    h->flags = h->run != 0 ? p[FLAGS_AT] : 0;
    return true;
}

void handshake_encode_answer(const struct answer *a, uint8_t p[ANSWER_BYTES])
{
    memcpy(p, "FLOA", 4);
    store_u16(p + 4, a->version);
    store_u16(p + 6, a->code);
    store_u64(p + 8, a->identity);
}

bool handshake_decode_answer(const uint8_t p[ANSWER_BYTES], struct answer *a)
{
    if (memcmp(p, "FLOA", 4) != 0) {
        return false;
    }
    a->version = load_u16(p + 4);
    a->code = load_u16(p + 6);
    a->identity = load_u64(p + 8);
    return true;
}

const char *handshake_mismatch(uint16_t version)
{
    return version < HANDSHAKE_OLDEST ? "it is too old: no protocol version in common"
                                      : "it is too new: no protocol version in common";
}

int handshake_judge_hello(const struct hello *h, uint32_t id, uint64_t cluster,
                          const char **reason)
{
    bool asks = h->kind == HANDSHAKE_PROBE; /* to tell people what is wrong */

    if (handshake_version(h) == 0) {
        *reason = handshake_mismatch(h->version);
        return FLO_VERSION;
    }
    if (h->kind < HANDSHAKE_RAFT || h->kind > HANDSHAKE_CALLBACK ||
        h->address[ADDRESS_BYTES - 1] != '\0') {
        *reason = "its handshake is malformed";
        return FLO_PROTOCOL;
    }
    if (h->cluster != cluster) {
        *reason = "it belongs to another cluster";
        return asks ? FLO_MISMATCH : FLO_IDENTITY;
    }
    if (h->to != id) {
        *reason = "it expects a different node number at this address";
        return asks ? FLO_EXISTS : FLO_IDENTITY;
    }
    if (h->sender == 0 ||
        (h->sender == id && !handshake_of_guest(h) && h->kind != HANDSHAKE_CALLBACK)) {
        *reason = "it claims an invalid node number";
        return FLO_IDENTITY;
    }
    return FLO_OK;
}

bool handshake_of_guest(const struct hello *h)
{
    return h->kind == HANDSHAKE_GUEST || h->kind == HANDSHAKE_SECURE_GUEST;
}

uint16_t handshake_version(const struct hello *h)
{
    uint16_t both =
        h->version < HANDSHAKE_VERSION ? h->version : HANDSHAKE_VERSION;

    return both >= HANDSHAKE_OLDEST && both >= h->oldest ? both : 0;
}

int handshake_judge_answer(const struct answer *a)
{
    if (a->version < HANDSHAKE_OLDEST || a->version > HANDSHAKE_VERSION) {
        return FLO_VERSION;
    }
    return a->code > FLO_VERSION && a->code != FLO_OPENLY ? FLO_PROTOCOL : a->code;
}
