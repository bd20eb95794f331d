/* What daemon/leader/ keeps for each database. It is declared here because db/ cannot include that folder. */
#ifndef FLOTILLA_DB_LEADING_H
#define FLOTILLA_DB_LEADING_H

#include "daemon/base/holder.h"
#include "daemon/members/peers.h"

struct db_leading
{
    struct proposed *proposed; /* the proposal under way */
    uint64_t successor_txid;   /* of the replica that was last granted the lock early */
    struct peer_request probe; /* is the lock's holder writing? */
    uint64_t probed_at;
    struct holder holder;  /* the last answer, */
    uint64_t holder_grant; /* and the grant that it was about */
    struct holder_line holder_line;
};

#endif
