/* A user's role (daemon/base/user.c) is what the kernel would let that user do with the files. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <endian.h>
#include <grp.h>
#include <linux/posix_acl.h>
#include <linux/posix_acl_xattr.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "daemon/base/user.h"

#define OWNER 61001
#define MEMBER 61002
#define GROUP 61001
#define TEAM 61005

static char dir[32], file[64];
static const struct user member = {.id = MEMBER, .n_groups = 1, .groups = {GROUP}};
static const struct user of_team = {.id = MEMBER, .n_groups = 2, .groups = {GROUP, TEAM}};
static const struct user other = {.id = MEMBER, .n_groups = 1, .groups = {TEAM}};

static int set_up(void **state)
{
    (void)state;
    snprintf(dir, sizeof dir, "/tmp/flotilla-user-XXXXXX");
    if (mkdtemp(dir) == NULL) {
        return -1;
    }
    snprintf(file, sizeof file, "%s/app.db", dir);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    (void)unlink(file);
    return rmdir(dir);
}

static void give_directory_away(void)
{
    if (geteuid() != 0) {
        skip();
    }
    assert_int_equal(chown(dir, OWNER, GROUP), 0);
    assert_int_equal(chmod(dir, 0755), 0);
}

static enum role kernel_says(const struct user *u)
{
    int status;
    pid_t child = fork();

    if (child == 0) {
        if (setgroups(u->n_groups, u->groups) != 0 || setgid(GROUP) != 0 || setuid(u->id) != 0) {
            _exit(ROLE_NONE);
        }
        _exit(access(file, R_OK | W_OK) == 0 ? ROLE_WRITE
              : access(file, R_OK) == 0      ? ROLE_READ
                                             : ROLE_MONITOR);
    }
    assert_int_equal(waitpid(child, &status, 0), child);
    return (enum role)WEXITSTATUS(status);
}

static unsigned pick(unsigned n)
{
    static uint32_t seed = 1;

    seed = seed * 1664525u + 1013904223u;
    return (seed >> 16) % n;
}

/* A file system without access control lists refuses it, and then the mode alone is tested. */
static void set_random_acl(void)
{
    const uint32_t tags[6][2] = {{ACL_USER_OBJ, 0},  {ACL_USER, MEMBER + pick(2)},
                                 {ACL_GROUP_OBJ, 0}, {ACL_GROUP, TEAM},
                                 {ACL_MASK, 0},      {ACL_OTHER, 0}};
    struct
    {
        struct posix_acl_xattr_header head;
        struct posix_acl_xattr_entry entries[6];
    } acl = {.head = {htole32(POSIX_ACL_XATTR_VERSION)}};

    for (unsigned i = 0; i < 6; i++) {
        acl.entries[i] = (struct posix_acl_xattr_entry){htole16(tags[i][0]), htole16(pick(8)),
                                                        htole32(tags[i][1])};
    }
    (void)setxattr(file, "system.posix_acl_access", &acl, sizeof acl, 0);
}

static void test_the_role_for_a_database_is_what_the_kernel_allows(void **state)
{
    unsigned seen = 0;

    (void)state;
    give_directory_away();
    for (unsigned i = 0; i < 300; i++) {
        const struct user *u = pick(2) == 0 ? &member : &of_team;

        (void)unlink(file);
        assert_int_equal(mknod(file, S_IFREG, 0), 0);
        assert_int_equal(chown(file, pick(4) == 0 ? MEMBER : OWNER, pick(2) == 0 ? TEAM : GROUP), 0);
        assert_int_equal(chmod(file, pick(01000)), 0);
        if (pick(2) == 0) {
            set_random_acl();
        }
        assert_int_equal(user_role(u, dir, "app"), kernel_says(u));
        seen |= 1u << user_role(u, dir, "app");
    }
    assert_int_equal(seen, 1u << ROLE_MONITOR | 1u << ROLE_READ | 1u << ROLE_WRITE);
}

static void test_the_directory_says_who_has_a_role(void **state)
{
    (void)state;
    give_directory_away();
    assert_int_equal(user_role(&(struct user){.id = 0}, dir, ""), ROLE_ADMIN);
    assert_int_equal(user_role(&(struct user){.id = OWNER}, dir, ""), ROLE_ADMIN);
    assert_int_equal(user_role(&member, dir, ""), ROLE_MONITOR);
    assert_int_equal(user_role(&member, dir, "new"), ROLE_WRITE);
    assert_int_equal(user_role(&other, dir, "new"), ROLE_NONE);
    assert_int_equal(chmod(dir, 0700), 0);
    assert_int_equal(user_role(&member, dir, "new"), ROLE_NONE);
}

/* As when only the owner of a directory was changed, and everybody may enter it. */
static void test_the_files_may_have_another_group_than_the_directory(void **state)
{
    (void)state;
    give_directory_away();
    assert_int_equal(user_role(&(struct user){.id = MEMBER, .at_socket = true}, dir, ""),
                     ROLE_MONITOR);
    snprintf(file, sizeof file, "%s/flotilla.id", dir);
    assert_int_equal(mknod(file, S_IFREG, 0), 0);
    assert_int_equal(chmod(file, 0644), 0);
    assert_int_equal(user_role(&other, dir, ""), ROLE_NONE);
    assert_int_equal(chown(file, OWNER, TEAM), 0);
    assert_int_equal(user_role(&other, dir, ""), ROLE_MONITOR);
    assert_int_equal(chmod(dir, 0750), 0);
    assert_int_equal(user_role(&other, dir, ""), ROLE_NONE);
}

/* "games" is a user of every Debian, with a group of its own. */
static void test_groups_come_from_the_list_of_users(void **state)
{
    const struct passwd *games = getpwnam("games");
    struct user u = {.id = MEMBER};

    (void)state;
    user_find_groups(&u);
    assert_int_equal(u.n_groups, 0);
    if (games == NULL) {
        skip();
        return;
    }
    u.id = games->pw_uid;
    user_find_groups(&u);
    assert_int_not_equal(u.n_groups, 0);
    assert_int_equal(u.groups[0], games->pw_gid);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_the_role_for_a_database_is_what_the_kernel_allows,
                                        set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_the_directory_says_who_has_a_role, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_the_files_may_have_another_group_than_the_directory,
                                        set_up, tear_down),
        cmocka_unit_test(test_groups_come_from_the_list_of_users),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
