/* See url.h. */
#include "lib/archive/url.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "lib/archive/environment.h"

#define NAME_LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"

static const char forms[] = "an archive must be file:///DIRECTORY or s3://BUCKET/PATH?endpoint=URL";
static const char no_keys[] =
    "the URL of an archive must not have keys in it: set AWS_ACCESS_KEY_ID and "
    "AWS_SECRET_ACCESS_KEY, or name a file with archive-keys";

/* n bytes of text. False: too long, or a control character. */
static bool decode(const char *text, size_t n, char *out, size_t size)
{
    size_t used = 0;

    for (size_t i = 0; i < n; i++) {
        unsigned char c = (unsigned char)text[i];

        if (c == '%' && i + 2 < n && isxdigit((unsigned char)text[i + 1]) &&
            isxdigit((unsigned char)text[i + 2])) {
            c = (unsigned char)strtoul((char[]){text[i + 1], text[i + 2], '\0'}, NULL, 16);
            i += 2;
        }
        if (c < ' ' || c == 0x7f || used + 1 == size) {
            return false;
        }
        out[used++] = (char)c;
    }
    out[used] = '\0';
    return true;
}

static bool has_only(const char *text, const char *letters)
{
    return text[0] != '\0' && text[strspn(text, letters)] == '\0';
}

static void trim_slashes(char *path)
{
    for (size_t n = strlen(path); n > 0 && path[n - 1] == '/'; n--) {
        path[n - 1] = '\0';
    }
}

static const char *take_endpoint(struct archive_url *u, char *value)
{
    size_t scheme = strncmp(value, "http://", 7) == 0    ? 7
                    : strncmp(value, "https://", 8) == 0 ? 8
                                                         : 0;
    const char *path = value + scheme + strspn(value + scheme, NAME_LETTERS ":[]");

    trim_slashes(value + scheme);
    /* The path has only characters that a signature takes as they are. */
    if (path == value + scheme ||
        (path[0] != '\0' && (path[0] != '/' || !has_only(path, NAME_LETTERS "~/") || strstr(path, "//") != NULL))) {
        return strchr(value, '@') != NULL ? no_keys : "an endpoint must be HOST, or http://HOST:PORT/PATH";
    }
    snprintf(u->endpoint, sizeof u->endpoint, "%s%s", scheme == 0 ? "https://" : "", value);
    return NULL;
}

static void choose_style(struct archive_url *u)
{
    if (!u->is_style_given) { /* Amazon's certificates do not cover a name with dots */
        u->is_path_style = u->endpoint[0] != '\0' || strchr(u->bucket, '.') != NULL;
    }
}

static const char *take_arguments(struct archive_url *u, const char *query)
{
    while (*query != '\0') {
        size_t n = strcspn(++query, "&"), name = strcspn(query, "=&") + 1;
        char value[sizeof u->endpoint - 8];
        const char *wrong = NULL;

        if (name > n || !decode(query + name, n - name, value, sizeof value)) {
            return forms;
        }
        if (strncmp(query, "endpoint=", name) == 0) {
            wrong = take_endpoint(u, value);
        } else if (strncmp(query, "region=", name) == 0 && has_only(value, NAME_LETTERS) &&
                   strlen(value) < sizeof u->region) {
            memcpy(u->region, value, strlen(value) + 1);
        } else if (strncmp(query, "force-path-style=", name) == 0 &&
                   (strcmp(value, "true") == 0 || strcmp(value, "false") == 0)) {
            u->is_path_style = value[0] == 't';
            u->is_style_given = true;
        } else {
            wrong = "an s3:// URL takes endpoint=URL, region=NAME and force-path-style=true or "
                    "false; keys "
                    "come from the environment or from archive-keys";
        }
        if (wrong != NULL) {
            return wrong;
        }
        query += n;
    }
    choose_style(u);
    return NULL;
}

static const char *parse_s3(const char *text, struct archive_url *u)
{
    size_t bucket = strcspn(text, "/?"), end = strcspn(text, "?");
    size_t path = bucket + strspn(text + bucket, "/");

    u->is_s3 = true;
    if (memchr(text, '@', end) != NULL) {
        return no_keys;
    }
    if (!decode(text, bucket, u->bucket, sizeof u->bucket) || !has_only(u->bucket, NAME_LETTERS) ||
        !decode(text + path, end - path, u->path, sizeof u->path)) {
        return forms;
    }
    trim_slashes(u->path);
    return take_arguments(u, text + end);
}

const char *archive_url_parse(const char *text, struct archive_url *out)
{
    struct archive_url u = {0};
    const char *wrong = forms;

    if (strlen(text) >= ARCHIVE_URL_BYTES) {
        return "the URL of an archive may have at most 511 bytes";
    }
    if (strncmp(text, "s3://", 5) == 0) {
        wrong = parse_s3(text + 5, &u);
    } else if (strncmp(text, "file:///", 8) == 0 &&
               decode(text + 7, strlen(text + 7), u.path, sizeof u.path)) {
        trim_slashes(u.path);
        wrong = u.path[0] != '\0' ? NULL : forms;
    }
    if (wrong == NULL) {
        *out = u;
    }
    return wrong;
}

const char *archive_url_complete(struct archive_url *u)
{
    static const char *const endpoints[] = {"AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"};
    static const char *const regions[] = {"AWS_REGION", "AWS_DEFAULT_REGION"};
    const char *ignore = getenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS");
    char trimmed[VARIABLE_BYTES];

    for (size_t i = 0; i < sizeof regions / sizeof *regions && u->region[0] == '\0'; i++) {
        const char *region = archive_variable(regions[i], "", trimmed);

        if (has_only(region, NAME_LETTERS)) {
            snprintf(u->region, sizeof u->region, "%.*s", (int)sizeof u->region - 1, region);
        }
    }
    if (u->region[0] == '\0') {
        strcpy(u->region, "us-east-1");
    }
    if (ignore != NULL && strcasecmp(ignore, "true") == 0) {
        return NULL;
    }
    for (size_t i = 0; i < sizeof endpoints / sizeof *endpoints && u->endpoint[0] == '\0'; i++) {
        const char *text = archive_variable(endpoints[i], NULL, trimmed);
        char value[sizeof u->endpoint - 8];

        if (text != NULL &&
            (!decode(text, strlen(text), value, sizeof value) || take_endpoint(u, value) != NULL)) {
            return endpoints[i];
        }
    }
    choose_style(u);
    return NULL;
}
