/* The encrypted connection of a guest (lib/wire/secure.h), with somebody between the two. The input
 * says how the guest's bytes are changed: pairs of a place (2 bytes) and what is added there
 * (1 byte); a 0 is no change.
 *
 *  - an offer that was changed, or made with another key, is not accepted
 *  - what the node opens is what the guest sent, or a beginning of it */
#include <string.h>

#include "lib/base/error.h"
#include "lib/wire/secure.h"
#include "tests/fuzz/fuzz.h"

#define SENT 40000 /* three frames */

static uint8_t sent[SENT], opened[SENT + 1];

static bool change(uint8_t *bytes, size_t n, const uint8_t *data, size_t data_n)
{
    bool changed = false;

    for (size_t i = 0; i + 3 <= data_n && n > 0; i += 3) {
        size_t at = (size_t)(data[i] | data[i + 1] << 8) % n;

        bytes[at] = (uint8_t)(bytes[at] + data[i + 2]);
        changed = changed || data[i + 2] != 0;
    }
    return changed;
}

static void shake_hands(struct secure *guest, struct secure *node)
{
    uint8_t key[SECURE_KEY_BYTES] = {1}, hello[HELLO_BYTES] = {2}, answer[ANSWER_BYTES] = {3};
    uint8_t offer[SECURE_PROOF_BYTES], accept[SECURE_PROOF_BYTES];

    secure_offer(guest, key, hello, offer);
    REQUIRE(secure_accept(node, key, hello, offer, answer, accept));
    REQUIRE(secure_accepted(guest, answer, accept));
}

static void check_offer(const uint8_t *data, size_t n)
{
    uint8_t key[SECURE_KEY_BYTES] = {1}, answer[ANSWER_BYTES] = {3}, accept[SECURE_PROOF_BYTES];
    uint8_t said[HELLO_BYTES + SECURE_PROOF_BYTES] = {2}, was[sizeof said];
    static struct secure guest, node;

    secure_offer(&guest, key, said, said + HELLO_BYTES);
    memcpy(was, said, sizeof was);
    change(said, sizeof said, data, n);
    REQUIRE(secure_accept(&node, key, said, said + HELLO_BYTES, answer, accept) ==
            (memcmp(said, was, sizeof was) == 0));
}

static void check_frames(const uint8_t *data, size_t n)
{
    static struct secure guest, node;
    struct cursor c;
    struct buf wire;
    size_t got = 0;
    ssize_t k;

    shake_hands(&guest, &node);
    buf_init(&wire, 2 * SENT);
    REQUIRE(secure_wrap(&guest, sent, SENT, &wire) == FLO_OK);
    change(wire.data, wire.len, data, n);
    c = cursor_of(wire.data, wire.len);
    while ((k = secure_unwrap(&node, &c, opened + got, sizeof opened - got)) > 0) {
        got += (size_t)k;
        REQUIRE(got <= SENT);
    }
    REQUIRE(memcmp(opened, sent, got) == 0);
    buf_close(&wire);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    if (sent[1] == 0) {
        REQUIRE(sodium_init() >= 0);
        for (size_t i = 0; i < SENT; i++) {
            sent[i] = (uint8_t)(i * 31 + i / 251 + 1);
        }
    }
    if (n < 1 || n > 300) {
        return 0;
    }
    (data[0] == 0 ? check_offer : check_frames)(data + 1, n - 1);
    return 0;
}
