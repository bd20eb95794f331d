/* A node with one database, app, and no network: a real replica, and workers whose jobs run when
 * the test says so (fake_worker.h). */
#ifndef FLOTILLA_NODE_FIXTURE_H
#define FLOTILLA_NODE_FIXTURE_H

#include <uv.h>

#include "daemon/db/db.h"
#include "tests/unit/host.h"

struct fixture
{
    char dir[32];
    uv_loop_t loop;
    struct host host;
    struct node *n; /* host.node */
    struct db *db;
};

/* Of cmocka: *state is the fixture. */
int setup(void **state);
int teardown(void **state);

/* All that a database's worker has to do. */
void run_all(struct db *db);
void end_db(struct db *db);

#endif
