/* The first bytes of a connection between nodes, as pure functions on bytes.
 *
 * HELLO, sent by who connects; all numbers little-endian; 128 bytes:
 *
 *   0      4     6    7      8        12      16       24         32 …      128
 *   +------+-----+----+------+--------+-------+--------+----------+---------+
 *   | FLOH | ver |kind|oldest| sender | to id | cluster| identity | address |
 *   +------+-----+----+------+--------+-------+--------+----------+---------+
 *
 * ver, oldest: the newest and the oldest protocol version that the sender
 * speaks; both sides use the newest one that both speak, and the answer names
 * it. Only these two fields and the magic stay where they are for ever. kind:
 * 1 raft stream, 2 peer link, 3 a question who is there: closed after the
 * answer, 4 guest link: a client stands in for the node whose directory it uses
 * (daemon/leader/client_links.h), 5 the same, encrypted (lib/wire/secure.h), 6 a call back
 * (daemon/transport/transport_callback.c): closed after the answer. cluster: XXH3-64 of the
 * cluster's name. identity: the sender's directory identity, a random number made once with the
 * directory. address: the sender's, NUL-padded; longer ones are refused by settings. A guest's
 * sender and identity are those of its directory, which may be that of the node it calls. Nobody
 * calls a guest: its address is empty, or tells the one database that its key opens
 * (lib/trust/guest_keys.h, secure_database_tag).
 *
 * Kinds 1, 2 and 6 use the address's padding: byte 118 has flags,
 * and bytes 119 to 126 a run. An address that leaves no room for them is omitted.
 * With HELLO_PRESENTS, 128 more bytes follow: u64 index, the body of the sender's MEMBER record, zeros.
 *
 * ANSWER, 16 bytes:
 *
 *   0      4     6      8                16
 *   +------+-----+------+----------------+
 *   | FLOA | ver | code | identity       |
 *   +------+-----+------+----------------+
 *
 * code: enum flo_error. identity: that of the answering node. After an error
 * the connection is closed. */
#ifndef FLOTILLA_HANDSHAKE_H
#define FLOTILLA_HANDSHAKE_H

#include <stdint.h>

#include "lib/wire/wire.h"

/* The protocol is lib/wire/wire.h's, and libraft's own in raft streams. */
#define HANDSHAKE_VERSION WIRE_VERSION
#ifndef HANDSHAKE_OLDEST
#define HANDSHAKE_OLDEST 15 /* the previous release's */
#endif
#define HANDSHAKE_UPGRADE "stop all nodes, and upgrade them together" /* without a version in common */

#define HELLO_BYTES 128
#define PRESENTED_BYTES 128
#define PRESENTED_VERSION 16 /* the first that reads them */
#define ANSWER_BYTES 16
#define ADDRESS_BYTES 96

enum handshake_kind {
    HANDSHAKE_RAFT = 1,
    HANDSHAKE_PEER = 2,
    HANDSHAKE_PROBE = 3,
    HANDSHAKE_GUEST = 4,
    HANDSHAKE_SECURE_GUEST = 5,
    HANDSHAKE_CALLBACK = 6
};

enum hello_flag {
    HELLO_HAS_MET = 1,       /* the sender remembers an identity for the node that it calls */
    HELLO_LOGGED_ADDRESS = 2, /* the address is the sender's according to its log */
    HELLO_RELOCATED = 4,     /* the sender's settings give both ends other addresses than its log */
    HELLO_PRESENTS = 8       /* the sender was refused, and shows its record (daemon/members/vouch.h) */
};

struct hello
{
    uint16_t version;
    uint8_t kind;
    uint8_t oldest;
    uint32_t sender;
    uint32_t to;
    uint64_t cluster;
    uint64_t identity;
    char address[ADDRESS_BYTES]; /* as it came: NUL not certain */
    uint8_t flags;
    uint64_t run; /* a random number of the sender's process; in a call back, of the one asked for. 0: none */
};

struct answer
{
    uint16_t version;
    uint16_t code; /* enum flo_error, as it came */
    uint64_t identity;
};

/* What stands for a cluster's name. */
uint64_t handshake_cluster(const char *name);

void handshake_encode_hello(const struct hello *h,
                            uint8_t p[HELLO_BYTES]);
void handshake_encode_answer(const struct answer *a,
                             uint8_t p[ANSWER_BYTES]);

/* False: no Flotilla node sent that. Anything else is for the judgement. */
bool handshake_decode_hello(const uint8_t p[HELLO_BYTES],
                            struct hello *h);
bool handshake_decode_answer(const uint8_t p[ANSWER_BYTES],
                             struct answer *a);

/* May who sent it talk to node id of that cluster? FLO_OK, or FLO_VERSION,
 * FLO_PROTOCOL, FLO_IDENTITY with a literal for the log. A probe is told more: FLO_MISMATCH,
 * this is another cluster; FLO_EXISTS, another node. Whether the directory
 * identity is the right one is for the caller to know. */
int handshake_judge_hello(const struct hello *h, uint32_t id, uint64_t cluster,
                          const char **reason);

/* Why a node whose newest protocol version is `version` is refused. The string is static. */
const char *handshake_mismatch(uint16_t version);

/* Does a client speak there, and not a node? */
bool handshake_of_guest(const struct hello *h);

/* The version to speak with the sender; 0: there is none. */
uint16_t handshake_version(const struct hello *h);

/* What the other side decided: one of enum flo_error, whatever it sent. */
int handshake_judge_answer(const struct answer *a);

#endif
