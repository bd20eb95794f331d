/* See listing.h. */
#include "lib/history/listing.h"

#include <sys/stat.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/history/io.h"

/* A folder can change twice within one tick of its file system's clock. */
#define FINE_TICK_MS 20
#define COARSE_TICK_MS 2000

/* A list that was made while the folder changed may lack any new file, so it is made again. */
int listing_refresh(struct listing *l, char *why)
{
    if (l->folder[0] == '\0') {
        track_path(l->track.dir, l->track.db, NULL, l->folder);
    }
    for (unsigned n_lists = 0; n_lists < 4; n_lists++) {
        struct stat st = {0};

        (void)stat(l->folder, &st); /* track_list reports what is wrong */
        if (st.st_mtim.tv_sec != l->folder_time.tv_sec || st.st_mtim.tv_nsec != l->folder_time.tv_nsec) {
            l->folder_time = st.st_mtim;
            l->settles_ms = now_ms() + (st.st_mtim.tv_nsec != 0 ? FINE_TICK_MS : COARSE_TICK_MS);
        } else if (l->is_settled || n_lists > 0) {
            break;
        }
        l->is_settled = now_ms() >= l->settles_ms;
        if (track_list(&l->track) != FLO_OK) {
            l->is_settled = false;
            l->own = l->track;
            return fail_at(why, l->folder);
        }
        if (l->last_serial == 0) {
            track_assume_life(&l->track, l->life);
        } else {
            while (l->track.n > 0 && l->track.files[l->track.n - 1].serial > l->last_serial) {
                l->track.n--;
            }
            l->life = track_last_life(&l->track);
        }
        l->own = track_of_life(&l->track, l->life);
    }
    return FLO_OK;
}

const struct track_file *listing_find(const struct listing *l, const struct track_file *f)
{
    for (size_t i = l->track.n; i-- > 0;) {
        if (track_is_same_file(&l->track.files[i], f)) {
            return &l->track.files[i];
        }
    }
    return NULL;
}

bool listing_awaits_base(const struct listing *l, uint64_t txid)
{
    const struct track_file *start = track_segment_from(&l->own, track_run_of(&l->own, UINT32_MAX));

    if (track_last_life(&l->track) > l->life) {
        return false;
    }
    return start == NULL ||
           (start->number <= txid && track_base_for(&l->own, UINT32_MAX, UINT64_MAX) == NULL);
}
