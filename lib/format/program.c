/* Names and times of programs; see program.h. */
#include "lib/format/program.h"

#include <string.h>

#define PATIENCE_MS 2000 /* a stall of a second, and the election that it may cause */
#define PATIENCE_OF_LEADER_MS 700

bool program_name_valid(const char *name)
{
    size_t n = strspn(name, PROGRAM_NAME_LETTERS);

    return n > 0 && strlen(name) <= PROGRAM_NAME_MAX && strchr("._-", name[0]) == NULL &&
           (name[n] == '\0' || strcmp(name + n, PROGRAM_OF_LEADER) == 0);
}

bool program_follows_leader(const char *name)
{
    return strstr(name, PROGRAM_OF_LEADER) != NULL;
}

uint32_t program_patience_ms(const char *name)
{
    return program_follows_leader(name) ? PATIENCE_OF_LEADER_MS : PATIENCE_MS;
}

uint32_t program_lease_ms(const char *name, uint32_t grace_ms)
{
    return program_patience_ms(name) + grace_ms + PROGRAM_MARGIN_MS;
}
