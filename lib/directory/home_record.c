/* See home_record.h. */
#include "lib/directory/home_record.h"

#include <assert.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/base/statx.h"

#define TEXT_BYTES 64

static const char copy_text[] = "copy\n", forking_text[] = "forking\n", left_text[] = "left\n";

/* 0: the file system or a sandbox does not tell. */
struct origin
{
    uint64_t inode, birth;
};

static struct origin origin_of(const char *dir)
{
    struct origin o = {0};
    struct statx x;
    struct stat st;

    if (stat(dir, &st) == 0) {
        o.inode = st.st_ino;
    }
    if (statx(AT_FDCWD, dir, 0, STATX_BTIME, &x) == 0 && (x.stx_mask & STATX_BTIME) != 0) {
        o.birth = (uint64_t)x.stx_btime.tv_sec * 1000000000 + x.stx_btime.tv_nsec;
    }
    return o;
}

static bool differ(uint64_t a, uint64_t b)
{
    return a != 0 && b != 0 && a != b;
}

enum home_state home_record_judge(const char *dir, const char *text)
{
    struct origin noted, found;
    char *end;

    if (strcmp(text, copy_text) == 0) {
        return HOME_TWIN;
    }
    if (strcmp(text, forking_text) == 0) {
        return HOME_FORKING;
    }
    if (strcmp(text, left_text) == 0) {
        return HOME_LEFT;
    }
    noted.inode = strtoull(text, &end, 16);
    noted.birth = strtoull(end, &end, 16);
    if (*end != '\n') {
        return text[0] == '\0' ? HOME_COPY : HOME_UNKNOWN;
    }
    found = origin_of(dir);
    return differ(noted.inode, found.inode) || differ(noted.birth, found.birth) ? HOME_COPY : HOME_OWN;
}

enum home_state home_record_read(const char *dir)
{
    char text[TEXT_BYTES];

    return dirfile_read(dir, HOME_RECORD_FILE, text, sizeof text) == FLO_OK ? home_record_judge(dir, text) : HOME_UNKNOWN;
}

int home_record_write(const char *dir, enum home_state state)
{
    struct origin o = origin_of(dir);
    char own_text[TEXT_BYTES];
    const char *const texts[] = {
        [HOME_OWN] = own_text, [HOME_TWIN] = copy_text, [HOME_LEFT] = left_text, [HOME_FORKING] = forking_text};

    assert(texts[state] != NULL);
    snprintf(own_text, sizeof own_text, "%" PRIx64 " %" PRIx64 "\n", o.inode, o.birth);
    return dirfile_write(dir, HOME_RECORD_FILE, texts[state]);
}
