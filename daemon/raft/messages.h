/* The bytes of raft's messages between nodes: those of libraft 0.22 since data format 1, so
 * that nodes of all releases understand each other. Numbers are little-endian.
 *
 *    0  u8   type    1  u8 0    2  u8 version    3  five times 0
 *    8  u64  length of the head
 *   16  head, of u64 unless it says otherwise:
 *
 *   REQUEST_VOTE           term, candidate, last index, last term, flags (1: disrupts the
 *                          leader, 2: pre-vote)
 *   REQUEST_VOTE_RESULT    term, granted, u8 flags (1: pre-vote), u8 0, u16 features,
 *                          u16 capacity, u16 0
 *   APPEND_ENTRIES         term, previous index, previous term, commit index, n,
 *                          n times (term, u8 type, three times 0, u32 length), 0
 *   APPEND_ENTRIES_RESULT  term, rejected, last index, u16 features, u16 capacity, u32 0
 *   INSTALL_SNAPSHOT       term, last index, last term, configuration's index, its length,
 *                          configuration, length of the data, 0
 *   TIMEOUT_NOW            term, last index, last term
 *
 *   configuration          u8 1, n, n times (number, address with a 0 behind it, u8 role),
 *                          zeros to a multiple of 8
 *
 * Behind the head come the entries' bytes, or the snapshot's. */
#ifndef FLOTILLA_MESSAGES_H
#define FLOTILLA_MESSAGES_H

#include <raft.h>
#include <stddef.h>
#include <stdint.h>

#include "lib/base/buf.h"

#define MESSAGE_START 16
#define MESSAGE_HEAD_MAX (1u << 20)
#define MESSAGE_BODY_MAX (160u << 20)

/* Start and head, at the end of out. The body is where it was. FLO_TOOBIG, FLO_NOMEM. */
int message_encode(const struct raft_message *m, struct buf *out);

/* The length of the head that follows these 16 bytes. FLO_PROTOCOL. */
int message_start(const uint8_t start[MESSAGE_START], size_t *head);

/* Start and head, without a body yet, of which so many bytes follow. What m owns is
 * raft_malloc's. FLO_PROTOCOL, FLO_NOMEM: m owns nothing. */
int message_decode(const uint8_t start[MESSAGE_START], const void *head, size_t n,
                   struct raft_message *m, size_t *body);

/* The body has come: m owns it from now on. */
void message_take_body(struct raft_message *m, void *body);

/* Free what it owns. */
void message_free(struct raft_message *m);

/* The size of its entries or its snapshot. */
size_t message_body_bytes(const struct raft_message *m);

/* The heartbeat that a leader could have sent in place of these entries or this snapshot. */
struct raft_message message_heartbeat(const struct raft_message *m);

#endif
