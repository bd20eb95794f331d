/* Brings the pages of a replica to the recorder, which has asked for a whole copy. It is a backup
 * (daemon/db/backup.h) like any other, so it gives way as they do. One at a time; loop thread only.
 *
 *   IDLE -> OPENING --the replica is good--> BEGINNING --the recorder names a txid--> CATCHING_UP
 *        --the replica has it--> VIEWING --there is a view--> READING --the last page--> IDLE
 *
 * From each state a failure leads to IDLE; the recorder asks again later. */
#ifndef FLOTILLA_COPIER_H
#define FLOTILLA_COPIER_H

#include "lib/base/db_name.h"
#include "lib/base/moment.h"
#include "daemon/base/worker.h"
#include "daemon/db/backup.h"

struct history;

enum copier_state {
    COPIER_IDLE,
    COPIER_OPENING,
    COPIER_BEGINNING,
    COPIER_CATCHING_UP,
    COPIER_VIEWING,
    COPIER_READING,
    COPIER_GIVING_UP
};

struct copier
{
    struct history *history;
    enum copier_state state;
    char db[DB_NAME_MAX + 1];
    uint64_t began_at; /* uv_now() */
    struct backup *backup;

    /* The job's, while is_working. */
    bool is_working;
    struct job job;
    int rc;
    uint64_t txid;
    struct backup_info info;
    struct moment moment;
    uint64_t n_read; /* bytes */
    uint8_t *pages;  /* owned */
    size_t n;
};

void copier_init(struct copier *c, struct history *h);

/* Does nothing while another copy is under way. */
void copier_begin(struct copier *c, const char *db);
void copier_tick(struct copier *c);
void copier_stop(struct copier *c);

#endif
