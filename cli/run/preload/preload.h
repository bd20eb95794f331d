/* For the files of flotilla-run.so that stand in for functions of the C library. */
#ifndef FLOTILLA_RUNNER_PRELOAD_H
#define FLOTILLA_RUNNER_PRELOAD_H

#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>

/* Declares real_NAME(), which returns the next function of that name. That is found early, because
 * the first call may be a signal handler's. */
#define REAL(name)                                                                             \
    static typeof(&(name)) real_##name(void)                                               \
    {                                                                                          \
        static void *_Atomic found;                                                            \
                                                                                               \
        if (found == NULL) {                                                                   \
            found = dlsym(RTLD_NEXT, #name);                                                   \
        }                                                                                      \
        return (union { void *p; typeof(&(name)) f; }){found}.f;                           \
    }                                                                                          \
    __attribute__((constructor)) static void find_##name(void)                                 \
    {                                                                                          \
        (void)real_##name();                                                                   \
    }
#define ALSO_64(name) typeof(name##64) name##64 __attribute__((alias(#name)))

static inline bool path_of(int dir, const char *name, char out[PATH_MAX])
{
    if (name == NULL || name[0] == '\0') {
        return false;
    }
    if (name[0] == '/' || dir == AT_FDCWD) {
        return snprintf(out, PATH_MAX, "%s", name) < PATH_MAX;
    }
    return snprintf(out, PATH_MAX, "/proc/self/fd/%d/%s", dir, name) < PATH_MAX;
}

/* The shell reads the header of each database that it opens, which is not worth a checkpoint. */
static inline bool is_sqlite_shell(void)
{
    return strcmp(program_invocation_short_name, "sqlite3") == 0;
}

#endif
