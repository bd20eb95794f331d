/* The program makes a system call that names a file. It is either an operation on a database's file
 * (file_op.h), or its SQLite's own business (names.c), or neither. */
#include <errno.h>
#include <linux/openat2.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "lib/base/db_name.h"
#include "lib/directory/db_place.h"
#include "lib/directory/required.h"
#include "cli/run/file_op.h"
#include "cli/run/supervisor/session.h"
#include "cli/run/supervisor/tether.h"
#include "cli/run/written.h"

#define DEV_NULL makedev(1, 3)
#define SOURCES_MAX 128 /* descriptors that are looked at when a file is made */

/* Which argument is what, counted from 1; 0: the call has none. */
static const struct signature
{
    int nr;
    enum file_verb verb;
    int dir, name, to_dir, to_name, flags, length;
} signatures[] = {
    {SYS_openat, FILE_OPEN, .dir = 1, .name = 2, .flags = 3},
    {SYS_openat2, FILE_OPEN, .dir = 1, .name = 2},
    {SYS_unlinkat, FILE_UNLINK, .dir = 1, .name = 2, .flags = 3},
    {SYS_renameat2, FILE_RENAME, .dir = 1, .name = 2, .to_dir = 3, .to_name = 4, .flags = 5},
    {SYS_linkat, FILE_LINK, .dir = 1, .name = 2, .to_dir = 3, .to_name = 4, .flags = 5},
    {SYS_truncate, FILE_TRUNCATE, .name = 1, .length = 2},
    {SYS_ftruncate, FILE_TRUNCATE, .dir = 1, .length = 2},
#ifdef SYS_renameat
    {SYS_renameat, FILE_RENAME, .dir = 1, .name = 2, .to_dir = 3, .to_name = 4},
#endif
#ifdef SYS_open
    {SYS_open, FILE_OPEN, .name = 1, .flags = 2},
    {SYS_creat, FILE_OPEN, .name = 1},
    {SYS_unlink, FILE_UNLINK, .name = 1},
    {SYS_rmdir, FILE_RMDIR, .name = 1},
    {SYS_rename, FILE_RENAME, .name = 1, .to_name = 2},
    {SYS_link, FILE_LINK, .name = 1, .to_name = 2},
#endif
};

/* A path of the caller's, and the link in /proc at which it starts. */
struct their_path
{
    char start[64], name[PATH_MAX];
};

struct decoded
{
    struct file_op op;
    struct their_path from, to;
    struct open_how how;
};

static uint64_t argument(const struct call *c, int n)
{
    return n > 0 ? c->n.data.args[n - 1] : 0;
}

/* "/proc/self/fd/3/name" is "name" from descriptor 3. */
static void take_descriptor(char *name, const char *prefix, int *fd)
{
    char *rest;

    if (strncmp(name, prefix, strlen(prefix)) == 0) {
        *fd = (int)strtol(name + strlen(prefix), &rest, 10);
        rest += strspn(rest, "/");
        memmove(name, rest, strlen(rest) + 1);
    }
}

static bool join(const struct their_path *p, char out[PATH_MAX])
{
    const char *slash = p->name[0] != '\0' ? "/" : "";

    return snprintf(out, PATH_MAX, "%s%s%s", p->start, slash, p->name) < PATH_MAX;
}

static bool read_path(const struct call *c, int dir, int name, struct their_path *p, char *out)
{
    int fd = dir > 0 ? (int)argument(c, dir) : AT_FDCWD;

    if (name > 0 && (!call_read_name(c, argument(c, name), p->name) || p->name[0] == '\0')) {
        return false;
    }
    take_descriptor(p->name, "/proc/self/fd/", &fd);
    take_descriptor(p->name, "/dev/fd/", &fd);
    if (p->name[0] == '/' || fd == AT_FDCWD) {
        snprintf(p->start, sizeof p->start, "/proc/%u/%s", c->n.pid, p->name[0] == '/' ? "root" : "cwd");
    } else {
        snprintf(p->start, sizeof p->start, "/proc/%u/fd/%d", c->n.pid, fd);
    }
    return join(p, out);
}

/* Does the kernel refuse the path, for its resolve flags? Or does it lead through /proc/self after
 * all, and so to one of the supervisor's own files? O_PATH leaves the locks alone. */
static bool is_misleading(const struct their_path *p, uint64_t resolve)
{
    struct open_how how = {.flags = O_PATH | O_CLOEXEC, .resolve = resolve | RESOLVE_NO_MAGICLINKS};
    int start = open(p->start, O_PATH | O_CLOEXEC);
    int fd = (int)syscall(SYS_openat2, start, p->name, &how, sizeof how);
    bool is_refused = fd < 0 && (errno == ELOOP || errno == EXDEV);

    close(fd);
    close(start);
    return is_refused || ((resolve & RESOLVE_IN_ROOT) != 0 && p->name[0] == '/');
}

/* False: its arguments cannot be read. */
static bool decode(const struct call *c, const struct signature *s, struct decoded *d)
{
    struct file_op *op = &d->op;

    *d = (struct decoded){.op = {.verb = s->verb,
                                 .pid = (pid_t)c->n.pid,
                                 .flags = (int)argument(c, s->flags),
                                 .length = (off_t)argument(c, s->length)}};
    if (s->nr == SYS_openat2) {
        if (!call_read(c, c->n.data.args[2], &d->how, sizeof d->how)) {
            return false;
        }
        op->flags = (int)d->how.flags;
    } else if (s->verb == FILE_OPEN && s->flags == 0) { /* creat() */
        op->flags = O_WRONLY | O_CREAT | O_TRUNC;
    } else if (s->verb == FILE_OPEN) {
        d->how = (struct open_how){(unsigned)op->flags, (mode_t)argument(c, s->flags + 1), 0};
    } else if (s->verb == FILE_UNLINK && (op->flags & AT_REMOVEDIR) != 0) {
        op->verb = FILE_RMDIR;
    }
    return read_path(c, s->dir, s->name, &d->from, op->from) &&
           (s->to_name == 0 || read_path(c, s->to_dir, s->to_name, &d->to, op->to));
}

/* SQLite follows links itself, but other code would get a writable descriptor through one. */
static int64_t serve_sqlite(struct call *c, const struct decoded *d)
{
    bool reads_side_file = (d->how.flags & (O_ACCMODE | O_NOFOLLOW)) == O_NOFOLLOW && db_side_file(d->from.name) > 0;
    bool opens = ((d->how.flags & O_ACCMODE) == O_RDWR || reads_side_file) && d->how.resolve == 0;
    bool follows = opens && (d->how.flags & O_NOFOLLOW) == 0;
    char file[PATH_MAX];

    if (d->op.verb == FILE_OPEN && replication_is_required() && join(&d->from, file) && names_refuses(file, &d->how)) {
        return -EPERM;
    }
    if (!opens && (d->op.verb != FILE_UNLINK || db_side_file(d->from.name) == 0)) {
        return GO_ON;
    }
    if (!join(&d->from, file) || !((follows && file_resolve(file, true)) || file_resolve(file, false)) ||
        (follows && (db_below_node(file) == NULL || is_misleading(&d->from, 0)))) {
        return GO_ON;
    }
    return opens ? names_open(c, file, &d->how) : names_delete(c, file);
}

/* Returns as file_op_run() does. */
static int apply(struct call *c, const struct file_op *op, const char *command)
{
    int rc;

    call_may_wait(c);
    call_forbid_repeat(c);
    rc = tether_caller(c);
    if (rc != 0) {
        return -rc;
    }
    rc = file_op_run(op, command);
    if (rc == FILE_OP_IN_DOUBT && call_is_waiting(c)) {
        file_op_kill_caller(op);
    }
    return rc;
}

/* The descriptor becomes one of the new file. Those in the filter's range were opened to write. Nothing
 * is opened for a process with other rights than the supervisor's, here or below. */
static int64_t truncate_descriptor(struct call *c, const struct file_op *op, const char *command)
{
    int fd = (int)c->n.data.args[0], flags, rc;
    char info[32];

    snprintf(info, sizeof info, "fdinfo/%d", fd);
    flags = (int)call_number(c, info, "flags:") | (filter_has(fd) ? O_DSYNC : 0);
    if (!file_op_empties(op, flags)) {
        return GO_ON;
    }
    if (call_umask_if_like_us(c) < 0) {
        if (op->from_is != IS_REPLICA) {
            return GO_ON;
        }
        complain("cannot truncate %s: the process has changed its user: start 'flotilla run' as "
                 "that user", op->from);
        return -EPERM;
    }
    rc = apply(c, op, command);
    if (rc != 0) {
        return rc == FILE_OP_GO_ON ? GO_ON : -rc;
    }
    rc = call_give_file(c, op->from, O_RDWR | (flags & O_APPEND), call_number(c, info, "pos:"), fd);
    return rc < 0 ? rc : 0;
}

/* The caller may be a SQLite that opens its files in another way. */
static int64_t open_read_only(struct call *c, const struct decoded *d)
{
    int64_t answer = serve_sqlite(c, d);

    if (answer != GO_ON || call_umask_if_like_us(c) < 0) {
        return answer;
    }
    return call_give_file(c, d->op.from, file_op_read_only(d->op.flags), 0, AT_LOWEST);
}

/* The filter stops few opens for reading, and a static program has no preload_files.c. But a copier opens its
 * source, which takes the lowest free descriptor, and then makes its target. SQLite's opens have O_NOFOLLOW.
 * False: it has opened a replica that must not be read. */
static bool serve_sources(struct call *c, const char *command)
{
    struct file_op op = {.verb = FILE_READ, .pid = (pid_t)c->n.pid, .flags = FILE_READ_IF_LOCKED};
    char info[32];
    struct stat st;

    for (int fd = 0; fd < SOURCES_MAX; fd++) {
        snprintf(op.from, sizeof op.from, "/proc/%u/fd/%d", c->n.pid, fd);
        snprintf(info, sizeof info, "fdinfo/%d", fd);
        if (db_stat(op.from, &st) != 0) {
            break;
        }
        if (S_ISREG(st.st_mode) && st.st_size > 0 && st.st_size % PAGE_SIZE_LEAST == 0 && file_op_matters(&op) &&
            (call_number(c, info, "flags:") & (O_NOFOLLOW | O_PATH | O_DSYNC)) == 0 &&
            call_number(c, info, "pos:") == 0 && apply(c, &op, command) == EBUSY) {
            return false;
        }
    }
    return true;
}

static bool is_file_op(struct decoded *d)
{
    return (d->op.verb != FILE_OPEN || file_op_may_overwrite(d->op.flags)) && file_op_matters(&d->op) &&
           !is_misleading(&d->from, d->how.resolve) && !is_misleading(&d->to, 0);
}

static const struct signature *signature_of(const struct call *c)
{
    const struct signature *s = signatures, *end = s + sizeof signatures / sizeof *s;

    while (s < end && s->nr != c->n.data.nr) {
        s++;
    }
    return s < end ? s : NULL;
}

bool paths_is_uninterruptible(const struct call *c)
{
    const struct signature *s = signature_of(c);
    int nr = c->n.data.nr, fd = (int)c->n.data.args[0], command = (int)c->n.data.args[1];
    struct decoded d;
    struct stat st;

    if (s != NULL) {
        return s->verb != FILE_OPEN || (decode(c, s, &d) && (stat(d.op.from, &st) != 0 || S_ISREG(st.st_mode) ||
                                                             S_ISDIR(st.st_mode) || st.st_rdev == DEV_NULL));
    }
    snprintf(d.op.from, sizeof d.op.from, "/proc/%u/fd/%d", c->n.pid, fd);
    return !filter_is_about_name(nr) && filter_has(fd) && stat(d.op.from, &st) == 0 && S_ISREG(st.st_mode) &&
           (nr != SYS_fcntl || command == F_SETLK || command == F_OFD_SETLK);
}

int64_t paths_serve(struct call *c, const char *command)
{
    const struct signature *s = signature_of(c);
    struct decoded d;
    int rc;

    if (s == NULL || !decode(c, s, &d)) {
        return GO_ON;
    }
    if (d.op.verb == FILE_OPEN && (d.op.flags & (O_TRUNC | O_EXCL)) != 0 && file_op_may_overwrite(d.op.flags) &&
        !serve_sources(c, command)) {
        return -EBUSY;
    }
    written_note(&d.op);
    if (!is_file_op(&d)) {
        return serve_sqlite(c, &d);
    }
    if (s->nr == SYS_ftruncate) {
        return truncate_descriptor(c, &d.op, command);
    }
    rc = apply(c, &d.op, command);
    if (rc == FILE_OP_READ_ONLY) {
        return open_read_only(c, &d);
    }
    return rc == FILE_OP_GO_ON ? GO_ON : -rc;
}
