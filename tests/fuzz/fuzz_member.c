/* The lists that members send each other. The first byte says what the rest is:
 *
 *   0  a PROGRESS message  each database that is taken can be found by its name and life. A report that is
 *                          refused leaves the last one
 *   1  a list of drops     taking it a second time changes nothing, and what the recorder then lists is sound */
#include <ftw.h>
#include <string.h>

#include "daemon/history/recorder.h"
#include "daemon/members/peers.h"
#include "tests/fuzz/fuzz.h"

#define LIST_MAX (1u << 20)

static void check_report(const uint8_t *data, size_t n)
{
    struct peer peer = {0};
    struct wire_msg m;
    size_t used;

    if (wire_decode(data, n, &m, &used) != FLO_OK || used == 0 ||
        (m.type != MSG_PROGRESS && m.type != MSG_PROGRESS_LIVES)) {
        return;
    }
    if (peer_take_databases(&peer, &m) != FLO_OK) {
        REQUIRE(peer.dbs == NULL && peer.n_dbs == 0);
        return;
    }
    REQUIRE(peer.n_dbs == m.progress.n_databases);
    for (const struct peer_db *d = peer.dbs; d < peer.dbs + peer.n_dbs; d++) {
        const struct peer_db *found = peer_report_by_name(&peer, d->name);

        REQUIRE(db_name_valid(d->name) && d->health <= DB_UNKNOWN && found != NULL);
        REQUIRE(peer_report(&peer, d->name, found->life) == found);
    }
    free(peer.dbs);
}

static int remove_file(const char *path, const struct stat *st, int kind, struct FTW *at)
{
    (void)st, (void)kind, (void)at;
    return remove(path);
}

static void check_drops(const uint8_t *data, size_t n)
{
    char dir[] = "/tmp/flotilla-fuzz-XXXXXX", last[DB_NAME_MAX + 1] = "";
    struct recorder r = {.dir = mkdtemp(dir), .policy = {.share_bytes = LIST_MAX, .most_bytes = LIST_MAX}};
    struct buf list;
    uint64_t bytes;
    bool is_sound;

    REQUIRE(r.dir != NULL);
    recorder_look(&r);
    is_sound = recorder_take_drops(&r, cursor_of(data, n), UINT64_MAX, last);
    REQUIRE(last[0] == '\0' || db_name_valid(last));
    bytes = recorder_bytes(&r);
    REQUIRE(recorder_take_drops(&r, cursor_of(data, n), UINT64_MAX, last) == is_sound);
    REQUIRE(recorder_bytes(&r) == bytes && bytes <= n);

    buf_init(&list, LIST_MAX);
    REQUIRE(recorder_list_drops(&r, "", &list, LIST_MAX / 3) == FLO_OK && (list.len > 0) == (bytes > 0));
    REQUIRE(recorder_take_drops(&r, cursor_of(list.data, list.len), UINT64_MAX, last));
    buf_close(&list);
    recorder_close(&r);
    REQUIRE(nftw(dir, remove_file, 4, FTW_DEPTH | FTW_PHYS) == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    if (n > 0) {
        (data[0] % 2 == 0 ? check_report : check_drops)(data + 1, n - 1);
    }
    return 0;
}
