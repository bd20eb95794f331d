/* See read_pass.h. A pass lasts READ_WANT_MS at most, in which a thread's number is not given out again. */
#include "cli/run/read_pass.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/clock.h"
#include "lib/base/db_name.h"
#include "lib/directory/db_place.h"
#include "lib/directory/read_page.h"
#include "cli/run/supervisor/call.h"

#define PASSES 4093

static struct pass
{
    atomic_flag is_busy;
    uint64_t owner, slot;
    struct read_view view;
} passes[PASSES];
static _Atomic uint32_t serials[FILTER_COUNT_MAX];

void read_pass_forget(int fd)
{
    serials[fd % FILTER_COUNT_MAX]++;
}

static void renew(struct read_view *v, pid_t thread, int fd)
{
    char link[64], path[DB_PATH_BYTES] = "", name[DB_NAME_MAX + 1], *end;
    const char *file;

    (void)(thread != 0 ? snprintf(link, sizeof link, "/proc/%d/fd/%d", (int)thread, fd)
                       : snprintf(link, sizeof link, "/proc/self/fd/%d", fd));
    if (readlink(link, path, sizeof path - 1) > 0 && (end = strstr(path, "-shm" DELETED)) != NULL) {
        *end = '\0';
    }
    path[db_side_file(path) > 0 ? db_side_file(path) : sizeof path - 1] = '\0';
    if ((file = db_below_node(path)) != NULL && db_name_of_file(file, name) == NULL) {
        path[file - path - 1] = '\0';
        read_view_update(v, path, name, true);
    } else {
        read_view_close(v);
    }
}

enum read_pass read_pass_of(pid_t thread, int fd)
{
    struct pass *p = &passes[((unsigned)thread * 61 + (unsigned)fd) % PASSES];
    uint64_t owner = (uint64_t)serials[fd % FILTER_COUNT_MAX] << 38 | (uint64_t)thread << 16 | (unsigned)fd, checked;
    int64_t now = boot_ms();
    enum read_pass pass;

    while (atomic_flag_test_and_set(&p->is_busy)) {
        if (thread == 0) { /* fork() may have left it set */
            return READ_NEEDS_ROUND_TRIP;
        }
    }
    if (p->owner != owner || now >= p->view.due) {
        renew(&p->view, thread, fd);
        p->owner = owner;
        p->slot = 0;
    }
    checked = p->slot;
    p->slot = read_view_covers(&p->view, now);
    pass = p->view.page != NULL && p->view.is_local ? READ_PASSES
           : p->slot == 0                           ? READ_NEEDS_ROUND_TRIP
           : p->slot == checked                     ? READ_PASSES
                                                    : READ_NEEDS_CHECK;
    atomic_flag_clear(&p->is_busy);
    return pass;
}
