/* What the loop can learn of a request for SQL without parsing it; see sql_job_glance in service.h. */
#include "daemon/sql/service.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/sql_token.h"

#define LOOK_BYTES 512 /* at the beginning of a body, for its first statement */
#define SQL_BYTES 4096 /* of that statement, with the comments before it */
#define CLOSE_BYTES 32 /* at the body's end */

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

/* The beginning of a JSON string, exact only in what SQL takes for blank. Escapes by number become spaces,
 * because only a byte order mark or a comment has them before the first word. */
static void unescape(const char *p, const char *end, char out[SQL_BYTES])
{
    size_t n = 0;

    while (end - p >= 2 && *p != '"' && n < SQL_BYTES - 1) {
        if (*p != '\\') {
            out[n++] = *p++;
        } else {
            out[n++] = (char)(p[1] == 'n' ? '\n' : p[1] == '/' ? '/' : ' ');
            p += p[1] == 'u' && end - p >= 6 ? 6 : 2;
        }
    }
    out[n] = '\0';
}

static bool begins_to_write(const char *body, size_t n)
{
    const char *end = body + (n < LOOK_BYTES ? n : LOOK_BYTES);
    const char *p = value_of(body, end, "\"sql\"");
    char sql[SQL_BYTES];

    if (p == NULL && (p = value_of(body, end, "\"script\"")) != NULL && p < end) {
        p++; /* the bracket */
    }
    if (p == NULL || p == end) {
        return false;
    }
    unescape(p + 1, body + n, sql);
    p = sql_first_word(sql);
    return sql_is(p, "BEGIN IMMEDIATE") || (sql_changes_rows(p) && !sql_is(p, "WITH"));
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
        job->begins_to_write = true;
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
