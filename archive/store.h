/* The place that an archive is in: a directory (store_directory.c) or a bucket (store_s3.c). Both
 * have Litestream's layout below each line (line.h):
 *
 *   directory   ROOT/LINE/ltx/LEVEL/NAME          the file's time is its time of modification
 *   bucket      ROOT/LINE/LEVEL/NAME              LEVEL has four digits; the time is metadata
 *
 * A file appears whole or not at all. Calls block, each for a limited time; a store is for one
 * thread. Errors: FLO_NOTFOUND: no such file; FLO_IDENTITY: the keys are refused; FLO_IO, FLO_FULL.
 * Then `why` says more, and never has a key in it. */
#ifndef FLOTILLA_ARCHIVE_STORE_H
#define FLOTILLA_ARCHIVE_STORE_H

#include <stddef.h>
#include <stdint.h>

#include "archive/url.h"
#include "core/moment.h"

#define LEVEL_NONE (-1) /* a file in the line's own folder */
#define STORE_NAME_BYTES 48
#define STORE_PATH_BYTES 2048

struct store_key
{
    const char *line; /* NULL: for a listing of the lines */
    int level;
    char name[STORE_NAME_BYTES];
};

struct archive_keys
{
    char id[256], secret[256], token[4096];
};

/* From AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN; or, unless file is "", from
 * lines NAME=VALUE with these names in it. FLO_INVALID, with why. */
int archive_keys_read(struct archive_keys *k, const char *file, char *why);
int archive_keys_parse(struct archive_keys *k, char *text);

struct store;
typedef int store_found(void *data, const char *name, uint64_t bytes);

struct store_methods
{
    /* The names in the key's folder; those up to the key's name may be left out. An error of `found`
     * ends it. */
    int (*list)(struct store *s, const struct store_key *key, store_found *found, void *data);

    /* The first bytes of a file: *n is how many are wanted, and how many there were. */
    int (*peek)(struct store *s, const struct store_key *key, void *bytes, size_t *n);

    /* All of it, for reading: the descriptor is the caller's. */
    int (*get)(struct store *s, const struct store_key *key, int *fd);
    int (*put)(struct store *s, const struct store_key *key, int fd, int64_t time_us);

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
    const char *temporary;           /* a folder; borrowed */
    bool is_writer; /* it makes the directory, and removes what writers left in it */
    void *curl;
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
