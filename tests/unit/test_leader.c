/* A node and its leader after an answer was lost, another node came to lead, or the node began
 * anew. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/replica/replica.h"
#include "daemon/writers/lease_impl.h"
#include "daemon/db/db.h"
#include "tests/unit/host.h"
#include "daemon/leader/leader.h"
#include "daemon/members/peers.h"
#include "tests/unit/node_fixture.h"

#define TERM 7
#define GRANT 42 /* from the leader before this one */

static int setup_leader(void **state)
{
    struct node *n;

    setup(state);
    n = ((struct fixture *)*state)->n;
    n->settings.election_ms = 1 << 30; /* it is never in doubt */
    node_is_alive(n);
    leader_init(n);
    n->raft.state = RAFT_LEADER;
    n->raft.current_term = n->leader->ready_term = TERM;
    return 0;
}

/* ---- a transaction that is proposed again ---------------------------------------------- */

static void answered(struct peer_request *r, const struct wire_msg *answer, int rc)
{
    assert_int_equal(rc, FLO_OK);
    assert_int_equal(answer->type, MSG_RESULT);
    *(int *)r->data = (int)answer->result.code;
}

static int propose(struct node *n, const struct txn_builder *b)
{
    struct wire_msg m = {.type = MSG_PROPOSE};
    int code = -1;
    struct peer_request r = {.data = &code, .cb = answered};

    assert_int_equal(b->n_records, 1);
    m.propose.term = TERM;
    m.propose.grant = GRANT;
    m.propose.last = true;
    m.propose.record = (struct wire_blob){b->records[0].data, (uint32_t)b->records[0].len};
    peers_request(n->peers, &r, n->settings.id, &m);
    return code;
}

/* Its sender did not hear that it was committed: it is told so now. */
static void test_committed_and_proposed_again(void **state)
{
    struct fixture *f = *state;
    struct txn_builder mine, others;

    assert_int_equal(replica_make_first(&f->db->replica, 4096, 0, 7, 2, &mine), FLO_OK);
    assert_int_equal(replica_make_first(&f->db->replica, 4096, 0, 8, 2, &others), FLO_OK);
    f->db->fsm.txid = 1;
    db_note_outcome(f->db, 1, 7);
    assert_int_equal(propose(f->n, &mine), FLO_OK);
    assert_int_equal(propose(f->n, &others), FLO_LOST);
    f->db->fsm.txid = 1 + DB_OUTCOMES;
    db_note_outcome(f->db, 1 + DB_OUTCOMES, 9);
    assert_int_equal(propose(f->n, &mine), FLO_UNKNOWN); /* too long ago to know */
    txn_builder_close(&mine);
    txn_builder_close(&others);
}

/* ---- a lock that is claimed again ------------------------------------------------------- */

/* This node claims the lock that it had under the last leader, and no longer waits for the
 * answer. */
static void claim_and_forget(struct fixture *f)
{
    struct wire_msg m = {.type = MSG_PEER_LOCK, .request = 1000};

    strcpy(m.peer_lock.db, "app");
    m.peer_lock.held = GRANT;
    f->db->lockq.reserved_until = UINT64_MAX;
    f->n->hooks->peer_message(f->n, f->n->settings.id, &m);
}

/* The first of two claims is answered late: the second one's lease has the lock. */
static void test_claimed_twice(void **state)
{
    struct fixture *f = *state;
    struct lease *l = lease_of(f->db);

    assert_non_null(l);
    l->lock.number = GRANT;
    claim_and_forget(f);
    assert_int_equal(f->db->lockq.holder, GRANT);
    l->lock.number = 0;
    f->db->lockq.holder = 0;
    claim_and_forget(f);
    assert_int_equal(f->db->lockq.holder, 0); /* nobody has it: it is free */
}

/* A new leader keeps each lock for whoever had it, also that of a database which it opens only now.
 * One that was made under this leader has had no holder. */
static void test_reserved_when_it_wakes(void **state)
{
    struct fixture *f = *state;
    struct leader *l = f->n->leader;

    l->ready_index = 10;
    l->takeover_until = 5000;
    f->db->row->created = 10;
    leader_db_init(l, f->db);
    assert_int_equal(f->db->lockq.reserved_until, UINT64_MAX);
    f->db->row->created = 11;
    leader_db_init(l, f->db);
    assert_int_equal(f->db->lockq.reserved_until, 0);
}

/* ---- a program's lease from an earlier leader ------------------------------------------- */

/* The voters have confirmed nobody for ages, but they may have been promoted just now. */
static void test_new_voters_do_not_date_a_lease(void **state)
{
    struct node *n = ((struct fixture *)*state)->n;
    struct program_lease lease = {"wiki", 1, 2, 99, PROGRAM_GRACE_MAX_MS, false};
    uint64_t changed_at = node_now_ms();

    assert_true(programs_apply(n, &lease));
    n->view.ready = true;
    n->view.id = n->settings.id;
    n->view.term = n->confirmation->majority_term = TERM;
    n->confirmation->majority_at = changed_at - 1000;
    n->raft.configuration_committed_index = 5;
    programs_tick(n);
    assert_true(n->programs->ledger.leases[0].renewed_at >= changed_at);
    n->programs->configured_at = 0;
    programs_tick(n);
    assert_int_equal(n->programs->ledger.leases[0].renewed_at, changed_at - 1000);
}

/* ---- a node that has just started ------------------------------------------------------- */

/* It does not say what databases there are before it is where the leader was. */
static void test_replays_first(void **state)
{
    struct fixture *f = *state;
    struct node *n = f->n;
    struct link link = {.closing = true};

    n->raft.state = RAFT_FOLLOWER;
    n->raft.follower_state.current_leader.id = 2;
    n->guard->raft = &n->raft;
    n->leader->ready_term = 0;
    n->raft_started = true;
    n->peers->n = 1;
    n->peers->list[0] = (struct peer){.id = 2, .link = &link, .ready_term = TERM, .index = 90,
                                      .ready_index = 80};
    n->raft.last_applied = 89;
    n->hooks->changed(n);
    assert_false(n->replayed);
    assert_false(n->view.ready);
    n->raft.last_applied = 90;
    n->hooks->changed(n);
    assert_true(n->replayed);
    assert_true(n->view.ready);
    n->peers->n = 0;
}

/* ---- what is committed ------------------------------------------------------------------ */

/* Nobody is a voter here, so no majority confirms it: it is not known, and asked again. */
static void test_no_majority_to_ask(void **state)
{
    struct fixture *f = *state;
    struct read_index *c = f->n->read_index;
    uint64_t before = uv_now(&f->loop), index = UINT64_MAX;

    f->n->view.id = f->n->settings.id;
    for (int i = 1; i <= 2; i++) {
        f->loop.time++;
        assert_false(read_index_after(c, before, &index));
        assert_int_equal(index, UINT64_MAX);
        assert_int_equal(c->asked_at, before + i);
        assert_int_equal(c->question.number, 0);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_new_voters_do_not_date_a_lease, setup_leader, teardown),
        cmocka_unit_test_setup_teardown(test_committed_and_proposed_again, setup_leader, teardown),
        cmocka_unit_test_setup_teardown(test_claimed_twice, setup_leader, teardown),
        cmocka_unit_test_setup_teardown(test_reserved_when_it_wakes, setup_leader, teardown),
        cmocka_unit_test_setup_teardown(test_replays_first, setup_leader, teardown),
        cmocka_unit_test_setup_teardown(test_no_majority_to_ask, setup_leader, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
