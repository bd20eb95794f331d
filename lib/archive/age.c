/* See age.h. */
#include "lib/archive/age.h"

#include <errno.h>
#include <sodium.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"

#define INTRO "age-encryption.org/v1\n"
#define NOTE "-> flotilla"
#define X25519 "-> X25519 "
#define MAC "---"
#define BASE64 sodium_base64_VARIANT_ORIGINAL_NO_PADDING
#define COLUMNS 64
#define HEADER_MAX (32u << 10)
#define FILE_KEY_BYTES 16
#define NONCE_BYTES 16
#define CHUNK_BYTES (64u << 10)
#define TAG_BYTES crypto_aead_chacha20poly1305_IETF_ABYTES

static const uint8_t no_nonce[crypto_aead_chacha20poly1305_IETF_NPUBBYTES];

/* ---- Keys ---------------------------------------------------------------------------------- */

/* HKDF-SHA-256 for one block. libsodium has its own only since 1.0.19. */
static void derive(uint8_t out[AGE_KEY_BYTES], const uint8_t *key, size_t n, const uint8_t *salt, size_t n_salt,
                   const char *info)
{
    crypto_auth_hmacsha256_state state;
    uint8_t extracted[crypto_auth_hmacsha256_BYTES];
    char block[64];

    crypto_auth_hmacsha256_init(&state, salt, n_salt);
    crypto_auth_hmacsha256_update(&state, key, n);
    crypto_auth_hmacsha256_final(&state, extracted);
    crypto_auth_hmacsha256(out, (uint8_t *)block, (size_t)snprintf(block, sizeof block, "%s\1", info), extracted);
}

/* The key that encrypts the file's key. The writer's secret meets the recipient, and the reader's the share. */
static bool agree(uint8_t out[AGE_KEY_BYTES], const uint8_t *secret, const uint8_t *other, const uint8_t *share,
                  const uint8_t *recipient)
{
    uint8_t shared[AGE_KEY_BYTES], salt[2 * AGE_KEY_BYTES];

    if (crypto_scalarmult(shared, secret, other) != 0) {
        return false;
    }
    memcpy(mempcpy(salt, share, AGE_KEY_BYTES), recipient, AGE_KEY_BYTES);
    derive(out, shared, sizeof shared, salt, sizeof salt, "age-encryption.org/v1/X25519");
    return true;
}

static void sign(uint8_t mac[AGE_KEY_BYTES], const uint8_t *file_key, const void *header, size_t n)
{
    uint8_t key[AGE_KEY_BYTES];

    derive(key, file_key, FILE_KEY_BYTES, no_nonce, 0, "header");
    crypto_auth_hmacsha256(mac, header, n, key);
}

/* ---- The payload --------------------------------------------------------------------------- */

/* Seals or opens the chunks from this offset to the end, and appends them. */
static int convert(int from, uint64_t at, int to, const uint8_t *file_key, const uint8_t *salt, bool seals)
{
    uint8_t chunk[CHUNK_BYTES + TAG_BYTES], key[AGE_KEY_BYTES], nonce[sizeof no_nonce] = {};
    const size_t full = seals ? CHUNK_BYTES : sizeof chunk;
    struct stat st;
    int rc = fstat(from, &st) == 0 ? FLO_OK : FLO_IO;

    derive(key, file_key, FILE_KEY_BYTES, salt, NONCE_BYTES, "payload");
    for (uint32_t i = 0; rc == FLO_OK && nonce[11] == 0; i++, at += full) {
        uint64_t left = (uint64_t)st.st_size - at;
        size_t n = left < full ? left : full;
        unsigned long long n_out;

        store_u32_be(nonce + 7, i);
        nonce[11] = left <= full;
        if ((rc = read_at(from, chunk, n, at)) != FLO_OK) {
            return rc;
        }
        if (seals) {
            crypto_aead_chacha20poly1305_ietf_encrypt(chunk, &n_out, chunk, n, nullptr, 0, nullptr, nonce, key);
        } else if (crypto_aead_chacha20poly1305_ietf_decrypt(chunk, &n_out, nullptr, chunk, n, nullptr, 0, nonce, key) != 0 ||
                   (n_out == 0 && i > 0)) {
            return FLO_CORRUPT;
        }
        rc = write_all(to, chunk, n_out);
    }
    return rc;
}

/* ---- Writing ------------------------------------------------------------------------------- */

/* Returns the new end. */
static char *put_base64(char *end, const char *before, const uint8_t *bytes, size_t n)
{
    const size_t full = COLUMNS / 4 * 3;

    end = stpcpy(end, before);
    for (size_t at = 0; at <= n; at += full) {
        sodium_bin2base64(end, COLUMNS + 1, bytes + at, n - at < full ? n - at : full, BASE64);
        end = stpcpy(end + strlen(end), "\n");
    }
    return end;
}

int age_encrypt(int from, int to, const struct age_note *note)
{
    uint8_t file_key[FILE_KEY_BYTES], salt[NONCE_BYTES], mac[AGE_KEY_BYTES];
    char header[AGE_PEEK_BYTES + (AGE_RECIPIENTS_MAX + 1) * 2 * COLUMNS];
    char *end = put_base64(stpcpy(stpcpy(header, INTRO NOTE), note->to.text), "\n", note->bytes, sizeof note->bytes);
    int rc;

    randombytes_buf(file_key, sizeof file_key);
    randombytes_buf(salt, sizeof salt);
    for (unsigned i = 0; i < note->to.n; i++) {
        uint8_t secret[AGE_KEY_BYTES], share[AGE_KEY_BYTES], key[AGE_KEY_BYTES], body[FILE_KEY_BYTES + TAG_BYTES];

        randombytes_buf(secret, sizeof secret);
        if (crypto_scalarmult_base(share, secret) != 0 || !agree(key, secret, note->to.of[i], share, note->to.of[i])) {
            errno = EKEYREJECTED;
            return FLO_IO;
        }
        crypto_aead_chacha20poly1305_ietf_encrypt(body, nullptr, file_key, sizeof file_key, nullptr, 0, nullptr, no_nonce, key);
        end = put_base64(put_base64(end, X25519, share, sizeof share), "", body, sizeof body);
    }
    end = stpcpy(end, MAC);
    sign(mac, file_key, header, (size_t)(end - header));
    end = mempcpy(put_base64(end, " ", mac, sizeof mac), salt, sizeof salt);
    rc = write_all(to, header, (size_t)(end - header));
    return rc == FLO_OK ? convert(from, 0, to, file_key, salt, true) : rc;
}

/* ---- Reading ------------------------------------------------------------------------------- */

struct span
{
    const char *at, *end;
};

static bool take_word(struct span *s, const char *word)
{
    bool is_there = (size_t)(s->end - s->at) >= strlen(word) && memcmp(s->at, word, strlen(word)) == 0;

    s->at += is_there ? strlen(word) : 0;
    return is_there;
}

static bool take_line(struct span *s, struct span *line)
{
    *line = (struct span){s->at, memchr(s->at, '\n', (size_t)(s->end - s->at))};
    s->at = line->end != nullptr ? line->end + 1 : s->at;
    return line->end != nullptr;
}

static bool take_stanza(struct span *s, struct span *first, struct span *body)
{
    struct span line;

    if (!take_line(s, first)) {
        return false;
    }
    body->at = s->at;
    while (take_line(s, &line)) {
        if (line.end - line.at != COLUMNS) {
            body->end = line.end;
            return line.end - line.at < COLUMNS;
        }
    }
    return false;
}

/* True if it has exactly n bytes. */
static bool decode(struct span s, uint8_t *out, size_t n)
{
    size_t got;

    return sodium_base642bin(out, n, s.at, (size_t)(s.end - s.at), "\n", &got, nullptr, BASE64) == 0 && got == n;
}

int age_peek(const void *bytes, size_t n, struct age_note *out)
{
    struct span s = {bytes, (const char *)bytes + n}, first, body;
    char recipients[AGE_RECIPIENTS_BYTES];

    if (!take_word(&s, INTRO)) {
        return FLO_PROTOCOL;
    }
    if (!take_word(&s, NOTE " ") || !take_stanza(&s, &first, &body) || !decode(body, out->bytes, sizeof out->bytes)) {
        return FLO_NOTFOUND;
    }
    snprintf(recipients, sizeof recipients, "%.*s", (int)(first.end - first.at), first.at);
    return age_recipients_parse(recipients, &out->to) == nullptr && out->to.n > 0 ? FLO_OK : FLO_NOTFOUND;
}

/* An X25519 stanza. FLO_IDENTITY: it is for another key. */
static int unwrap(struct span argument, struct span body, const struct age_identities *ids, uint8_t *file_key)
{
    uint8_t share[AGE_KEY_BYTES], key[AGE_KEY_BYTES], wrapped[FILE_KEY_BYTES + TAG_BYTES];

    if (!decode(argument, share, sizeof share) || !decode(body, wrapped, sizeof wrapped)) {
        return FLO_CORRUPT;
    }
    for (unsigned i = 0; ids != nullptr && i < ids->n; i++) {
        if (agree(key, ids->of[i], share, share, ids->recipients[i]) &&
            crypto_aead_chacha20poly1305_ietf_decrypt(file_key, nullptr, nullptr, wrapped, sizeof wrapped, nullptr, 0,
                                                      no_nonce, key) == 0) {
            return FLO_OK;
        }
    }
    return FLO_IDENTITY;
}

static bool should_fit(const char *header, size_t n, const struct age_identities *ids)
{
    struct age_note note;
    bool has_note = ids != nullptr && age_peek(header, n, &note) == FLO_OK;

    for (unsigned i = 0; has_note && i < note.to.n * ids->n; i++) {
        if (memcmp(note.to.of[i % note.to.n], ids->recipients[i / note.to.n], AGE_KEY_BYTES) == 0) {
            return true;
        }
    }
    return false;
}

int age_decrypt(int from, int to, const struct age_identities *ids)
{
    uint8_t file_key[FILE_KEY_BYTES], mac[AGE_KEY_BYTES], expected[AGE_KEY_BYTES];
    char header[HEADER_MAX];
    ssize_t n = pread(from, header, sizeof header, 0);
    struct span s = {header, header + (n > 0 ? n : 0)}, first, body;
    int rc = take_word(&s, INTRO) ? FLO_IDENTITY : FLO_CORRUPT;

    while (rc != FLO_CORRUPT && !take_word(&s, MAC " ")) {
        bool is_x25519 = take_word(&s, X25519);

        if (!(is_x25519 || take_word(&s, "-> ")) || !take_stanza(&s, &first, &body)) {
            rc = FLO_CORRUPT;
        } else if (is_x25519 && rc == FLO_IDENTITY) {
            rc = unwrap(first, body, ids, file_key);
        }
    }
    if (rc == FLO_CORRUPT || !take_line(&s, &first) || !decode(first, mac, sizeof mac) || s.end - s.at < NONCE_BYTES) {
        return n < 0 ? FLO_IO : FLO_CORRUPT;
    }
    if (rc == FLO_IDENTITY) {
        return should_fit(header, (size_t)n, ids) ? FLO_CORRUPT : rc;
    }
    sign(expected, file_key, header, (size_t)(first.at - 1 - header));
    if (sodium_memcmp(mac, expected, sizeof mac) != 0) {
        return FLO_CORRUPT;
    }
    return convert(from, (uint64_t)(s.at - header) + NONCE_BYTES, to, file_key, (const uint8_t *)s.at, false);
}
