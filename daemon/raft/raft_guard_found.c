/* The first entry of a new log, for a raft that runs already: it comes as a leader would send it
 * to a member without a log. Each founder has the same one. */
#include "daemon/raft/raft_guard_impl.h"

#include "lib/base/error.h"
#include "daemon/journal/configuration.h"

int raft_guard_found(struct raft_guard *g, const struct raft_configuration *first)
{
    struct raft_entry *e = raft_malloc(sizeof *e);
    struct raft_message m = {.type = RAFT_APPEND_ENTRIES};
    unsigned other = first->servers[0].id == g->raft->id ? 1 : 0;
    raft_term term = raft_current_term(g->raft);

    if (e == NULL || configuration_entry(first, 1, e) != FLO_OK) {
        raft_free(e);
        return FLO_NOMEM;
    }
    m.server_id = first->servers[other].id;
    m.server_address = first->servers[other].address;
    m.append_entries = (struct raft_append_entries){
        .term = term > 0 ? term : 1, .leader_commit = 1, .entries = e, .n_entries = 1};
    guard_deliver(g, &m);
    return FLO_OK;
}
