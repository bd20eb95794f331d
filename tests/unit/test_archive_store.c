/* The archive's stores (lib/archive/store.h): a directory, what S3's answers mean, and which keys and
 * endpoint are chosen. ../cluster/test_s3.py has the requests.
 *
 * The linker sends some calls here (--wrap), to stand in for poorer file systems, for systemd's
 * RestrictSUIDSGID and for /etc/fstab. */
#include <errno.h>
#include <ftw.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/archive/line.h"
#include "lib/archive/s3_verdict.h"
#include "lib/base/error.h"
#include "lib/history/io.h"

#define ERROR(code) "<Error><Code>" code "</Code></Error>"
#define KEYS(id) "aws_access_key_id = " id "\naws_secret_access_key = s\n"

/* ---- Fixture ------------------------------------------------------------------------------- */

static const struct store_key file = {.line = "line", .level = LEVEL_NONE, .name = "file"};
static const struct store_key folder = {.line = "line", .level = LEVEL_NONE};
static char dir[64];
static struct store store;
static struct faults
{
    bool lacks_noreplace, lacks_links, loses_part;
} faults;

int __real_renameat2(int from_dir, const char *from, int to_dir, const char *to, unsigned flags);
int __wrap_renameat2(int from_dir, const char *from, int to_dir, const char *to, unsigned flags);
int __real_link(const char *from, const char *to);
int __wrap_link(const char *from, const char *to);
int __real_fchmod(int fd, mode_t mode);
int __wrap_fchmod(int fd, mode_t mode);
FILE *__real_setmntent(const char *path, const char *mode);
FILE *__wrap_setmntent(const char *path, const char *mode);

static int refuse(int error)
{
    errno = error;
    return -1;
}

int __wrap_renameat2(int from_dir, const char *from, int to_dir, const char *to, unsigned flags)
{
    if (faults.loses_part) {
        faults.loses_part = false;
        assert_int_equal(unlink(from), 0);
    }
    return faults.lacks_noreplace ? refuse(EINVAL)
                                  : __real_renameat2(from_dir, from, to_dir, to, flags);
}

int __wrap_link(const char *from, const char *to)
{
    return faults.lacks_links ? refuse(EPERM) : __real_link(from, to);
}

int __wrap_fchmod(int fd, mode_t mode)
{
    return (mode & S_ISGID) != 0 ? refuse(EPERM) : __real_fchmod(fd, mode);
}

FILE *__wrap_setmntent(const char *path, const char *mode)
{
    (void)path;
    return __real_setmntent("fstab", mode);
}

static int set_up(void **state)
{
    static const struct archive_keys keys = {.id = "ID", .secret = "SECRET"};
    struct archive_url url = {0};

    (void)state;
    snprintf(dir, sizeof dir, "/tmp/flo-archive-XXXXXX");
    assert_non_null(mkdtemp(dir));
    snprintf(url.path, sizeof url.path, "%s/archive", dir);
    store_init(&store, &url, &keys, dir);
    store.is_writer = true;
    faults = (struct faults){0};
    umask(077);
    clearenv();
    return chdir(dir);
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *walk)
{
    (void)st;
    (void)type;
    (void)walk;
    return remove(path);
}

static int tear_down(void **state)
{
    (void)state;
    return nftw(dir, remove_entry, 8, FTW_DEPTH | FTW_PHYS);
}

/* ---- Helpers ------------------------------------------------------------------------------- */

static int create(char content)
{
    int fd = open_temporary(dir), rc;

    assert_int_equal(write_at(fd, &content, 1, 0), FLO_OK);
    rc = store.methods->create(&store, &file, fd, SECOND_US);
    close(fd);
    return rc;
}

static int peek(char *content)
{
    return store.methods->peek(&store, &file, content, &(size_t){1});
}

static int count(void *data, const char *name, uint64_t bytes)
{
    (void)name;
    (void)bytes;
    ++*(int *)data;
    return FLO_OK;
}

/* The number of files, or minus the error. */
static int list(void)
{
    int n = 0, rc = store.methods->list(&store, &folder, count, &n);

    return rc == FLO_OK ? n : -rc;
}

static void assert_access(const char *path, mode_t mode, gid_t group)
{
    struct stat st;

    assert_int_equal(stat(path, &st), 0);
    assert_int_equal(st.st_mode & ACCESSPERMS, mode);
    assert_true((mode & S_IRWXG) == 0 || st.st_gid == group);
}

/* ---- Tests --------------------------------------------------------------------------------- */

static void a_missing_folder_is_not_an_empty_archive(void **state)
{
    char content;

    (void)state;
    assert_int_equal(store.methods->prepare(&store, false), FLO_IO);
    assert_int_equal(list(), -FLO_IO);
    assert_int_equal(create('a'), FLO_IO);
    assert_int_equal(peek(&content), FLO_IO);
    assert_int_equal(store.methods->remove(&store, &file), FLO_IO);
    assert_non_null(strstr(store.why, "mounted"));

    assert_int_equal(store.methods->prepare(&store, true), FLO_OK);
    assert_int_equal(store.methods->prepare(&store, false), FLO_OK);
    assert_int_equal(list(), 0);
    assert_int_equal(peek(&content), FLO_NOTFOUND);
    assert_int_equal(store.methods->remove(&store, &file), FLO_OK);
}

static void no_archive_is_made_on_a_bare_mount_point(void **state)
{
    const char *const endings[] = {"/ nfs defaults", " none bind", "-other nfs defaults"};

    (void)state;
    for (unsigned i = 0; i < 3; i++) {
        FILE *f = fopen("fstab", "w");

        assert_non_null(f);
        fprintf(f, "/dev/a / ext4 defaults\n/dev/b %s%s\n", dir, endings[i]);
        assert_int_equal(fclose(f), 0);
        assert_int_equal(store.methods->prepare(&store, true), i < 2 ? FLO_IO : FLO_OK);
    }
}

static void create_replaces_nothing_on_any_file_system(void **state)
{
    (void)state;
    assert_int_equal(store.methods->prepare(&store, true), FLO_OK);
    for (unsigned i = 0; i < 3; i++) {
        char content;

        faults = (struct faults){.lacks_noreplace = i > 0, .lacks_links = i > 1};
        assert_int_equal(create('a'), FLO_OK);
        assert_int_equal(create('b'), FLO_EXISTS);
        assert_int_equal(peek(&content), FLO_OK);
        assert_int_equal(content, 'a');
        assert_int_equal(store.methods->remove(&store, &file), FLO_OK);
        assert_int_equal(access("archive/line", F_OK), -1); /* no part was left in it */
    }
}

static void a_writer_whose_part_is_removed_starts_again(void **state)
{
    (void)state;
    assert_int_equal(store.methods->prepare(&store, true), FLO_OK);
    faults.loses_part = true;
    assert_int_equal(create('a'), FLO_OK);
    assert_false(faults.loses_part);
    assert_int_equal(list(), 1);
}

static void a_name_that_cannot_be_examined_fails_the_listing(void **state)
{
    (void)state;
    assert_int_equal(store.methods->prepare(&store, true), FLO_OK);
    assert_int_equal(create('a'), FLO_OK);
    assert_int_equal(symlink("nothing", "archive/line/gone"), 0);
    assert_int_equal(list(), 1);
    assert_int_equal(symlink("loop", "archive/line/loop"), 0);
    assert_int_equal(list(), -FLO_IO);
}

static void files_follow_the_group_of_the_archive(void **state)
{
    static const struct
    {
        mode_t parent, archive /* 0: prepare makes it */, expected;
    } cases[] = {{0700, 02770, 0770}, {0700, 0775, 0770},  {0700, 0750, 0750},
                 {0700, 0755, 0700},  {02770, 0700, 0700}, {02775, 0, 0770},
                 {02750, 0, 0700},    {0770, 0, 0700},     {01777, 0, 0700}};
    gid_t group = geteuid() == 0 ? 61000 : getegid();

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        assert_true(chown(dir, (uid_t)-1, group) == 0 && chmod(dir, cases[i].parent) == 0);
        if (cases[i].archive != 0) {
            assert_true(mkdir("archive", 0700) == 0 && chown("archive", (uid_t)-1, group) == 0);
            assert_int_equal(chmod("archive", cases[i].archive), 0);
        }
        assert_int_equal(store.methods->prepare(&store, true), FLO_OK);
        assert_int_equal(create('a'), FLO_OK);
        assert_access("archive/line", cases[i].expected, group);
        assert_access("archive/line/file", cases[i].expected & DEFFILEMODE, group);
        assert_int_equal(store.methods->remove(&store, &file), FLO_OK);
        assert_int_equal(rmdir("archive"), 0);
    }
}

static void answers_of_s3_mean_what_its_providers_document(void **state)
{
    static const struct
    {
        const char *method;
        enum s3_expected expects;
        int status;
        const char *body;
        int rc;
    } cases[] = {
        {"GET", S3_FILE, 401, "", FLO_IDENTITY},
        {"GET", S3_FILE, 400, ERROR("ExpiredToken"), FLO_IDENTITY},
        {"GET", S3_FILE, 403, ERROR("AccessDenied"), FLO_IDENTITY},
        {"GET", S3_FILE, 403, ERROR("InvalidObjectState"), FLO_CORRUPT},
        {"GET", S3_FILE, 403, ERROR("RequestTimeTooSkewed"), FLO_IO},
        {"GET", S3_FILE, 404, ERROR("NoSuchKey"), FLO_NOTFOUND},
        {"GET", S3_FILE, 404, ERROR("NoSuchBucket"), FLO_IO},
        {"GET", S3_FILE, 204, "", FLO_IO},
        {"GET", S3_FILE, 206, "LTX1", FLO_IO},
        {"PUT", S3_NOTHING, 200, "<Error><Co", FLO_IO},
        {"PUT", S3_NOTHING, 403, ERROR("QuotaExceeded"), FLO_IO},
        {"PUT", S3_NOTHING, 404, "", FLO_IO},
        {"PUT", S3_PART_STORED, 200, "", FLO_IO},
        {"DELETE", S3_NOTHING, 403, ERROR("AccessDenied"), FLO_IO},
        {"POST", S3_UPLOAD_COMPLETED, 200, "", FLO_IO},
        {"POST", S3_UPLOAD_COMPLETED, 200, "<CompleteMultipartUploadResult>", FLO_IO},
        {"POST", S3_UPLOAD_COMPLETED, 200,
         " \n<?xml version='1.0'?> <CompleteMultipartUploadResult/>", FLO_OK},
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct s3_request r = {
            .method = cases[i].method, .expects = cases[i].expects, .status = cases[i].status};
        enum s3_failure failure;

        buf_init(&r.body, SIZE_MAX);
        assert_int_equal(buf_append(&r.body, cases[i].body, strlen(cases[i].body)), FLO_OK);
        if (s3_verdict(&store, &r, "there", &failure) != cases[i].rc) {
            fail_msg("%s, answered with %ld %s", r.method, r.status, cases[i].body);
        }
        buf_close(&r.body);
    }
}

static void a_file_of_keys_gives_the_right_profile(void **state)
{
    static const char *const cases[][2] = {
        {"", "[default2]\n" KEYS("no") "aws_session_token=no\n[default]\n" KEYS("yes")},
        {"", "[a]\n" KEYS("yes") "[b]\n" KEYS("no")},
        {"", KEYS("yes") "[default]\n" KEYS("no")},
        {"b", "[default]\n" KEYS("no") "[profile b]\n" KEYS("yes")},
        {"b", "[only]\n" KEYS("yes")},
        {"b", KEYS("yes")},
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct archive_keys keys;

        setenv("AWS_PROFILE", cases[i][0], 1);
        assert_int_equal(archive_keys_parse(&keys, cases[i][1]), FLO_OK);
        assert_string_equal(keys.id, "yes");
        assert_string_equal(keys.token, "");
    }
}

static void the_environment_supplies_only_what_the_url_lacks(void **state)
{
    static const struct
    {
        const char *variable, *value, *url, *endpoint, *region;
    } steps[] = {
        {"AWS_REGION", "", "s3://b", "", "us-east-1"},
        {"AWS_DEFAULT_REGION", "one", "s3://b", "", "one"},
        {"AWS_REGION", "two", "s3://b", "", "two"},
        {"AWS_REGION", "two\r\n", "s3://b", "", "two"},
        {"AWS_ENDPOINT_URL", "http://all:1/", "s3://b", "http://all:1", "two"},
        {"AWS_ENDPOINT_URL", "host/v1/s3/", "s3://b", "https://host/v1/s3", "two"},
        {"AWS_ENDPOINT_URL_S3", "http://s3", "s3://b", "http://s3", "two"},
        {"AWS_ENDPOINT_URL_S3", "?", "s3://b?endpoint=own&region=own", "https://own", "own"},
        {"AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true", "s3://b", "", "two"},
    };
    struct archive_url u;

    (void)state;
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        setenv(steps[i].variable, steps[i].value, 1);
        assert_null(archive_url_parse(steps[i].url, &u));
        assert_null(archive_url_complete(&u));
        assert_string_equal(u.endpoint, steps[i].endpoint);
        assert_string_equal(u.region, steps[i].region);
        assert_int_equal(u.is_path_style, u.endpoint[0] != '\0');
    }
    unsetenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS");
    assert_string_equal(archive_url_complete(&u), "AWS_ENDPOINT_URL_S3");
}

static void an_endpoint_is_a_host_and_a_plain_path(void **state)
{
    static const char *const wrong[] = {"ftp://host", "http:///path", "http://", "/", "host/a%20b",
                                        "host/a%3Fb", "host/id@a",    "ho st/a"};
    struct archive_url u;
    char text[64];

    (void)state;
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        snprintf(text, sizeof text, "s3://b?endpoint=%s", wrong[i]);
        assert_non_null(archive_url_parse(text, &u));
    }
}

static void while_the_last_release_may_lead_lines_are_named_as_it_would(void **state)
{
    (void)state;
    assert_int_equal(line_spelling(&store, "aux", true, true), SPELLING_PLAIN);
    assert_int_equal(line_spelling(&store, "./a:b", false, true), SPELLING_PLAIN);
    store.url.is_s3 = true;
    assert_int_equal(line_spelling(&store, "./aux.a:b", true, true), SPELLING_ESCAPED);
}

static void test_keys_may_end_in_white_space(void **state)
{
    struct archive_keys k;
    char why[1024];

    (void)state;
    setenv("AWS_ACCESS_KEY_ID", "id\n", 1);
    setenv("AWS_SECRET_ACCESS_KEY", " secret \r\n", 1);
    setenv("AWS_SESSION_TOKEN", "\n", 1);
    assert_int_equal(archive_keys_read(&k, "", why), FLO_OK);
    assert_string_equal(k.id, "id");
    assert_string_equal(k.secret, "secret");
    assert_string_equal(k.token, "");
    setenv("AWS_SESSION_TOKEN", "two\nlines", 1);
    assert_int_equal(archive_keys_read(&k, "", why), FLO_INVALID);
    unsetenv("AWS_ACCESS_KEY_ID");
    unsetenv("AWS_SECRET_ACCESS_KEY");
    unsetenv("AWS_SESSION_TOKEN");
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_keys_may_end_in_white_space),
        TEST(a_missing_folder_is_not_an_empty_archive),
        TEST(no_archive_is_made_on_a_bare_mount_point),
        TEST(create_replaces_nothing_on_any_file_system),
        TEST(a_writer_whose_part_is_removed_starts_again),
        TEST(a_name_that_cannot_be_examined_fails_the_listing),
        TEST(files_follow_the_group_of_the_archive),
        TEST(answers_of_s3_mean_what_its_providers_document),
        TEST(a_file_of_keys_gives_the_right_profile),
        TEST(the_environment_supplies_only_what_the_url_lacks),
        TEST(an_endpoint_is_a_host_and_a_plain_path),
        TEST(while_the_last_release_may_lead_lines_are_named_as_it_would),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
