/* Keeps the setting `reserve` in the file where applications look for it (lib/directory/reserve_mode.h). */
#ifndef FLOTILLA_RESERVE_FILE_H
#define FLOTILLA_RESERVE_FILE_H

#include "lib/directory/reserve_mode.h"
#include "daemon/base/worker.h"

struct node;

struct reserve_file
{
    struct job job; /* first */
    struct node *node;
    enum reserve_mode mode; /* that is saved, or being saved */
    int error;              /* the job's */
    bool is_saving;
    uint64_t retry_at; /* uv_now(); 0: the last attempt has succeeded */
};

/* Before the loop runs: waits for the disk. */
void reserve_file_start(struct reserve_file *f, struct node *n);

void reserve_file_tick(struct reserve_file *f);

#endif
