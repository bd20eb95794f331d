/* The keys for S3; see store.h. */
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#include "lib/archive/environment.h"
#include "lib/archive/store.h"
#include "lib/base/error.h"
#include "lib/base/textfile.h"
#include "lib/history/io.h"

#define MALFORMED " is too long, or has a space or an unusual character: correct it"
#define AROUND " \t\"'"

static const char *const names[] = {"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY",
                                    "AWS_SESSION_TOKEN"};

/* They go into headers. */
static int set_key(struct archive_keys *k, unsigned i, const char *value, size_t n)
{
    char *const fields[] = {k->id, k->secret, k->token};
    const size_t sizes[] = {sizeof k->id, sizeof k->secret, sizeof k->token};

    for (size_t at = 0; at < n; at++) {
        if (value[at] <= ' ' || value[at] > '~' || n >= sizes[i]) {
            k->malformed = names[i];
            return FLO_INVALID;
        }
    }
    snprintf(fields[i], sizes[i], "%.*s", (int)n, value);
    return FLO_OK;
}

static bool is_complete(const struct archive_keys *k)
{
    return k->id[0] != '\0' && k->secret[0] != '\0';
}

bool archive_keys_set(struct archive_keys *k, const char *id, const char *secret, const char *token)
{
    return set_key(k, 0, id, strlen(id)) == FLO_OK && set_key(k, 1, secret, strlen(secret)) == FLO_OK &&
           set_key(k, 2, token, strlen(token)) == FLO_OK && is_complete(k);
}

/* An empty variable counts as unset. */
static const char *variable(const char *name, const char *otherwise)
{
    const char *value = getenv(name);

    return value != NULL && value[0] != '\0' ? value : otherwise;
}

static const char *skip_word(const char *text, const char *word)
{
    text += strspn(text, AROUND);
    return strncmp(text, word, strlen(word)) == 0 ? text + strlen(word) : text;
}

/* Lines for a shell, for systemd and for Amazon's tools all pass. */
static int take_line(struct archive_keys *k, const char *line)
{
    const char *value = line + strcspn(line, "=\n");
    size_t n = strcspn(line, AROUND "=\n");

    for (unsigned i = 0; i < 3 && *value == '='; i++) {
        if (n == strlen(names[i]) && strncasecmp(line, names[i], n) == 0) {
            value += 1 + strspn(value + 1, AROUND);
            return set_key(k, i, value, strcspn(value, AROUND "\n"));
        }
    }
    return FLO_OK;
}

/* Is this line "[NAME]" or "[profile NAME]"? */
static bool begins_profile(const char *line, const char *profile)
{
    const char *name = skip_word(line + 1, "profile ");
    size_t n = strlen(profile);

    return strncmp(name, profile, n) == 0 && name[n + strspn(name + n, AROUND)] == ']';
}

/* profile: "" for the lines above all profiles, NULL for the first that has a key.
 * FLO_NOTFOUND: it has no keys. FLO_INVALID: they are malformed or incomplete. */
static int take_profile(struct archive_keys *k, const char *text, const char *profile)
{
    bool is_wanted = profile == NULL || profile[0] == '\0';

    *k = (struct archive_keys){0};
    while (*text != '\0') {
        const char *line = skip_word(text, "export ");

        if (line[0] == '[') {
            if (k->id[0] != '\0') {
                break;
            }
            is_wanted = profile == NULL || begins_profile(line, profile);
        } else if (is_wanted && take_line(k, line) != FLO_OK) {
            return FLO_INVALID;
        }
        text += strcspn(text, "\n");
        text += strspn(text, "\n");
    }
    if (k->id[0] == '\0') {
        return FLO_NOTFOUND;
    }
    return is_complete(k) ? FLO_OK : FLO_INVALID;
}

int archive_keys_parse(struct archive_keys *k, const char *text)
{
    char chosen[VARIABLE_BYTES];
    const char *const profiles[] = {archive_variable("AWS_PROFILE", "", chosen), "", "default", NULL};
    int rc = FLO_NOTFOUND;

    for (size_t i = 0; i < sizeof profiles / sizeof *profiles && rc == FLO_NOTFOUND; i++) {
        rc = take_profile(k, text, profiles[i]);
    }
    return rc == FLO_OK ? FLO_OK : FLO_INVALID;
}

/* profile: the only one that may be used, or NULL. */
static int read_file(struct archive_keys *k, const char *file, const char *profile, char *why)
{
    char error[TEXTFILE_ERROR_BYTES], *text = textfile_read(file, true, error);
    int rc;

    if (text == NULL) {
        return fail_with(why, FLO_INVALID, "%s", error);
    }
    rc = profile != NULL ? take_profile(k, text, profile) : archive_keys_parse(k, text);
    free(text);
    if (rc == FLO_OK) {
        return FLO_OK;
    }
    if (k->malformed != NULL) {
        return fail_with(why, FLO_INVALID, "%s in %s" MALFORMED, k->malformed, file);
    }
    if (profile != NULL) {
        return fail_with(why, FLO_INVALID,
                         "%s has no keys in the profile [%s]: choose another with AWS_PROFILE, or "
                         "set %s and %s",
                         file, profile, names[0], names[1]);
    }
    return fail_with(why, FLO_INVALID, "%s has no keys: it needs the lines %s=… and %s=…", file,
                     names[0], names[1]);
}

/* The credentials file of Amazon's tools, or NULL. */
static const char *shared_file(char path[PATH_MAX])
{
    snprintf(path, PATH_MAX, "%s/.aws/credentials", variable("HOME", ""));
    return variable("AWS_SHARED_CREDENTIALS_FILE", access(path, F_OK) == 0 ? path : NULL);
}

int archive_keys_read(struct archive_keys *k, const char *file, char *why)
{
    char path[PATH_MAX], text[VARIABLE_BYTES];

    if (file[0] != '\0') {
        return read_file(k, file, NULL, why);
    }
    *k = (struct archive_keys){0};
    for (unsigned i = 0; i < 3; i++) {
        const char *value = archive_variable(names[i], "", text);

        if (set_key(k, i, value, strlen(value)) != FLO_OK) {
            return fail_with(why, FLO_INVALID, "%s" MALFORMED, names[i]);
        }
    }
    if (is_complete(k)) {
        return FLO_OK;
    }
    file = shared_file(path);
    if (file != NULL && k->id[0] == '\0' && k->secret[0] == '\0') {
        return read_file(k, file, archive_variable("AWS_PROFILE", "default", text), why);
    }
    return fail_with(why, FLO_INVALID,
                     "there are no keys for S3: set %s and %s, or name a file with --archive-keys",
                     names[0], names[1]);
}
