/* Amazon's environment variables. They are often filled from files, line ends included. */
#ifndef FLOTILLA_ARCHIVE_ENVIRONMENT_H
#define FLOTILLA_ARCHIVE_ENVIRONMENT_H

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define VARIABLE_BYTES 16384 /* more than any caller accepts, so a value that was cut is refused */

/* Its value without the white space around it, in out; `otherwise` if nothing is left, or it is unset. */
static inline const char *archive_variable(const char *name, const char *otherwise, char out[VARIABLE_BYTES])
{
    const char *value = getenv(name);
    size_t n;

    if (value == NULL) {
        return otherwise;
    }
    while (isspace((unsigned char)*value)) {
        value++;
    }
    n = strlen(value);
    while (n > 0 && isspace((unsigned char)value[n - 1])) {
        n--;
    }
    snprintf(out, VARIABLE_BYTES, "%.*s", (int)n, value);
    return n > 0 ? out : otherwise;
}

#endif
