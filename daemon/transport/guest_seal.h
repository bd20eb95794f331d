/* What seals a channel to a guest: the key that this node's secret gives the guest's directory
 * (lib/wire/secure.h). */
#ifndef FLOTILLA_GUEST_SEAL_H
#define FLOTILLA_GUEST_SEAL_H

#include "lib/wire/secure.h"
#include "daemon/base/channel.h"
#include "lib/trust/secret.h"

extern const struct seal guest_seal; /* its state is a struct secure, malloc'd */

/* Does a client of the directory that the hello names speak there? accept is then for behind the
 * answer. NULL: no, or out of memory. */
struct secure *guest_seal_accept(const struct secrets *secrets, const struct hello *h,
                                 const uint8_t hello[HELLO_BYTES],
                                 const uint8_t offer[SECURE_PROOF_BYTES],
                                 const uint8_t answer[ANSWER_BYTES],
                                 uint8_t accept[SECURE_PROOF_BYTES]);

#endif
