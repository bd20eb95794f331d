/* The input is a file in age's format, a list of recipients, and what a command prints as S3's keys.
 *
 *  - a file is opened, damaged, or for another key; without a key it never opens
 *  - what is encrypted comes back the same, with a note that its beginning gives
 *  - keys that are taken are fit for a header */
#include <sodium.h>
#include <sys/mman.h>
#include <unistd.h>

#include "lib/archive/age.h"
#include "lib/archive/store.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "tests/fuzz/fuzz.h"

#define RECIPIENT "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj" /* of 32 bytes of 0x42 */

static int file_with(const void *bytes, size_t n)
{
    int fd = memfd_create("input", MFD_CLOEXEC);

    REQUIRE(fd >= 0 && write_all(fd, bytes, n) == FLO_OK);
    return fd;
}

static void check_file(const char *text, size_t n, const struct age_identities *ids)
{
    int from = file_with(text, n), to = file_with("", 0), rc = age_decrypt(from, to, ids);
    struct age_note note;

    REQUIRE(rc == FLO_CORRUPT || rc == FLO_IDENTITY || (rc == FLO_OK && ids != nullptr));
    REQUIRE(age_peek(text, n, &note) != FLO_OK || (note.to.n > 0 && note.to.n <= AGE_RECIPIENTS_MAX));
    close(from);
    close(to);
}

static void check_round_trip(const char *text, size_t n, const struct age_identities *ids)
{
    int from = file_with(text, n), sealed = file_with("", 0), back = file_with("", 0);
    char head[AGE_PEEK_BYTES], *again = malloc(n + 1);
    struct age_note note = {}, found;

    memcpy(note.bytes, text, n < sizeof note.bytes ? n : sizeof note.bytes);
    REQUIRE(again != nullptr && age_recipients_parse(RECIPIENT, &note.to) == nullptr);
    REQUIRE(age_encrypt(from, sealed, &note) == FLO_OK && age_decrypt(sealed, back, ids) == FLO_OK);
    REQUIRE(pread(back, again, n + 1, 0) == (ssize_t)n && memcmp(again, text, n) == 0);
    REQUIRE(age_peek(head, (size_t)pread(sealed, head, sizeof head, 0), &found) == FLO_OK);
    REQUIRE(memcmp(found.bytes, note.bytes, sizeof note.bytes) == 0 && strcmp(found.to.text, note.to.text) == 0);
    free(again);
    close(from);
    close(sealed);
    close(back);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    static struct age_identities ids = {.n = 1};
    static struct archive_keys k;
    const char *bytes = n > 0 ? (const char *)data : "";
    char why[MOMENT_WHY_BYTES], *text = strndup(bytes, n);
    struct age_recipients to;
    int64_t expires_us;

    memset(ids.of[0], 0x42, AGE_KEY_BYTES);
    REQUIRE(text != nullptr && sodium_init() >= 0 && crypto_scalarmult_base(ids.recipients[0], ids.of[0]) == 0);
    check_file(bytes, n, &ids);
    check_file(bytes, n, nullptr);
    check_round_trip(bytes, n, &ids);
    REQUIRE(age_recipients_parse(text, &to) != nullptr || strlen(to.text) == (size_t)to.n * strlen(" " RECIPIENT));
    if (archive_keys_parse_json(&k, bytes, n, &expires_us, why) == FLO_OK) {
        REQUIRE(k.id[0] != '\0' && strpbrk(k.id, "\r\n ") == nullptr && strpbrk(k.token, "\r\n ") == nullptr);
    }
    free(text);
    return 0;
}
