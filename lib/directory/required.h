/* The setting with which a program refuses databases that are not replicated (doc/guides/laptop.md). The extension
 * obeys it, and so does the supervisor of `flotilla run`. packaging/npm/index.js reads it in the same way. */
#ifndef FLOTILLA_REQUIRED_H
#define FLOTILLA_REQUIRED_H

#include <stdlib.h>
#include <strings.h>

#define REQUIRED_VARIABLE "FLOTILLA_REQUIRE_REPLICATION"
#define REQUIRED_REFUSAL \
    "it is not replicated, which " REQUIRED_VARIABLE " forbids: use a file in a node's directory"

/* A misspelt value must not turn the protection off. */
static inline bool replication_is_required(void)
{
    static const char *const off[] = {"", "0", "no", "off", "false"};
    const char *value = getenv(REQUIRED_VARIABLE);

    for (size_t i = 0; value != NULL && i < sizeof off / sizeof *off; i++) {
        if (strcasecmp(value, off[i]) == 0) {
            return false;
        }
    }
    return value != NULL;
}

#endif
