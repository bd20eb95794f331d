/* The mark on a replica's database file (lib/replica/replica_xattr.h): what else has it, and what has
 * not. Mounts are made in a namespace of their own, which takes root. */
#include <fcntl.h>
#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <sys/xattr.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/replica/replica_xattr.h"

/* ---------------------------- fixture ---------------------------- */

/* Below the working directory, as /tmp may be without extended attributes. */
struct fixture
{
    char dir[64], replica[80], other[80];
};

static void make(const char *path)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);

    assert_true(fd >= 0);
    close(fd);
}

static int set_up(void **state)
{
    struct fixture *f = calloc(1, sizeof *f);

    snprintf(f->dir, sizeof f->dir, "test_mark.XXXXXX");
    assert_non_null(mkdtemp(f->dir));
    snprintf(f->replica, sizeof f->replica, "%s/app.db", f->dir);
    snprintf(f->other, sizeof f->other, "%s/other.db", f->dir);
    make(f->replica);
    *state = f;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *f = *state;

    unlink(f->replica);
    unlink(f->other);
    rmdir(f->dir);
    free(f);
    return 0;
}

/* ---------------------------- helpers ---------------------------- */

static void mark(const struct fixture *f)
{
    if (!replica_xattr_set(f->replica)) {
        skip(); /* no extended attributes here */
    }
}

/* As cp -a does, and mv to another file system. */
static void copy_attributes(const char *from, const char *to)
{
    char value[100];
    ssize_t n = getxattr(from, "user.flotilla", value, sizeof value);

    assert_true(n > 0);
    assert_int_equal(setxattr(to, "user.flotilla", value, (size_t)n, 0), 0);
}

/* In a child: 1 if the file that is mounted over `on` has strayed, 0 if not, 2 if
 * mounting is not allowed here. */
static int astray_when_mounted(const char *file, const char *on)
{
    if (unshare(CLONE_NEWNS) != 0 ||
        mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) != 0 ||
        mount(file, on, NULL, MS_BIND, NULL) != 0) {
        return 2;
    }
    return replica_xattr_astray(on);
}

static int in_child(int (*run)(const char *, const char *), const char *a,
                    const char *b)
{
    int status = 0;
    pid_t pid = fork();

    if (pid == 0) {
        _exit(run(a, b));
    }
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_true(WIFEXITED(status));
    return WEXITSTATUS(status);
}

/* ----------------------------- tests ----------------------------- */

static void a_marked_file_is_known_in_its_place(void **state)
{
    const struct fixture *f = *state;

    assert_false(replica_xattr_has(f->replica));
    mark(f);
    assert_true(replica_xattr_has(f->replica));
    assert_false(replica_xattr_astray(f->replica));
    assert_false(replica_xattr_has(f->other));
}

/* A backup is a database like any other, whatever was copied with it. */
static void a_copy_is_not_marked(void **state)
{
    const struct fixture *f = *state;

    mark(f);
    make(f->other);
    copy_attributes(f->replica, f->other);
    assert_false(replica_xattr_has(f->other));
    assert_false(replica_xattr_astray(f->other));
}

static void a_file_that_was_moved_has_not_strayed(void **state)
{
    const struct fixture *f = *state;

    mark(f);
    assert_int_equal(rename(f->replica, f->other), 0);
    assert_false(replica_xattr_astray(f->other));
}

static void a_hard_link_has_strayed(void **state)
{
    const struct fixture *f = *state;

    mark(f);
    assert_int_equal(link(f->replica, f->other), 0);
    assert_true(replica_xattr_astray(f->other));
}

static void a_file_that_is_mounted_alone_has_strayed(void **state)
{
    const struct fixture *f = *state;
    int astray;

    mark(f);
    make(f->other);
    astray = in_child(astray_when_mounted, f->replica, f->other);
    if (astray == 2) {
        skip();
    }
    assert_int_equal(astray, 1);
}

/* A database that never was a replica may be mounted as anybody likes. */
static void an_unmarked_file_may_be_mounted_alone(void **state)
{
    const struct fixture *f = *state;

    make(f->other);
    assert_int_not_equal(in_child(astray_when_mounted, f->replica, f->other), 1);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_marked_file_is_known_in_its_place),
        TEST(a_copy_is_not_marked),
        TEST(a_file_that_was_moved_has_not_strayed),
        TEST(a_hard_link_has_strayed),
        TEST(a_file_that_is_mounted_alone_has_strayed),
        TEST(an_unmarked_file_may_be_mounted_alone),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
