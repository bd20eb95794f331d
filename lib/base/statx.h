/* statx(), also where the C library lacks it (musl before 1.2.5) or has older constants. */
#ifndef FLOTILLA_CORE_STATX_H
#define FLOTILLA_CORE_STATX_H

#include <sys/stat.h>

#ifndef STATX_BTIME
#include <linux/stat.h>
#include <sys/syscall.h>
#include <unistd.h>
#define statx(dir, path, flags, mask, out) ((int)syscall(SYS_statx, dir, path, flags, mask, out))
#endif

#ifndef STATX_ATTR_MOUNT_ROOT
#define STATX_ATTR_MOUNT_ROOT 0x2000
#endif

#endif
