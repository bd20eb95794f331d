/* What Debian's libsodium.a, liblz4.a and libgcc.a take from glibc, and musl lacks. */
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>

#pragma GCC diagnostic ignored "-Wmissing-prototypes"

static size_t checked(size_t n, size_t room)
{
    if (n > room) {
        abort();
    }
    return n;
}

void *__memcpy_chk(void *to, const void *from, size_t n, size_t room)
{
    return memcpy(to, from, checked(n, room));
}

void *__memmove_chk(void *to, const void *from, size_t n, size_t room)
{
    return memmove(to, from, checked(n, room));
}

void *__memset_chk(void *to, int byte, size_t n, size_t room)
{
    return memset(to, byte, checked(n, room));
}

void __explicit_bzero_chk(void *to, size_t n, size_t room)
{
    explicit_bzero(to, checked(n, room));
}

unsigned long __getauxval(unsigned long type)
{
    return getauxval(type);
}
