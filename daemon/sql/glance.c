/* What the loop can learn of a request for SQL without parsing it; see sql_job_glance in service.h. */
#include "daemon/sql/service.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define LOOK_BYTES 512 /* at the beginning of a body, for its first statement */
#define CLOSE_BYTES 32 /* at its end */

static const char *skip_blanks(const char *p, const char *end)
{
    while (p < end && isspace((unsigned char)*p)) {
        p++;
    }
    return p;
}

/* Where the value of the first member with this quoted name begins, or NULL. Within a string,
 * quotes are escaped, so no user's text is taken for a name. */
static const char *value_of(const char *p, const char *end, const char *name)
{
    size_t n = strlen(name);

    while (p < end && (p = memmem(p, (size_t)(end - p), name, n)) != NULL) {
        p = skip_blanks(p + n, end);
        if (p < end && *p == ':') {
            return skip_blanks(p + 1, end);
        }
    }
    return NULL;
}

static bool begins_to_write(const char *body, size_t n)
{
    static const char *const words[] = {"INSERT", "UPDATE", "DELETE", "REPLACE", "BEGIN IMMEDIATE"};
    const char *end = body + (n < LOOK_BYTES ? n : LOOK_BYTES);
    const char *p = value_of(body, end, "\"sql\"");

    if (p == NULL && (p = value_of(body, end, "\"script\"")) != NULL && p < end) {
        p++; /* the bracket */
    }
    p = p != NULL && p < end ? skip_blanks(p + 1, end) : end;
    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++) {
        size_t length = strlen(words[i]);

        if ((size_t)(end - p) >= length && strncasecmp(p, words[i], length) == 0) {
            return true;
        }
    }
    return false;
}

void sql_job_glance(struct sql_job *job)
{
    size_t n = job->body.len, tail = n < CLOSE_BYTES ? n : CLOSE_BYTES;
    const char *body = n > 0 ? (const char *)job->body.data : "", *end = body + n;
    const char *baton = value_of(body, end, "\"baton\"");
    bool closes = job->request.op == SQL_QUERY ? baton == NULL
                                            : memmem(end - tail, tail, "\"close\"", 7) != NULL;

    if (baton != NULL && baton < end && *baton == '"') {
        size_t left = (size_t)(end - ++baton);
        const char *quote = memchr(baton, '"', left < WIRE_STR_MAX ? left : WIRE_STR_MAX);

        snprintf(job->request.baton, sizeof job->request.baton, "%.*s",
                 quote != NULL ? (int)(quote - baton) : 0, baton);
    }
    if (job->may_write && !job->request.has_key && begins_to_write(body, n)) {
        job->class = closes ? SQL_WRITE : SQL_STREAM;
    }
}

bool sql_baton_is_kept(const char *baton)
{
    return baton[0] != '\0' && strncmp(baton, "0.", 2) != 0;
}

uint32_t sql_baton_node(const char *baton)
{
    unsigned long node = strtoul(baton, NULL, 10);

    return node <= UINT16_MAX ? (uint32_t)node : 0;
}
