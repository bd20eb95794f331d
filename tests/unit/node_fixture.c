#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "daemon/members/read_index.h"
#include "daemon/db/upkeep.h"
#include "daemon/members/peers.h"
#include "tests/unit/fake_worker.h"
#include "tests/unit/node_fixture.h"

void run_all(struct db *db)
{
    while (fake_worker_run(&db->worker) && fake_worker_end(&db->worker)) {
    }
}

int setup(void **state)
{
    struct fixture *f = calloc(1, sizeof *f);

    strcpy(f->dir, "/tmp/flo-node-XXXXXX");
    assert_non_null(mkdtemp(f->dir));
    assert_int_equal(uv_loop_init(&f->loop), 0);
    host_connect(&f->host);
    f->n = &f->host.node;
    f->n->hooks = &host_hooks;
    f->n->loop = &f->loop;
    snprintf(f->n->settings.dir, sizeof f->n->settings.dir, "%s", f->dir);
    f->n->settings.id = 1;
    f->n->settings.replica_queue_bytes = 1 << 20;
    f->n->settings.max_transaction_bytes = 1 << 20;
    f->n->peers->node = f->n;
    f->n->upkeep->node = f->n;
    read_index_init(f->n);
    f->n->read_lease->node = f->n;
    assert_int_equal(db_create_at(f->n, "app", (struct life){0, LIFE_AT_LATEST}, &f->db), FLO_OK);
    run_all(f->db);
    assert_int_equal(f->db->state, DB_IS_GOOD);
    *state = f;
    return 0;
}

void end_db(struct db *db)
{
    db_close(db);
    run_all(db);
    db_close(db); /* as the next tick does, if a job was the owner */
    run_all(db);
    assert_non_null(db->worker.close_cb);
    db->worker.close_cb(&db->worker);
}

int teardown(void **state)
{
    struct fixture *f = *state;
    char command[64];

    end_db(f->db);
    uv_run(&f->loop, UV_RUN_DEFAULT); /* what is closing */
    assert_int_equal(uv_loop_close(&f->loop), 0);
    snprintf(command, sizeof command, "rm -r %s", f->dir);
    assert_int_equal(system(command), 0);
    free(f);
    return 0;
}
