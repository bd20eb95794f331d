/* The state of a process; see process_state.h. */
#include "core/process_state.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define LINE_BYTES 512

/* What follows its name, which may hold anything: state, parent … */
static const char *read_stat(int pid, char line[LINE_BYTES])
{
    const char *end = NULL;
    FILE *file;

    snprintf(line, LINE_BYTES, "/proc/%d/stat", pid);
    file = fopen(line, "re");
    if (file != NULL) {
        end = fgets(line, LINE_BYTES, file) != NULL ? strrchr(line, ')') : NULL;
        fclose(file);
    }
    return end != NULL && strlen(end) > 3 ? end + 2 : "X 0";
}

char process_state(int pid)
{
    char line[LINE_BYTES];

    return read_stat(pid, line)[0];
}

int process_parent(int pid)
{
    char line[LINE_BYTES];

    return (int)strtol(read_stat(pid, line) + 1, NULL, 10);
}

struct process_times process_times(int pid)
{
    struct process_times t = {0};
    char path[64];
    FILE *file;

    snprintf(path, sizeof path, "/proc/%d/schedstat", pid);
    file = fopen(path, "re");
    if (file != NULL) {
        if (fscanf(file, "%" SCNu64 " %" SCNu64, &t.ran_ns, &t.waited_ns) != 2) {
            t = (struct process_times){0};
        }
        fclose(file);
    }
    return t;
}
