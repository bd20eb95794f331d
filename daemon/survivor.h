/* A stopped node that is to go on without its peers: its log, and what can be built of each database.
 * For recover.h, fork.h and leave.h. Functions return an exit code, after a line on stderr unless it is 0. */
#ifndef FLOTILLA_SURVIVOR_H
#define FLOTILLA_SURVIVOR_H

#include "lib/base/dirfile.h"
#include "daemon/base/settings/settings.h"
#include "daemon/recover_db.h"

#define TOKEN_SIZE 64

struct log_end
{
    uint64_t term, index; /* of the last entry */
};

/* What this node has, and is to have. */
struct survivor
{
    struct node *node;
    char dir[DIRFILE_PATH_BYTES]; /* raft/ */
    struct journal journal;
    struct journal_content log;
    bool damaged;
    struct log_end end;
    char token[TOKEN_SIZE];
    struct name_list chains;
    struct salvage *plans; /* one for each chain */
    size_t n_incomplete;
    const char *consent; /* what the token must end with, because of the archive; borrowed */
    char *report; /* the plans, as they are printed */
};

/* Locks the directory and reads its log. Once in a process; s is zeroed. */
int survivor_open(struct survivor *s, const struct settings *set);

/* The same without settings. */
int survivor_open_directory(struct survivor *s, const char *dir);

/* Fills chains, plans and report; for --recover also the consent. */
int survivor_plan(struct survivor *s);

/* Prints which commits only the archive has, or that it cannot be read. Returns the consent. Once in a process. */
const char *survivor_survey(const struct survivor *s, FILE *out);

/* Carries out the plans, and sets the files of dropped databases aside. */
int survivor_build(const struct survivor *s);

/* The token of recover.h, had the log ended at this index. */
void survivor_token(const struct survivor *s, uint64_t index, char out[TOKEN_SIZE]);

#endif
