/* The databases that a token is limited to: a list of patterns, each ended by a line feed. A pattern
 * is "=" and a database's name (lib/base/db_name.h), or "*" and the text that labels must begin with.
 *
 * There are no other wildcards, so a customer's name in a pattern needs no quoting, and each pattern
 * is a range of the sorted catalog. */
#ifndef FLOTILLA_SCOPE_H
#define FLOTILLA_SCOPE_H

#include "lib/base/db_name.h"

#define SCOPE_BYTES_MAX 600

/* All zeros: not limited. */
struct scope
{
    char text[SCOPE_BYTES_MAX + 1];
};

struct scope_pattern
{
    bool is_prefix;
    char text[DB_NAME_MAX + 1];
};

static inline bool scope_is_limited(const struct scope *s)
{
    return s->text[0] != '\0';
}

/* Add what a user typed: a database as for `flotilla create`, or a prefix and "*". Returns NULL, or
 * why it cannot be added. */
const char *scope_add(struct scope *s, const char *typed);

/* Read the pattern at *at, which starts as a scope's text. False at the end, or at a malformed one. */
bool scope_next(const char **at, struct scope_pattern *p);

bool scope_has(const struct scope *s, const char *database);

#endif
