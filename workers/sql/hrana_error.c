/* Errors as libSQL's clients look for them; see hrana.h. */
#include "workers/sql/hrana.h"

#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/hrana_code.h"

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
