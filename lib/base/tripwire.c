/* See tripwire.h. The kernel stores and compares the word for us (futex(2)): where the file is
 * empty it returns an error, whereas our own access would raise SIGBUS. */
#include "lib/base/tripwire.h"

#include <errno.h>
#include <linux/futex.h>
#include <stddef.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#define MARK 0x5a5 /* FUTEX_OP stores 12 bits */

void tripwire_set(struct tripwire *t, int fd)
{
    void *word;

    if (t->word != NULL) {
        return;
    }
    word = mmap(NULL, sizeof *t->word, PROT_READ | PROT_WRITE, MAP_PRIVATE, fd, 0);
    if (word == MAP_FAILED) {
        return;
    }
    t->word = word;
    if (syscall(SYS_futex, word, FUTEX_WAKE_OP_PRIVATE, 0, NULL, word,
                FUTEX_OP(FUTEX_OP_SET, MARK, FUTEX_OP_CMP_EQ, 0)) < 0) {
        tripwire_close(t);
    }
}

bool tripwire_is_cut(const struct tripwire *t)
{
    return t->word != NULL &&
           syscall(SYS_futex, t->word, FUTEX_CMP_REQUEUE_PRIVATE, 0, NULL, t->word, MARK) < 0 &&
           (errno == EAGAIN || errno == EFAULT);
}

void tripwire_close(struct tripwire *t)
{
    if (t->word != NULL) {
        munmap(t->word, sizeof *t->word);
    }
    t->word = NULL;
}
