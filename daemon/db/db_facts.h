/* The input of judge_replica(), from a database's flags. Loop thread only. */
#ifndef FLOTILLA_DB_FACTS_H
#define FLOTILLA_DB_FACTS_H

#include "daemon/db/db.h"
#include "daemon/status/replica_verdict.h"

/* What the replica alone shows, and that with what the members have reported. Neither sets is_held. */
struct replica_facts db_own_facts(const struct db *db);
struct replica_facts db_facts(const struct db *db);

struct replica_facts db_facts_asleep(const struct catalog *c, const struct db_row *row);

#endif
