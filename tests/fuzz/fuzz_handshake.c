/* The handshake between nodes (lib/wire/handshake.h). The first byte says what the
 * rest is: 0 a hello of 128 bytes, 1 the answer of 16; shorter ones are filled
 * up with zeros.
 *
 *  - a hello is welcome only if each field is right: magic, a version in
 *    common, kind, an address that ends within its field, cluster, addressee, and
 *    a sender that is another node, a guest or a call back; and one that is right in all is welcome
 *  - what is refused has a reason for the log, and a known error
 *  - an answer is FLO_OK only if magic, version and error are right
 *  - what decodes encodes to the same bytes */
#include <string.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"
#include "lib/wire/handshake.h"
#include "tests/fuzz/fuzz.h"

#define OWN 2
#define CLUSTER UINT64_C(0x1122334455667788)

/* Written another way: the bytes that a welcome hello begins with. Its sender
 * and identity may be any. */
static bool hello_is_right(const uint8_t *p)
{
    uint8_t right[32] = {'F', 'L', 'O', 'H', p[4], p[5], p[6], p[7]};
    bool speaks_ours = (p[4] >= HANDSHAKE_OLDEST || p[5] != 0) && p[7] <= HANDSHAKE_VERSION;
    bool other = p[8] != OWN || p[9] != 0 || p[10] != 0 || p[11] != 0;
    bool somebody = p[8] != 0 || p[9] != 0 || p[10] != 0 || p[11] != 0;

    memcpy(right + 8, p + 8, 4);
    right[12] = OWN;
    store_u64(right + 16, CLUSTER);
    memcpy(right + 24, p + 24, 8);
    return memcmp(p, right, sizeof right) == 0 && speaks_ours && p[6] >= 1 &&
           p[6] <= 6 && (other || p[6] >= 4) && somebody && p[HELLO_BYTES - 1] == 0;
}

static void check_hello(const uint8_t *p)
{
    uint8_t out[HELLO_BYTES];
    const char *reason = NULL;
    struct hello h;
    int rc = FLO_PROTOCOL;

    if (handshake_decode_hello(p, &h)) {
        rc = handshake_judge_hello(&h, OWN, CLUSTER, &reason);
        REQUIRE((rc == FLO_OK) == (reason == NULL));
        REQUIRE(rc == FLO_OK || rc == FLO_VERSION || rc == FLO_PROTOCOL ||
                rc == FLO_IDENTITY);
        handshake_encode_hello(&h, out);
        REQUIRE(memcmp(out, p, sizeof out) == 0);
    } else {
        REQUIRE(memcmp(p, "FLOH", 4) != 0);
    }
    REQUIRE((rc == FLO_OK) == hello_is_right(p));
}

static void check_answer(const uint8_t *p)
{
    uint8_t right[8] = {'F', 'L', 'O', 'A', p[4]};
    uint8_t out[ANSWER_BYTES];
    struct answer a;
    int rc = FLO_PROTOCOL;

    if (handshake_decode_answer(p, &a)) {
        rc = handshake_judge_answer(&a);
        handshake_encode_answer(&a, out);
        REQUIRE(memcmp(out, p, sizeof out) == 0);
    }
    REQUIRE((rc == FLO_OK) == (memcmp(p, right, sizeof right) == 0 && p[4] >= HANDSHAKE_OLDEST &&
                               p[4] <= HANDSHAKE_VERSION));
    REQUIRE(strcmp(flo_strerror(rc), flo_strerror(-1)) != 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    uint8_t bytes[HELLO_BYTES] = {0};

    if (n < 1) {
        return 0;
    }
    n = n - 1 < sizeof bytes ? n - 1 : sizeof bytes;
    memcpy(bytes, data + 1, n);
    if (data[0] == 0) {
        check_hello(bytes);
    } else {
        check_answer(bytes);
    }
    return 0;
}
