/* The state of a process; see process_state.h. */
#include "lib/base/process_state.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/fileio.h"

#define LINE_BYTES 512

size_t process_read(int pid, const char *file, char *out, size_t size)
{
    char path[64];

    snprintf(path, sizeof path, "/proc/%d/%s", pid, file);
    return read_string(path, out, size);
}

/* What follows its name, which may hold anything: state, parent … */
static const char *read_stat(int pid, char line[LINE_BYTES])
{
    const char *end = process_read(pid, "stat", line, LINE_BYTES) > 0 ? strrchr(line, ')') : NULL;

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
    char line[LINE_BYTES], *rest;
    struct process_times t;

    process_read(pid, "schedstat", line, sizeof line);
    t.ran_ns = strtoull(line, &rest, 10);
    t.waited_ns = strtoull(rest, NULL, 10);
    return t;
}
