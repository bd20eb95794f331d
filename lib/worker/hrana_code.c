/* See hrana_code.h. */
#include "lib/worker/hrana_code.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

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
