/* What Debian's expat calls and glibc 2.34 lacks. */
#include <sodium.h>
#include <stdlib.h>

void arc4random_buf(void *out, size_t n)
{
    randombytes_buf(out, n);
}
