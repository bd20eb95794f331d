/* TLS 1.3 between two nodes, as what seals a channel (daemon/base/channel.h): both show a
 * certificate of the cluster, and each looks which node the other's is for.
 *
 * No socket and no clock: bytes go in, bytes come out. What is sent before the two have shaken
 * hands follows right after. */
#ifndef FLOTILLA_TLS_H
#define FLOTILLA_TLS_H

#include "daemon/base/channel.h"
#include "daemon/base/credentials.h"

/* The first byte of a connection that begins with TLS; a hello of ours begins with 'F'. */
#define TLS_FIRST_BYTE 0x16

struct tls;

extern const struct seal tls_seal; /* its state is a struct tls */

/* peer: the node that has to be there; 0: any of the cluster. NULL: out of memory. The server
 * name in the first message is "nodeN.flotilla", with our own number: what stands between nodes
 * can tell them apart (cli/attack/proxy). */
struct tls *tls_new(const struct credentials *c, bool outgoing, uint32_t peer);

/* The node that the other side's certificate is for, also if it was refused; 0: not known. */
uint32_t tls_peer(const struct tls *t);

/* What else the other side has shown, in an extension of TLS (daemon/members/removal.h): the node key that has signed
 * its certificate, or ""; and whether it knows that word of the pepper. */
const char *tls_signer(const struct tls *t);
bool tls_knows_pepper(const struct tls *t, const char *word);

/* Why it failed, on which side soever; NULL: it did not. A literal. */
const char *tls_why(const struct tls *t);

/* What to do about it, and what the connection's end is called: FLO_IDENTITY, or FLO_BUSY when
 * the other side has had too many at once. */
const char *tls_hint(const struct tls *t);
int tls_status(const struct tls *t);

/* What a side that has too much to do sends instead of TLS, so that it is not taken for one
 * without a certificate. */
#define TLS_BUSY_BYTES 7
extern const uint8_t tls_busy[TLS_BUSY_BYTES];

/* Did the other side say anything that is TLS? */
bool tls_answered(const struct tls *t);

#endif
