/* Memory for the command, which does one thing and ends: running out of it ends the program with one
 * line, so nothing here returns NULL. Whatever is returned is freed with free(). */
#ifndef FLOTILLA_MEM_H
#define FLOTILLA_MEM_H

#include <stdarg.h>
#include <stddef.h>

void *must(void *p); /* returns p; ends the program if p is NULL */

/* n elements of size bytes, all zero. n may be 0. */
void *mem_zero(size_t n, size_t size);

/* Room for element n of an array that has room for *cap: the array, which may
 * have moved. */
void *mem_grow(void *array, size_t n, size_t *cap, size_t size);

/* A string as of printf. */
char *format(const char *fmt, ...) __attribute__((format(printf, 1, 2)));
char *format_list(const char *fmt, va_list ap) __attribute__((format(printf, 1, 0)));

#endif
