/* A connection's own view of the wal-index (ext/index.c), with each size of the kernel's pages. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/format/wal.h"
#include "ext/index.h"

/* ---- Fixture ------------------------------------------------------------------------------- */

#define FRAMES_MAX 4062 /* in region 0 */

static long page_bytes;
static void *shared;
static struct index a, b;

long __real_sysconf(int name);
long __wrap_sysconf(int name);
long __wrap_sysconf(int name)
{
    return name == _SC_PAGESIZE ? page_bytes : __real_sysconf(name);
}

/* As SQLite commits: frames up to this one, each with the page of its own number, then the header. */
static void write_up_to(wal_region *region, uint32_t last)
{
    struct wal_index_hdr h = {0};

    (void)wal_index_read(region, &h);
    while (h.mx_frame < last) {
        h.mx_frame++;
        wal_region_append(region, h.mx_frame, h.mx_frame);
    }
    wal_index_set_page_size(&h, 4096);
    wal_index_seal(&h);
    wal_index_store(region, 1, &h);
    wal_index_store(region, 0, &h);
}

static int set_up(void **state)
{
    index_page *for_a, *for_b;

    (void)state;
    shared = mmap(NULL, WAL_REGION_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    for_a = for_b = shared;
    write_up_to(shared, 1);
    index_open(&a, &for_a, true);
    index_open(&b, &for_b, true);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    index_close(&a);
    index_close(&b);
    return munmap(shared, WAL_REGION_BYTES);
}

/* The region is, byte for byte, what one writer alone would have made. */
static void assert_has_frames(wal_region *region, uint32_t last)
{
    uint32_t expected[WAL_REGION_BYTES / 4] = {0};

    write_up_to(expected, last);
    assert_true(memcmp((void *)region, expected, sizeof expected) == 0);
}

/* ---- Tests --------------------------------------------------------------------------------- */

/* The next writer sees a pending transaction. Readers see it only once it is published. */
static void test_pending(void **state)
{
    uint8_t header[INDEX_HEADER];

    (void)state;
    write_up_to(a.seen, 2000);
    index_publish_frames(&a);
    index_copy(&a, header);
    assert_false(index_is_published(&b, header));

    index_show(&b, header);
    assert_has_frames(b.seen, 2000);
    write_up_to(b.seen, FRAMES_MAX);
    index_publish(&b);
    assert_true(index_refresh(&a));
    assert_has_frames(a.seen, FRAMES_MAX);
}

/* A writer does not bring back the entries of a transaction that was dropped after it copied them. */
static void test_dropped(void **state)
{
    (void)state;
    write_up_to(shared, 2);
    wal_region_append(shared, 3, 77);
    ((uint32_t *)shared)[136 / 4 + 2] = 0; /* the copy passed this page number before it was stored */
    assert_true(index_refresh(&a));
    wal_region_clean(shared, 2);

    index_refresh_to_write(&a);
    write_up_to(a.seen, 3);
    index_publish(&a);
    assert_has_frames(shared, 3);
}

/* What a killed writer has left is cleaned up, wherever in the region it was. */
static void test_killed_writer(void **state)
{
    (void)state;
    for (uint32_t frame = 2; frame <= FRAMES_MAX; frame++) {
        index_close(&a);
        index_open(&a, &(index_page *){shared}, true);
        wal_region_append(a.seen, frame, 77777);

        index_refresh_to_write(&b);
        index_expect_rest(&b);
        write_up_to(b.seen, frame);
        index_publish(&b);
    }
    index_expect_rest(&b); /* the next frame is in another region */
    assert_has_frames(b.seen, FRAMES_MAX);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_pending, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_dropped, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_killed_writer, set_up, tear_down),
    };
    int failed = 0;

    for (page_bytes = __real_sysconf(_SC_PAGESIZE); page_bytes <= 65536; page_bytes *= 4) {
        print_message("pages of %ld bytes\n", page_bytes);
        failed += cmocka_run_group_tests(tests, NULL, NULL);
    }
    return failed;
}
