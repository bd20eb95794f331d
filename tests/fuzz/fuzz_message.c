/* Raft's messages (daemon/raft/messages.h): the input is what another node sends, start and
 * head.
 *
 *  - memory is asked for within the limits that the header names
 *  - what is taken encodes, and is read back as the same */
#include <string.h>

#include "lib/base/error.h"
#include "daemon/raft/messages.h"
#include "tests/fuzz/fuzz.h"

static void check(const struct raft_message *m, size_t body)
{
    struct raft_message back;
    struct buf b, again;
    size_t head, body_again;

    buf_init(&b, MESSAGE_START + MESSAGE_HEAD_MAX);
    buf_init(&again, MESSAGE_START + MESSAGE_HEAD_MAX);
    REQUIRE(message_encode(m, &b) == FLO_OK);
    REQUIRE(message_start(b.data, &head) == FLO_OK && head == b.len - MESSAGE_START);
    REQUIRE(message_decode(b.data, b.data + MESSAGE_START, head, &back, &body_again) == FLO_OK);
    REQUIRE(body_again == body && message_encode(&back, &again) == FLO_OK);
    REQUIRE(again.len == b.len && memcmp(again.data, b.data, b.len) == 0);
    message_free(&back);
    buf_close(&b);
    buf_close(&again);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    struct raft_message m;
    size_t head, body;

    if (n < MESSAGE_START || message_start(data, &head) != FLO_OK) {
        return 0;
    }
    REQUIRE(head <= MESSAGE_HEAD_MAX);
    if (head > n - MESSAGE_START) {
        return 0;
    }
    if (message_decode(data, data + MESSAGE_START, head, &m, &body) == FLO_OK) {
        REQUIRE(body <= MESSAGE_BODY_MAX);
        check(&m, body);
        message_free(&m);
    }
    return 0;
}
