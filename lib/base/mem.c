/* See mem.h. */
#include "lib/base/mem.h"

#include <stdio.h>
#include <stdlib.h>

void *must(void *p)
{
    if (p == NULL) {
        fputs("flotilla: out of memory\n", stderr);
        exit(1);
    }
    return p;
}

void *mem_zero(size_t n, size_t size)
{
    return must(calloc(n > 0 ? n : 1, size));
}

void *mem_grow(void *array, size_t n, size_t *cap, size_t size)
{
    if (n < *cap) {
        return array;
    }
    *cap = *cap > 0 ? 2 * *cap : 64;
    return must(reallocarray(array, *cap, size));
}

char *format_list(const char *fmt, va_list ap)
{
    char *s = NULL;

    return must(vasprintf(&s, fmt, ap) < 0 ? NULL : s);
}

char *format(const char *fmt, ...)
{
    va_list ap;
    char *s;

    va_start(ap, fmt);
    s = format_list(fmt, ap);
    va_end(ap);
    return s;
}
