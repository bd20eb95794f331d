/* A voter that does not lead finds out now and then whether it could write the archive. It runs
 * the archiver as flotilla-probe (archive/main.c) for that. Ready when zeroed. Loop thread only. */
#ifndef FLOTILLA_ARCHIVE_PROBE_H
#define FLOTILLA_ARCHIVE_PROBE_H

#include "daemon/base/node.h"

struct archive_probe
{
    struct node *node;
    uv_process_t process;
    uv_pipe_t pipe;
    unsigned n_handles;
    bool is_running, has_exited, has_result;
    uint64_t cluster;
    uint64_t due_at; /* uv_now(): of the next probe, or of this one's answer */
    char answer[STATUS_ERROR_BYTES];
    size_t n_answer;
    char error[STATUS_ERROR_BYTES]; /* of the last probe; "": none */
};

/* cluster: its id in the archive; 0: no leader has written there yet. */
void archive_probe_tick(struct archive_probe *p, struct node *n, char *program, uint64_t cluster);

/* Ends a running probe, and forgets the last result. */
void archive_probe_reset(struct archive_probe *p);

/* Kills a running probe and does not wait for it, because it may hang on a dead mount. */
void archive_probe_close(struct archive_probe *p);

#endif
