/* A connection that two who know one key encrypt, by libsodium: a client of a node's directory,
 * inside of somebody else's process, and another node (a guest link, daemon/leader/client_links.h).
 * doc/internals/protocol.md says what that protects against.
 *
 *   guest                                        node
 *   hello, OFFER: its public key, proof     -->
 *                                           <--  answer, ACCEPT: its public key, proof
 *   frames                                 <-->  frames
 *
 * A proof is a hash, with the key, of all that was said up to there. The public keys are made
 * for the one connection, so what was recorded cannot be read with the key later. A frame is
 * its length (2 bytes) and the encrypted bytes; before the first are 24 bytes that libsodium's
 * secretstream begins with.
 *
 * No socket. Nothing is allocated. */
#ifndef FLOTILLA_SECURE_H
#define FLOTILLA_SECURE_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include <sodium.h>

#include "lib/base/buf.h"
#include "lib/wire/handshake.h"

#define SECURE_KEY_BYTES 32
#define SECURE_PROOF_BYTES 64 /* of an offer, and of an acceptance */
#define SECURE_FRAME_BYTES 16384

struct secure
{
    uint8_t key[SECURE_KEY_BYTES];
    uint8_t said[HELLO_BYTES + SECURE_PROOF_BYTES]; /* hello and offer */
    uint8_t secret[crypto_kx_SECRETKEYBYTES];       /* of the guest, until ACCEPT has come */
    uint8_t send_key[SECURE_KEY_BYTES], receive_key[SECURE_KEY_BYTES];
    crypto_secretstream_xchacha20poly1305_state send, receive;
    bool sends, receives;               /* the stream has begun */
    uint8_t frame[SECURE_FRAME_BYTES]; /* opened, and not handed out yet */
    size_t at, n;
};

/* Guest: what goes behind the hello. */
void secure_offer(struct secure *s, const uint8_t key[SECURE_KEY_BYTES],
                  const uint8_t hello[HELLO_BYTES], uint8_t offer[SECURE_PROOF_BYTES]);

/* Node: was the offer made with this key? Then accept goes behind the answer. */
bool secure_accept(struct secure *s, const uint8_t key[SECURE_KEY_BYTES],
                   const uint8_t hello[HELLO_BYTES], const uint8_t offer[SECURE_PROOF_BYTES],
                   const uint8_t answer[ANSWER_BYTES], uint8_t accept[SECURE_PROOF_BYTES]);

/* Guest: does the other side know the key? */
bool secure_accepted(struct secure *s, const uint8_t answer[ANSWER_BYTES],
                     const uint8_t accept[SECURE_PROOF_BYTES]);

/* Append the frames for these bytes. FLO_NOMEM, FLO_TOOBIG. */
int secure_wrap(struct secure *s, const void *bytes, size_t n, struct buf *out);

/* At most n bytes out of the frames in `in`; 0: more has to come; -1: somebody changed them. */
ssize_t secure_unwrap(struct secure *s, struct cursor *in, void *plain, size_t n);

/* What a guest's hello calls the database that its key opens: the name, or a hash if that is too
 * long for the place of an address. */
void secure_database_tag(const char *name, char tag[ADDRESS_BYTES]);

#endif
