/* The seal of a guest link; see guest_seal.h. */
#include "daemon/transport/guest_seal.h"

#include <stdlib.h>

#include "lib/base/error.h"

static int wrap(void *state, const uv_buf_t *bufs, unsigned n, struct buf *out)
{
    int rc = FLO_OK;

    for (unsigned i = 0; i < n && rc == FLO_OK; i++) {
        rc = secure_wrap(state, bufs[i].base, bufs[i].len, out);
    }
    return rc;
}

static ssize_t unwrap(void *state, struct cursor *in, void *plain, size_t n, struct buf *out)
{
    ssize_t got = secure_unwrap(state, in, plain, n);

    (void)out;
    return got < 0 ? -FLO_CORRUPT : got;
}

static void forget(void *state)
{
    sodium_memzero(state, sizeof(struct secure));
    free(state);
}

const struct seal guest_seal = {.wrap = wrap, .unwrap = unwrap, .free = forget};

struct secure *guest_seal_accept(const struct secrets *secrets, const struct hello *h,
                                 const uint8_t hello[HELLO_BYTES],
                                 const uint8_t offer[SECURE_PROOF_BYTES],
                                 const uint8_t answer[ANSWER_BYTES],
                                 uint8_t accept[SECURE_PROOF_BYTES])
{
    struct secure *s = malloc(sizeof *s);
    uint8_t all[SECRET_BYTES], one[SECRET_BYTES];
    bool good = false;

    for (unsigned i = 0; s != NULL && i < secrets->n && !good; i++) {
        secret_for_guests(secrets->bytes[i], h->sender, h->identity, all);
        secret_for_database(all, h->address, one);
        good = secure_accept(s, h->address[0] != '\0' ? one : all, hello, offer, answer, accept);
    }
    sodium_memzero(all, sizeof all);
    sodium_memzero(one, sizeof one);
    if (s != NULL && !good) {
        forget(s);
        s = NULL;
    }
    return s;
}
