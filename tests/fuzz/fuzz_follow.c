/* What a node sends to `flotilla follow` (lib/wire/follow.h), one line after the other.
 *
 *  - whatever is taken or refused, the copy's pages give the checksum of its position */
#include <stdio.h>
#include <string.h>

#include "cli/base/cli.h"
#include "cli/follow/copy.h"
#include "lib/base/error.h"
#include "lib/wire/follow.h"
#include "tests/fuzz/fixture.h"
#include "tests/fuzz/fuzz.h"

#define DATABASE "database 5 7 app"

static void check_sum(struct copy *c)
{
    struct buf request;
    uint64_t sum = 0;

    copy_make_request(c, &request);
    for (size_t at = FOLLOW_HEAD_BYTES; at < request.len; at += sizeof sum) {
        sum ^= load_u64(request.data + at);
    }
    REQUIRE(sum == c->replica.position.checksum);
    buf_close(&request);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    const struct fixture *f = fixture_get();
    char *text = must(strndup((const char *)data, n)), *path = format("%s/app.db", f->dir);
    struct copy c = {};

    cli_quiet = true;
    fixture_reset(f, f->dir);
    fixture_write(f->dir, "app.db-follow", DATABASE, strlen(DATABASE));
    REQUIRE(copy_open(&c, path) && copy_take_database(&c, DATABASE));
    for (char *rest = text, *line; (line = strsep(&rest, "\n")) != nullptr;) {
        if (strncmp(line, "database ", 9) == 0) {
            (void)copy_take_database(&c, line);
        } else if (copy_take_change(&c, line) != FLO_OK) {
            break;
        }
    }
    check_sum(&c);
    replica_close(&c.replica);
    free(c.dir);
    free(c.path);
    free(c.note);
    free(path);
    free(text);
    return 0;
}
