/* The newest state of one database that a survivor can build from its replica, log and parcels.
 *
 *     replica       records and parcels      pages are missing
 *   ---------> from -------------------> to . . . . . . . . . . the chain's end
 *
 * If pages are missing, the content at `to` gets the txid after the chain's end. A cluster of one
 * makes its log follow a replica that is ahead (daemon/db/log/log_reset.c), so the database takes
 * writes again, and none of the log's txids is used twice. */
#ifndef FLOTILLA_RECOVER_DB_H
#define FLOTILLA_RECOVER_DB_H

#include <stdio.h>

#include "daemon/recover_log.h"

struct node;

enum salvage_kind {
    SALVAGE_ALL,       /* all that the log names, or more */
    SALVAGE_SOME,      /* the transactions after `to` are missing */
    SALVAGE_NOTHING,   /* not even the first transaction */
    SALVAGE_UNRELATED, /* the file has content that the log does not describe */
    SALVAGE_FAILED     /* the files cannot be opened */
};

struct salvage
{
    const struct chain *chain; /* borrowed */
    enum salvage_kind kind;
    struct position from, to;
    bool is_ready;       /* the replica need not be touched */
    bool replaces_files; /* the files are unreadable, or of a dropped database */
    bool is_disowned;    /* the log is about to be set aside, so the replica only catches up */
};

/* Finds out what can be built, and changes no data. SALVAGE_FAILED comes with a line on stderr. */
void salvage_plan(struct salvage *s, const struct node *n, const struct chain *chain);

/* Prints the plan as one line. */
void salvage_print(const struct salvage *s, FILE *out);

/* Builds the replica, durably. If that is interrupted, a new plan arrives at the same content. False
 * comes with a line on stderr. */
bool salvage_build(const struct salvage *s, const struct node *n);

/* Before the log in this folder is set aside: applies what it has to the replicas, which are not synced with
 * each commit. So their kept copies have all of it. A failure is only logged, since the log is kept too. */
void salvage_disowned(const struct node *n, const char *dir);

#endif
