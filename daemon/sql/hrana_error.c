/* Errors as libSQL's clients look for them; see hrana.h. */
#include "daemon/sql/hrana.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"

#define NAMED(code) {code, #code}

static const struct
{
    int rc;
    const char *name;
} names[] = {
    NAMED(SQLITE_ERROR), NAMED(SQLITE_INTERNAL), NAMED(SQLITE_PERM), NAMED(SQLITE_ABORT),
    NAMED(SQLITE_BUSY), NAMED(SQLITE_LOCKED), NAMED(SQLITE_NOMEM), NAMED(SQLITE_READONLY),
    NAMED(SQLITE_INTERRUPT), NAMED(SQLITE_IOERR), NAMED(SQLITE_CORRUPT), NAMED(SQLITE_FULL),
    NAMED(SQLITE_CANTOPEN), NAMED(SQLITE_PROTOCOL), NAMED(SQLITE_SCHEMA), NAMED(SQLITE_TOOBIG),
    NAMED(SQLITE_CONSTRAINT), NAMED(SQLITE_MISMATCH), NAMED(SQLITE_AUTH), NAMED(SQLITE_RANGE),
    NAMED(SQLITE_NOTADB), NAMED(SQLITE_BUSY_SNAPSHOT), NAMED(SQLITE_CONSTRAINT_CHECK),
    NAMED(SQLITE_CONSTRAINT_DATATYPE), NAMED(SQLITE_CONSTRAINT_FOREIGNKEY),
    NAMED(SQLITE_CONSTRAINT_NOTNULL), NAMED(SQLITE_CONSTRAINT_PRIMARYKEY),
    NAMED(SQLITE_CONSTRAINT_ROWID), NAMED(SQLITE_CONSTRAINT_TRIGGER),
    NAMED(SQLITE_CONSTRAINT_UNIQUE),
};

/* All other codes of ours are only written in capitals. */
static const char *const codes[][2] = {
    {"sql_error", "SQLITE_ERROR"},          {"busy", "SQLITE_BUSY"},
    {"no_leader", "SQLITE_BUSY"},           {"disk_full", "SQLITE_FULL"},
    {"not_allowed", "SQLITE_AUTH"},         {"role_too_low", "SQLITE_READONLY"},
    {"read_only", "SQLITE_READONLY"},       {"timeout", "TRANSACTION_TIMEOUT"},
    {"unknown_outcome", "COMMIT_UNKNOWN"},  {"result_too_large", "RESPONSE_TOO_LARGE"},
    {"before_token", "SQLITE_AUTH"},
};

const char *hrana_code(const char *code, wire_str out)
{
    for (size_t i = 0; i < sizeof codes / sizeof codes[0]; i++) {
        code = strcmp(code, codes[i][0]) == 0 ? codes[i][1] : code;
    }
    snprintf(out, sizeof(wire_str), "%s", code);
    for (char *p = out; *p != '\0'; p++) {
        *p = (char)toupper((unsigned char)*p);
    }
    return out;
}

static const char *name_of(int rc, const char *otherwise)
{
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        if (names[i].rc == rc) {
            return names[i].name;
        }
    }
    return otherwise;
}

int hrana_put_error(struct buf *out, const struct sql_error *e, int rc, const char *commit)
{
    static const char begin[] = "{\"message\":";
    bool is_busy = strcmp(e->code, "busy") == 0;
    char message[sizeof e->text + 2 * sizeof(wire_str)], end[3 * sizeof(wire_str)];
    wire_str ours;
    const char *code = hrana_code(e->code, ours), *extended = code;
    int n;

    if (strcmp(e->code, "sql_error") == 0) {
        code = name_of(rc & 0xff, code);
    }
    if (is_busy || strcmp(e->code, "sql_error") == 0) {
        extended = name_of(rc, code);
    }
    n = snprintf(message, sizeof message, "%s%s", is_busy ? "database is locked: " : "", e->text);
    if (e->status == 504 && commit[0] != '\0') {
        snprintf(message + n, sizeof message - (size_t)n,
                 ". To find out, run SELECT flotilla_committed('%s'): 1 means "
                 "committed, 0 means not committed", commit);
    }
    n = snprintf(end, sizeof end, ",\"code\":\"%s\",\"extended_code\":\"%s\"}", code, extended);
    rc = buf_append(out, begin, sizeof begin - 1);
    rc = rc == FLO_OK ? hrana_put_text(out, message, strlen(message)) : rc;
    return rc == FLO_OK ? buf_append(out, end, (size_t)n) : rc;
}
