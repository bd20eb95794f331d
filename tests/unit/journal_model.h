/* What a raft log should hold, in memory, and what raft may do to one: for the tests of the
 * journal. Everything follows from a seed. */
#ifndef FLOTILLA_JOURNAL_MODEL_H
#define FLOTILLA_JOURNAL_MODEL_H

#include "daemon/journal/journal.h"

#define MODEL_ENTRIES 4096

struct model
{
    uint64_t term, vote, first, n;
    uint64_t snap_index, snap_term;
    uint32_t salt[MODEL_ENTRIES]; /* of entry first + i: its type and bytes follow from it */
    uint64_t terms[MODEL_ENTRIES];
};

enum change_kind { CHANGE_VOTE, CHANGE_ENTRIES, CHANGE_SNAPSHOT };

struct change
{
    enum change_kind kind;
    uint64_t term, vote;         /* CHANGE_VOTE */
    uint64_t first;              /* entry */
    struct raft_entry entries[40]; /* owned */
    unsigned n;
    bool planned;                  /* by journal_plan, if that can */
    struct raft_snapshot *snapshot; /* owned */
};

extern uint64_t model_seed;
uint32_t model_random(uint32_t below);

/* An empty log of term 1. */
void model_begin(struct model *m);

/* Something that raft may do next; *m as it is after that. */
void model_change(struct model *m, struct change *out);
void model_append(struct model *m, struct change *out);
void model_install(struct model *m, struct change *out);

int change_do(struct journal *j, const struct change *c);
void change_free(struct change *c);

bool model_is(const struct model *m, const struct journal_content *c);

#endif
