/* Environment variables that look like Flotilla's and are not.
 *
 * They are no error: another release may know them. */
#include "daemon/base/settings/settings_impl.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define PREFIX "FLOTILLA_"
#define NAME_MAX_BYTES 40
#define TYPOS_MAX 2

/* Without the prefix. Of the command, of the load commands, and of the tests. */
static const char *const others[] = {
    "CONFIG",           "CACERT",         "TOKEN",         "SEED",          "VERBOSE",
    "KILL_SECONDS",     "LEADER_KILLS",   "NODE_MODULES",  "PARTITION_SECONDS",
    "POWER_NAMESPACE",  "POWER_ROUNDS",   "ROLLOUTS",      "NODES",         "FORGET",
    "RUN",              "RUN_EXTENSION",  "RUN_FILTER",    "ARCHIVE_MODULES", "CHOSEN_EXTENSIONS",
    "CHOSEN_LIBRARY",   "CHOSEN_WORKER",  "CHOSEN_VERSION", "REQUIRE_REPLICATION", "EXTENSION", "URL",
};
#define N_OTHERS (sizeof others / sizeof others[0])

static void known_name(size_t i, char *out, size_t size)
{
    if (i < N_SETTINGS) {
        settings_spell(settings_table[i].name, true, out, size);
    } else {
        snprintf(out, size, "%s", others[i - N_SETTINGS]);
    }
}

/* Letters to add, to leave out or to exchange until a is b. */
static unsigned count_typos(const char *a, const char *b)
{
    unsigned row[NAME_MAX_BYTES + 1];
    size_t n = strlen(b);

    for (unsigned j = 0; j <= n; j++) {
        row[j] = j;
    }
    for (unsigned i = 0; a[i] != '\0'; i++) {
        unsigned diagonal = row[0];

        row[0] = i + 1;
        for (size_t j = 0; j < n; j++) {
            unsigned least = diagonal + (a[i] != b[j]);

            diagonal = row[j + 1];
            least = least <= diagonal ? least : diagonal + 1;
            row[j + 1] = least <= row[j] ? least : row[j] + 1;
        }
    }
    return row[n];
}

/* The least number of typos, and the name that they were made in. */
static unsigned nearest(const char *name, char *best)
{
    unsigned least = UINT32_MAX;

    for (size_t i = 0; i < N_SETTINGS + N_OTHERS && least > 0; i++) {
        char known[NAME_MAX_BYTES + 1];
        unsigned typos;

        known_name(i, known, sizeof known);
        typos = count_typos(name, known);
        if (typos < least) {
            least = typos;
            memcpy(best, known, sizeof known);
        }
    }
    return least;
}

bool settings_unknown(char *text, size_t size)
{
    size_t used = 0;

    text[0] = '\0';
    for (char **v = environ; *v != NULL && used < size; v++) {
        const char *name = *v + strlen(PREFIX);
        char alone[128], known[NAME_MAX_BYTES + 1];
        unsigned typos;

        if (strncmp(*v, PREFIX, strlen(PREFIX)) != 0) {
            continue;
        }
        snprintf(alone, sizeof alone, "%.*s", (int)strcspn(name, "="), name);
        typos = nearest(alone, known);
        if (typos > TYPOS_MAX) {
            used += (size_t)snprintf(text + used, size - used, "%s" PREFIX "%s",
                                     used > 0 ? ", " : "", alone);
        } else if (typos > 0) {
            used += (size_t)snprintf(text + used, size - used, "%s" PREFIX "%s (" PREFIX "%s?)",
                                     used > 0 ? ", " : "", alone, known);
        }
    }
    return used > 0;
}
