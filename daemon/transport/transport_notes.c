/* See transport_notes.h. */
#include "daemon/transport/transport_notes.h"

bool notes_spoke_tls(const struct notes *notes, uint32_t id)
{
    for (unsigned i = 0; i < notes->tls.n; i++) {
        if (notes->tls.id[i] == id) {
            return true;
        }
    }
    return false;
}

void notes_speaks_tls(struct notes *notes, uint32_t id)
{
    if (!notes_spoke_tls(notes, id) && notes->tls.n < NOTES_MAX) {
        notes->tls.id[notes->tls.n++] = id;
    }
}

void notes_add_run(struct notes *notes, uint32_t id, uint64_t run)
{
    notes->runs[id % NOTES_MAX].id = id;
    notes->runs[id % NOTES_MAX].run = run;
}

bool notes_knows_run(const struct notes *notes, uint32_t id, uint64_t run)
{
    return notes->runs[id % NOTES_MAX].id == id && notes->runs[id % NOTES_MAX].run == run;
}
