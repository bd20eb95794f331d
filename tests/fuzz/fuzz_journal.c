/* Raft's journal (daemon/journal/journal.h) and the files that it takes the place of. The first
 * byte says what the rest is:
 *
 *   0  a journal's file
 *   1  frames, whose checksums and numbers are put right: u8 kind, u16 length, body
 *   2  a segment of data format 1
 *   3  a batch of one, from its count on, whose checksums are put right
 *   4  u16 where zeros are, u16 how many; then as 1
 *
 *  - a journal is whole, or refused with a reason; what was read once is read again
 *  - zeros are damage if a whole frame is behind them */
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "daemon/migrate/format1_impl.h"
#include "tests/fuzz/fuzz.h"

#define SALT 77

static char dir[64], path[128];

static void remove_dir(void)
{
    rmdir(dir); /* it is empty between two inputs */
}

static void make_dir(void)
{
    if (dir[0] == '\0') {
        snprintf(dir, sizeof dir, "/dev/shm/flo-fuzz-%d", (int)getpid());
        REQUIRE(mkdir(dir, 0700) == 0);
        atexit(remove_dir);
        snprintf(path, sizeof path, "%s/journal-0000000000000001", dir);
    }
}

static void write_file(const void *data, size_t n)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);

    REQUIRE(fd >= 0 && write(fd, data, n) == (ssize_t)n);
    close(fd);
}

static void check_journal(void)
{
    struct journal_content a, b;
    struct journal j;
    int rc = journal_open(&j, dir, &a);

    REQUIRE(rc == FLO_OK || rc == FLO_CORRUPT || rc == FLO_VERSION || rc == FLO_TOOBIG);
    REQUIRE(rc != FLO_CORRUPT || j.errmsg[0] != '\0');
    journal_close(&j);
    if (rc == FLO_OK) {
        REQUIRE(journal_open(&j, dir, &b) == FLO_OK);
        REQUIRE(a.term == b.term && a.vote == b.vote && a.first == b.first && a.n == b.n);
        journal_content_free(&b);
        journal_close(&j);
    }
    journal_content_free(&a);
}

/* A file of them. Returns where the last one begins. */
static size_t put_frames(const uint8_t *data, size_t n, struct buf *out)
{
    uint8_t head[JOURNAL_HEAD];
    uint64_t number = 1;
    size_t last = 0;

    journal_put_head(head, SALT);
    buf_append(out, head, sizeof head);
    while (n >= 3) {
        size_t len = load_u16(data + 1);
        len = len < n - 3 ? len : n - 3;
        frame_begin(out, &last);
        buf_append(out, data + 3, len);
        frame_end(out, last, data[0], number++, SALT + last);
        data += 3 + len;
        n -= 3 + len;
    }
    return last;
}

static bool opens(void)
{
    struct journal_content c;
    struct journal j;
    int rc = journal_open(&j, dir, &c);

    journal_content_free(&c);
    journal_close(&j);
    return rc == FLO_OK;
}

static void check_zeros(const uint8_t *data, size_t n, struct buf *file)
{
    size_t at = load_u16(data), len = load_u16(data + 2);
    size_t last = put_frames(data + 4, n - 4, file);
    bool changed = false;

    write_file(file->data, file->len);
    if (at + len > last || !opens()) {
        return;
    }
    for (size_t i = at; i < at + len; i++) {
        changed = changed || file->data[i] != 0;
        file->data[i] = 0;
    }
    write_file(file->data, file->len);
    REQUIRE(opens() == !changed);
}

static void check_segment(const uint8_t *data, size_t n)
{
    struct format1_entries e = {0};
    uint8_t *file = raft_malloc(n + 1);
    size_t end = 0;

    memcpy(file, data, n);
    if (format1_segment(file, n, &e, &end) == FLO_OK) {
        REQUIRE(end <= n);
        (void)format1_batch_is_behind(file, n, end);
    }
    for (size_t i = 0; i < e.n; i++) {
        REQUIRE((uint8_t *)e.e[i].buf.base >= file &&
                (uint8_t *)e.e[i].buf.base + e.e[i].buf.len <= file + n);
    }
    raft_free(e.e);
    raft_free(file);
}

static void check_batch(const uint8_t *data, size_t n)
{
    uint8_t *file = calloc(1, n + 16);
    size_t head = n >= 8 ? 8 + (size_t)(load_u64(data) % 64) * 16 : n;

    head = head < n ? head : n;
    store_u64(file, 1);
    memcpy(file + 16, data, n);
    store_u32(file + 8, format1_crc(data, head));
    store_u32(file + 12, format1_crc(data + head, n - head));
    check_segment(file, n + 16);
    free(file);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    struct buf file;

    if (n == 0) {
        return 0;
    }
    make_dir();
    buf_init(&file, 1u << 24);
    switch (data[0]) {
        case 0:
            write_file(data + 1, n - 1);
            check_journal();
            break;
        case 1:
            put_frames(data + 1, n - 1, &file);
            write_file(file.data, file.len);
            check_journal();
            break;
        case 2:
            check_segment(data + 1, n - 1);
            break;
        case 3:
            check_batch(data + 1, n - 1);
            break;
        case 4:
            if (n >= 5) {
                check_zeros(data + 1, n - 1, &file);
            }
            break;
        default:
            break;
    }
    buf_close(&file);
    unlink(path);
    return 0;
}
