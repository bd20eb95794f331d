/* See reserve_file.h. */
#include "daemon/clients/reserve_file.h"

#include <errno.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/db/parcels/parcels.h"

#define RETRY_MS 1000

static void save(struct job *job)
{
    struct reserve_file *f = (struct reserve_file *)job;

    f->error = reserve_mode_save(f->node->settings.dir, f->mode) == FLO_OK ? 0 : errno;
}

static void saved(struct job *job)
{
    struct reserve_file *f = (struct reserve_file *)job;

    if (f->error != 0 && f->retry_at == 0) {
        log_warn("reserve_not_saved", "reason=%s hint=%s", log_quote(strerror(f->error)),
                 log_quote("applications keep the old setting until " RESERVE_FILE " can be written: check the disk"));
    }
    f->retry_at = f->error != 0 ? uv_now(f->node->loop) + RETRY_MS : 0;
    f->is_saving = false;
}

void reserve_file_start(struct reserve_file *f, struct node *n)
{
    *f = (struct reserve_file){.job = {.run = save, .done = saved}, .node = n, .mode = n->settings.reserve};
    save(&f->job);
    saved(&f->job);
}

void reserve_file_tick(struct reserve_file *f)
{
    struct node *n = f->node;

    if (!f->is_saving && (f->mode != n->settings.reserve || (f->retry_at != 0 && uv_now(n->loop) >= f->retry_at))) {
        f->mode = n->settings.reserve;
        f->is_saving = true;
        worker_post(&n->parcels->worker, &f->job);
    }
}
