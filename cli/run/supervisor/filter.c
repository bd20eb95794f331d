#include "cli/run/supervisor/filter.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/audit.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "cli/base/cli.h"

#if defined __x86_64__
#define ARCH AUDIT_ARCH_X86_64
#elif defined __aarch64__ && !defined __AARCH64EB__
#define ARCH AUDIT_ARCH_AARCH64
#else
#define ARCH 0
#endif
#define WAIT_KILLABLE_RECV (1u << 5)  /* Linux 5.19: no handler interrupts a commit */
#define RESTART_BEFORE_RECV (1u << 6) /* Linux 7.4: nor any other call */
#define RANGE_END 65536               /* a process's table of descriptors grows with it */

#define LOW(n) offsetof(struct seccomp_data, args[n])
#define LOAD(at) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, at)
#define IF(op, k, yes, no) BPF_JUMP(BPF_JMP | BPF_##op | BPF_K, k, yes, no) /* so many are skipped */
#define ALLOW BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)
#define STOP BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF)
#define ALWAYS(nr) IF(JEQ, nr, 0, 1), STOP
#define OPENS(nr, n) /* to write, or as SQLite does to read */              \
    IF(JEQ, nr, 0, 6), LOAD(LOW(n)), IF(JSET, O_ACCMODE | O_TRUNC, 2, 0), \
        IF(JSET, O_DIRECTORY | O_PATH | O_NONBLOCK, 2, 0), IF(JSET, O_NOFOLLOW, 0, 1), STOP, ALLOW
#define IF_IN_RANGE /* 7 instructions */                                                      \
    LOAD(LOW(0) + 4), IF(JEQ, FILTER_PASS, 4, 0), LOAD(LOW(0)), IF(JGE, filter_first, 0, 2), \
        IF(JGE, filter_first + filter_count, 1, 0), STOP, ALLOW
#define ON_DESCRIPTOR(nr) IF(JEQ, nr, 0, 7), IF_IN_RANGE

int filter_first, filter_count;

bool filter_is_about_name(int nr)
{
    return nr != SYS_fcntl && nr != SYS_write && nr != SYS_pwrite64 && nr != SYS_writev &&
           nr != SYS_pwritev && nr != SYS_pwritev2 && nr != SYS_fsync && nr != SYS_fdatasync &&
           nr != SYS_ftruncate && nr != SYS_fallocate && nr != SYS_pread64;
}

static int install(unsigned flags)
{
    struct sock_filter code[] = {
        LOAD(offsetof(struct seccomp_data, arch)), IF(JEQ, ARCH, 1, 0), ALLOW,
        LOAD(offsetof(struct seccomp_data, nr)),
#ifdef SYS_open
        OPENS(SYS_open, 1), ALWAYS(SYS_creat), ALWAYS(SYS_unlink), ALWAYS(SYS_rmdir),
        ALWAYS(SYS_rename), ALWAYS(SYS_link),
#endif
#ifdef SYS_renameat
        ALWAYS(SYS_renameat),
#endif
        OPENS(SYS_openat, 2), ALWAYS(SYS_openat2), ALWAYS(SYS_unlinkat),
        ALWAYS(SYS_renameat2), ALWAYS(SYS_linkat), ALWAYS(SYS_truncate),
        IF(JEQ, SYS_ftruncate, 0, 4), LOAD(LOW(1)), IF(JEQ, 0, 0, 1), STOP, /* on any descriptor */
        LOAD(offsetof(struct seccomp_data, nr)),
        /* Of all reads, only that of a database's header. */
        IF(JEQ, SYS_pread64, 0, 12), LOAD(LOW(2)), IF(JEQ, DB_HEADER, 0, 2),
        LOAD(LOW(3)), IF(JEQ, 0, 1, 0), ALLOW, IF_IN_RANGE,
        IF(JEQ, SYS_fcntl, 0, 13), LOAD(LOW(1)), IF(JEQ, F_SETLK, 4, 0), IF(JEQ, F_SETLKW, 3, 0),
        IF(JEQ, F_OFD_SETLK, 2, 0), IF(JEQ, F_OFD_SETLKW, 1, 0), ALLOW, IF_IN_RANGE,
        ON_DESCRIPTOR(SYS_write), ON_DESCRIPTOR(SYS_pwrite64), ON_DESCRIPTOR(SYS_writev),
        ON_DESCRIPTOR(SYS_pwritev), ON_DESCRIPTOR(SYS_pwritev2), ON_DESCRIPTOR(SYS_fsync),
        ON_DESCRIPTOR(SYS_fdatasync), ON_DESCRIPTOR(SYS_ftruncate), ON_DESCRIPTOR(SYS_fallocate),
        ALLOW,
    };
    struct sock_fprog program = {sizeof code / sizeof *code, code};

    return (int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER,
                        SECCOMP_FILTER_FLAG_NEW_LISTENER | flags, &program);
}

int filter_install(bool *restarts)
{
    struct rlimit files;
    int end, fd;

    getrlimit(RLIMIT_NOFILE, &files);
    end = files.rlim_max < RANGE_END ? (int)files.rlim_max : RANGE_END;
    filter_count = end / 4 < FILTER_COUNT_MAX ? end / 4 : FILTER_COUNT_MAX;
    filter_first = end - filter_count;
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    errno = EINVAL;
    fd = ARCH != 0 ? install(WAIT_KILLABLE_RECV | RESTART_BEFORE_RECV) : -1;
    *restarts = fd >= 0;
    if (fd < 0 && ARCH != 0) {
        fd = install(WAIT_KILLABLE_RECV);
    }
    if (fd < 0) {
        complain("no seccomp filter: %s. A program with the shared libsqlite3 runs with "
                 "--how=extension",
                 errno == EINVAL  ? "that needs Linux 5.19 or later, on x86-64 or arm64"
                 : errno == EBUSY ? "this process has a supervisor already"
                                  : strerror(errno));
    }
    return fd;
}
