/* The databases that a survivor's log describes, read without a running node. All entries count,
 * because a cluster of one commits its whole log. */
#ifndef FLOTILLA_RECOVER_LOG_H
#define FLOTILLA_RECOVER_LOG_H

#include "lib/format/entry.h"
#include "lib/base/name_list.h"
#include "daemon/journal/journal.h"

/* One database's transactions. Those of a dropped database of the same name are left out. */
struct chain
{
    const char *name;
    struct life life;    /* index 0: not known */
    struct position end; /* after the last whole transaction */
    uint32_t n_pages, page_size; /* there */
    struct log_place last_entry; /* of that transaction; all 0 if the log no longer has it */
    struct buf records;  /* of struct wire_blob, which point into the log */
    char name_bytes[];
};

/* Fills an empty list with a chain for each database that exists at the log's end. The log must
 * outlive them. FLO_CORRUPT, FLO_VERSION, FLO_NOMEM. */
int chains_read(struct name_list *chains, const struct journal_content *log);
void chains_free(struct name_list *chains);

/* Decodes the chain's record number i. False if there are fewer. */
bool chain_record(const struct chain *c, size_t i, struct record *out);

#endif
