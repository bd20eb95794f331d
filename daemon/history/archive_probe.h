/* A voter that does not lead finds out now and then whether it could write the archive. It runs
 * the archiver as flotilla-probe (workers/archiver/main.c) for that. Ready when zeroed. Loop thread only. */
#ifndef FLOTILLA_ARCHIVE_PROBE_H
#define FLOTILLA_ARCHIVE_PROBE_H

#include "daemon/base/node.h"
#include "daemon/base/subprocess.h"

struct archive_probe
{
    struct node *node;
    struct subprocess *child; /* the last one, or NULL */
    bool is_running, has_result;
    uint64_t cluster;
    uint64_t due_at; /* uv_now(): of the next probe, or of this one's answer */
    char error[STATUS_ERROR_BYTES]; /* of the last probe; "": none. Of a trial: its whole answer */
    char url[sizeof((struct settings *)0)->archive]; /* the bucket on trial; "": this is no trial */
};

/* cluster: its id in the archive; 0: no leader has written there yet. */
void archive_probe_tick(struct archive_probe *p, struct node *n, char *program, uint64_t cluster);

/* Try a bucket before it becomes the archive, with this node's keys. FLO_BUSY: call again; FLO_INVALID, with
 * why: it can never be one. A bucket that cannot be reached passes, because its keys may come later. */
int archive_probe_try(struct archive_probe *p, struct node *n, char *program, const char *url, bool *has_versions,
                      char why[SETTINGS_WHY_BYTES]);

/* Ends a running probe, and forgets the last result. */
void archive_probe_reset(struct archive_probe *p);

/* Kills a running probe and does not wait for it, because it may hang on a dead mount. */
void archive_probe_close(struct archive_probe *p);

#endif
