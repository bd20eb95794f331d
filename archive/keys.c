/* The keys for S3; see store.h. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "archive/store.h"
#include "core/error.h"
#include "core/textfile.h"
#include "history/io.h"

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
            return FLO_INVALID;
        }
    }
    snprintf(fields[i], sizes[i], "%.*s", (int)n, value);
    return FLO_OK;
}

/* Files for a shell, for systemd and for Amazon's tools all pass; of several profiles the first
 * counts. */
int archive_keys_parse(struct archive_keys *k, char *text)
{
    int rc = FLO_OK;

    *k = (struct archive_keys){0};
    while (text != NULL && rc == FLO_OK) {
        char *line = strsep(&text, "\n"), *value = strchr(line, '=');
        size_t n;

        line += strspn(line, AROUND);
        line += strncmp(line, "export ", 7) == 0 ? 7 : 0;
        if (line[0] == '[' && k->id[0] != '\0') {
            break;
        }
        n = strcspn(line, AROUND "=");
        for (unsigned i = 0; i < 3 && value != NULL; i++) {
            if (n == strlen(names[i]) && strncasecmp(line, names[i], n) == 0) {
                value += 1 + strspn(value + 1, AROUND);
                rc = set_key(k, i, value, strcspn(value, AROUND));
            }
        }
    }
    return rc == FLO_OK && k->id[0] != '\0' && k->secret[0] != '\0' ? FLO_OK : FLO_INVALID;
}

int archive_keys_read(struct archive_keys *k, const char *file, char *why)
{
    char error[TEXTFILE_ERROR_BYTES], *text;
    int rc = FLO_OK;

    if (file[0] != '\0') {
        text = textfile_read(file, true, error);
        if (text == NULL) {
            return fail_with(why, FLO_INVALID, "%s", error);
        }
        rc = archive_keys_parse(k, text);
        free(text);
        return rc == FLO_OK ? rc
                            : fail_with(why, rc, "%s has no keys: it needs the lines %s=… and %s=…",
                                        file, names[0], names[1]);
    }
    *k = (struct archive_keys){0};
    for (unsigned i = 0; i < 3 && rc == FLO_OK; i++) {
        const char *value = getenv(names[i]);

        rc = value != NULL ? set_key(k, i, value, strlen(value)) : FLO_OK;
    }
    return rc == FLO_OK && k->id[0] != '\0' && k->secret[0] != '\0'
               ? FLO_OK
               : fail_with(why, FLO_INVALID,
                           "there are no keys for S3: set %s and %s, or name a file with "
                           "--archive-keys",
                           names[0], names[1]);
}
