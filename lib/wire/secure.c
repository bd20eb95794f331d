/* A connection encrypted with a shared key; see secure.h. */
#include "lib/wire/secure.h"

#include <string.h>

#include "lib/base/error.h"

#define PUBLIC_BYTES crypto_kx_PUBLICKEYBYTES
#define MAC_BYTES (SECURE_PROOF_BYTES - PUBLIC_BYTES)
#define HEADER_BYTES crypto_secretstream_xchacha20poly1305_HEADERBYTES
#define EXTRA_BYTES crypto_secretstream_xchacha20poly1305_ABYTES
#define LENGTH_BYTES 2

static_assert(PUBLIC_BYTES == 32 && MAC_BYTES == 32, "a proof is a public key and a hash");

/* With the key, of what was said and the public key that follows. */
static void prove(const struct secure *s, const uint8_t *answer, const uint8_t *public_key,
                  uint8_t mac[MAC_BYTES])
{
    size_t said = answer != NULL ? sizeof s->said : HELLO_BYTES;
    crypto_generichash_state h;

    crypto_generichash_init(&h, s->key, sizeof s->key, MAC_BYTES);
    crypto_generichash_update(&h, s->said, said);
    if (answer != NULL) {
        crypto_generichash_update(&h, answer, ANSWER_BYTES);
    }
    crypto_generichash_update(&h, public_key, PUBLIC_BYTES);
    crypto_generichash_final(&h, mac, MAC_BYTES);
}

static void begin(struct secure *s, const uint8_t *key, const uint8_t *hello)
{
    memset(s, 0, sizeof *s);
    memcpy(s->key, key, sizeof s->key);
    memcpy(s->said, hello, HELLO_BYTES);
}

/* Whoever reads the frames has the key, too, and not only a public key that fits. */
static void mix(const struct secure *s, uint8_t session_key[SECURE_KEY_BYTES])
{
    uint8_t mixed[SECURE_KEY_BYTES];

    crypto_generichash(mixed, sizeof mixed, session_key, SECURE_KEY_BYTES, s->key, sizeof s->key);
    memcpy(session_key, mixed, sizeof mixed);
}

void secure_offer(struct secure *s, const uint8_t key[SECURE_KEY_BYTES],
                  const uint8_t hello[HELLO_BYTES], uint8_t offer[SECURE_PROOF_BYTES])
{
    begin(s, key, hello);
    crypto_kx_keypair(offer, s->secret);
    prove(s, NULL, offer, offer + PUBLIC_BYTES);
    memcpy(s->said + HELLO_BYTES, offer, SECURE_PROOF_BYTES);
}

bool secure_accept(struct secure *s, const uint8_t key[SECURE_KEY_BYTES],
                   const uint8_t hello[HELLO_BYTES], const uint8_t offer[SECURE_PROOF_BYTES],
                   const uint8_t answer[ANSWER_BYTES], uint8_t accept[SECURE_PROOF_BYTES])
{
    uint8_t mac[MAC_BYTES];

    begin(s, key, hello);
    prove(s, NULL, offer, mac);
    if (sodium_memcmp(mac, offer + PUBLIC_BYTES, MAC_BYTES) != 0) {
        return false; /* before anything that takes time */
    }
    memcpy(s->said + HELLO_BYTES, offer, SECURE_PROOF_BYTES);
    crypto_kx_keypair(accept, s->secret);
    if (crypto_kx_server_session_keys(s->receive_key, s->send_key, accept, s->secret, offer) != 0) {
        return false;
    }
    mix(s, s->receive_key);
    mix(s, s->send_key);
    prove(s, answer, accept, accept + PUBLIC_BYTES);
    sodium_memzero(s->secret, sizeof s->secret);
    return true;
}

bool secure_accepted(struct secure *s, const uint8_t answer[ANSWER_BYTES],
                     const uint8_t accept[SECURE_PROOF_BYTES])
{
    uint8_t mac[MAC_BYTES];

    prove(s, answer, accept, mac);
    if (sodium_memcmp(mac, accept + PUBLIC_BYTES, MAC_BYTES) != 0 ||
        crypto_kx_client_session_keys(s->receive_key, s->send_key, s->said + HELLO_BYTES,
                                      s->secret, accept) != 0) {
        return false;
    }
    mix(s, s->receive_key);
    mix(s, s->send_key);
    sodium_memzero(s->secret, sizeof s->secret);
    return true;
}

/* ---- Frames --------------------------------------------------------------------------------- */

static int begin_sending(struct secure *s, struct buf *out)
{
    uint8_t header[HEADER_BYTES];

    crypto_secretstream_xchacha20poly1305_init_push(&s->send, header, s->send_key);
    sodium_memzero(s->send_key, sizeof s->send_key);
    s->sends = true;
    return buf_append(out, header, sizeof header);
}

int secure_wrap(struct secure *s, const void *bytes, size_t n, struct buf *out)
{
    const uint8_t *p = bytes;
    int rc = s->sends || n == 0 ? FLO_OK : begin_sending(s, out);

    while (rc == FLO_OK && n > 0) {
        size_t piece = n < SECURE_FRAME_BYTES ? n : SECURE_FRAME_BYTES;

        rc = buf_reserve(out, LENGTH_BYTES + piece + EXTRA_BYTES);
        if (rc == FLO_OK) {
            store_u16(out->data + out->len, (uint16_t)piece);
            crypto_secretstream_xchacha20poly1305_push(&s->send,
                                                       out->data + out->len + LENGTH_BYTES, NULL, p,
                                                       piece, NULL, 0, 0);
            out->len += LENGTH_BYTES + piece + EXTRA_BYTES;
            p += piece;
            n -= piece;
        }
    }
    return rc;
}

static bool begin_receiving(struct secure *s, struct cursor *in)
{
    s->receives = crypto_secretstream_xchacha20poly1305_init_pull(
                      &s->receive, cursor_bytes(in, HEADER_BYTES), s->receive_key) == 0;
    sodium_memzero(s->receive_key, sizeof s->receive_key);
    return s->receives;
}

/* Open the next frame: its length; 0: it is not all there; -1: it was changed. */
static ssize_t open_frame(struct secure *s, struct cursor *in)
{
    unsigned long long n = 0;
    size_t piece;

    if (in->n < LENGTH_BYTES) {
        return 0;
    }
    piece = load_u16(in->p);
    if (piece == 0 || piece > SECURE_FRAME_BYTES) {
        return -1;
    }
    if (in->n < LENGTH_BYTES + piece + EXTRA_BYTES) {
        return 0;
    }
    cursor_bytes(in, LENGTH_BYTES);
    if (crypto_secretstream_xchacha20poly1305_pull(&s->receive, s->frame, &n, NULL,
                                                   cursor_bytes(in, piece + EXTRA_BYTES),
                                                   piece + EXTRA_BYTES, NULL, 0) != 0) {
        return -1;
    }
    s->at = 0;
    s->n = (size_t)n;
    return (ssize_t)n;
}

ssize_t secure_unwrap(struct secure *s, struct cursor *in, void *plain, size_t n)
{
    if (!s->receives) {
        if (in->n < HEADER_BYTES) {
            return 0;
        }
        if (!begin_receiving(s, in)) {
            return -1;
        }
    }
    if (s->n == 0) {
        ssize_t got = open_frame(s, in);

        if (got <= 0) {
            return got;
        }
    }
    n = n < s->n ? n : s->n;
    memcpy(plain, s->frame + s->at, n);
    s->at += n;
    s->n -= n;
    return (ssize_t)n;
}

/* No name begins with a slash. */
void secure_database_tag(const char *name, char tag[ADDRESS_BYTES])
{
    uint8_t hash[crypto_generichash_BYTES];
    size_t n = strlen(name);

    if (n < ADDRESS_BYTES) {
        memcpy(tag, name, n + 1);
        return;
    }
    crypto_generichash(hash, sizeof hash, (const uint8_t *)name, n, NULL, 0);
    tag[0] = '/';
    sodium_bin2hex(tag + 1, ADDRESS_BYTES - 1, hash, sizeof hash);
}
