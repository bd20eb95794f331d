#include "cli/run/supervisor/request.h"

#include <assert.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/uio.h>

#define WRITE_BYTES_MAX ((size_t)64 << 20)
#define NO_APPEND 0x20 /* RWF_NOAPPEND of Linux 6.9, which musl's pwrite() passes */
#define HARMLESS_FLAGS (RWF_HIPRI | RWF_DSYNC | RWF_SYNC | NO_APPEND)

int request_init(struct request *q, const struct call *c)
{
    const __u64 *args = c->n.data.args;

    *q = (struct request){.fd = (int)args[0]};
    switch (c->n.data.nr) {
    case SYS_fcntl:
        q->op = OP_LOCK;
        q->is_ofd = (int)args[1] == F_OFD_SETLK || (int)args[1] == F_OFD_SETLKW;
        return call_read(c, args[2], &q->lock, sizeof q->lock) ? 0 : -EFAULT;
    case SYS_write:
    case SYS_pwrite64:
    case SYS_writev:
    case SYS_pwritev:
    case SYS_pwritev2:
        q->op = OP_WRITE;
        return 0;
    case SYS_fsync:
    case SYS_fdatasync:
        q->op = OP_SYNC;
        return 0;
    case SYS_ftruncate:
        q->op = OP_TRUNCATE;
        return 0;
    case SYS_fallocate:
        q->op = OP_ALLOCATE;
        return 0;
    case SYS_pread64:
        q->op = OP_READ_HEADER;
        return 0;
    default:
        return -ENOSYS;
    }
}

bool request_unlocks(const struct request *q)
{
    return q->op == OP_LOCK && q->lock.l_type == F_UNLCK;
}

bool request_unlocks_all(const struct request *q)
{
    return request_unlocks(q) && q->lock.l_start == 0 && q->lock.l_len == 0;
}

/* A SQLite without pwrite() seeks before each write. The position is not advanced, so a call that
 * the kernel repeats writes to the same place. */
static int64_t offset_of(const struct call *c)
{
    int64_t at = (int64_t)c->n.data.args[3];
    int nr = c->n.data.nr;
    char file[32];

    if (nr == SYS_write || nr == SYS_writev || (nr == SYS_pwritev2 && at == -1)) {
        snprintf(file, sizeof file, "fdinfo/%d", (int)c->n.data.args[0]);
        return call_number(c, file, "pos:");
    }
    return at;
}

static int gather(struct request *q, const struct call *c, const struct iovec *parts, size_t count)
{
    size_t total = 0;

    for (size_t i = 0; i < count; i++) {
        if (parts[i].iov_len > WRITE_BYTES_MAX - total) {
            return -EINVAL;
        }
        total += parts[i].iov_len;
    }
    q->data = malloc(total + 1);
    if (q->data == NULL) {
        return -ENOMEM;
    }
    for (size_t i = 0; i < count; i++) {
        if (!call_read(c, (uintptr_t)parts[i].iov_base, q->data + q->n, parts[i].iov_len)) {
            return -EFAULT;
        }
        q->n += parts[i].iov_len;
    }
    return 0;
}

int request_fetch(struct request *q, const struct call *c)
{
    const __u64 *args = c->n.data.args;
    struct iovec parts[IOV_MAX];
    int nr = c->n.data.nr;

    assert(q->op == OP_WRITE && q->data == NULL);
    q->at = offset_of(c);
    if (q->at < 0 || q->at > INT64_MAX - (int64_t)WRITE_BYTES_MAX) {
        return -EINVAL;
    }
    if (nr == SYS_write || nr == SYS_pwrite64) {
        return gather(q, c, &(struct iovec){(void *)(uintptr_t)args[1], args[2]}, 1);
    }
    if (nr == SYS_pwritev2 && ((int)args[5] & ~HARMLESS_FLAGS) != 0) {
        return -EOPNOTSUPP;
    }
    if (args[2] > IOV_MAX) {
        return -EINVAL;
    }
    if (!call_read(c, args[1], parts, args[2] * sizeof *parts)) {
        return -EFAULT;
    }
    return gather(q, c, parts, args[2]);
}
