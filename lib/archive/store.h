/* The place that an archive is in: a directory (store_directory.c) or a bucket (store_s3.c). Both
 * have Litestream's layout below each line (line.h):
 *
 *   directory   ROOT/LINE/ltx/LEVEL/NAME          the file's time is its time of modification
 *   bucket      ROOT/LINE/LEVEL/NAME              LEVEL has four digits; the time is metadata
 *
 * A copy of an archive keeps the layout of the place that it came from, so each store reads both.
 *
 * A file appears whole or not at all. Calls block, each for a limited time; a store is for one
 * thread, and any number of stores may be used at once. After an error `why` says more, and never
 * has a key in it.
 *
 *   FLO_NOTFOUND       the archive is there, and has no such file
 *   FLO_CORRUPT        the file is there, but its storage class keeps it from being read
 *   FLO_IDENTITY       the keys are refused, or their command has failed
 *   FLO_IO, FLO_FULL   anything else, such as a missing bucket or archive folder */
#ifndef FLOTILLA_ARCHIVE_STORE_H
#define FLOTILLA_ARCHIVE_STORE_H

#include <stddef.h>
#include <stdint.h>

#include "lib/archive/age_keys.h"
#include "lib/archive/url.h"
#include "lib/base/moment.h"

#define LEVEL_NONE (-1) /* a file in the line's own folder */
#define STORE_NAME_BYTES 48
#define STORE_PATH_BYTES 2048

struct store_key
{
    const char *line; /* NULL: for a listing of the lines */
    int level;
    char name[STORE_NAME_BYTES];
    bool is_foreign; /* in the layout of the other kind of store */
};

struct archive_keys
{
    char id[256], secret[256], token[12 * 1024 + 1];
    const char *malformed; /* after an error: the name of the key that caused it, or NULL */
    char command[512];     /* unless it is empty, each request asks archive_keys_renew instead */
};

/* From the lines NAME=VALUE of a file. If file is "": from AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY
 * and AWS_SESSION_TOKEN, or else from the credentials file of Amazon's tools. FLO_INVALID, with
 * why. */
int archive_keys_read(struct archive_keys *k, const char *file, char *why);

/* The text of a file that the user has named. Takes the first of these that has keys: the profile
 * AWS_PROFILE, the lines above all profiles, [default], the first profile. */
int archive_keys_parse(struct archive_keys *k, const char *text);

/* False: one is malformed or missing. */
bool archive_keys_set(struct archive_keys *k, const char *id, const char *secret, const char *token);

/* The keys that k's command prints; a process has only one. It runs again before they expire, and if that fails,
 * they are used to their end. Blocks for a limited time. Thread-safe. FLO_IDENTITY, with why. */
int archive_keys_renew(const struct archive_keys *k, struct archive_keys *out, char *why);

/* What such a command has printed. *expires_us is INT64_MAX for keys that last. */
int archive_keys_parse_json(struct archive_keys *k, const char *text, size_t n, int64_t *expires_us, char *why);

struct store;
typedef int store_found(void *data, const char *name, uint64_t bytes);

struct store_methods
{
    /* Checks that a directory archive's own folder exists; no other method makes it. With may_make
     * a missing one is made, unless its parent is missing or its disk is not mounted. */
    int (*prepare)(struct store *s, bool may_make);

    /* The files in the key's folder, or without a line the archive's folders. Names up to the key's
     * may be left out. An error of `found` ends it. */
    int (*list)(struct store *s, const struct store_key *key, store_found *found, void *data);

    /* The first bytes of a file: *n is how many are wanted, and how many there were. */
    int (*peek)(struct store *s, const struct store_key *key, void *bytes, size_t *n);

    /* All of it, for reading: the descriptor is the caller's. */
    int (*get)(struct store *s, const struct store_key *key, int *fd);
    int (*put)(struct store *s, const struct store_key *key, int fd, int64_t time_us);

    /* Like put, for a small file that must not replace another: FLO_EXISTS. Some servers and file
     * systems cannot do that atomically, and after a lost answer the existing file may be the
     * caller's own. So read it back. */
    int (*create)(struct store *s, const struct store_key *key, int fd, int64_t time_us);

    /* One that is not there is no error. */
    int (*remove)(struct store *s, const struct store_key *key);

    /* For messages. */
    const char *(*describe)(const struct store *s, const struct store_key *key,
                            char out[STORE_PATH_BYTES]);
    void (*close)(struct store *s);
};

struct store
{
    const struct store_methods *methods;
    struct archive_url url;
    const struct archive_keys *keys; /* borrowed */
    struct archive_keys renewed;     /* `keys` points here once their command has run */
    const char *temporary;           /* a folder; borrowed */
    uint64_t min_free_bytes;         /* that encrypting leaves free there */
    struct age_recipients recipients;        /* of the LTX files that it writes; none: they are in clear */
    const struct age_identities *identities; /* borrowed; may be nullptr */
    bool is_writer; /* it removes abandoned partial files, and retries only briefly */
    bool removes_parts; /* partial files of any age, when it lists their folder */
    bool has_versions; /* an answer of the bucket has named a version of a file */
    void *curl;
    int64_t clock_offset_s; /* how far the server's clock is ahead, once it has refused ours */
    char why[MOMENT_WHY_BYTES];
};

extern const struct store_methods store_directory, store_s3;

/* Nothing is asked yet. curl_global_init has been called. */
static inline void store_init(struct store *s, const struct archive_url *url,
                              const struct archive_keys *keys, const char *temporary)
{
    *s = (struct store){.methods = url->is_s3 ? &store_s3 : &store_directory,
                        .url = *url,
                        .keys = keys,
                        .temporary = temporary};
}

#endif
