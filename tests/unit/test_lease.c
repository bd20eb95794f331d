/* Who gets the fence, and how long a node keeps the write lock (daemon/writers/lease.h). The test
 * is the leader, the clients and the clock. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "daemon/db/upkeep.h"
#include "daemon/writers/lease_impl.h"
#include "tests/unit/commits.h"
#include "tests/unit/fake_worker.h"

#define TURNS 5
#define TERM 7
#define WAITS (-1) /* it has no answer */
#define PATIENT_MS 5000
#define TICK_MS 10

/* ======== fixture ============================================================= */

static struct
{
    struct fixture *f;
    struct node_hooks hooks;
    struct turn turns[TURNS];
    int answers[TURNS];
    struct wire_msg answer;  /* the last of these */
    struct wire_msg request; /* the last PEER_LOCK */
    unsigned n_requests;
    uint64_t proposal; /* the request of the last one */
    uint64_t number;   /* of the last grant */
    uint64_t fresh_ms; /* of each grant */
    uint64_t released; /* the same, that came back */
} w;

static void leader_hears(struct node *n, uint32_t from, const struct wire_msg *m)
{
    (void)n;
    (void)from;
    if (m->type == MSG_PEER_LOCK) {
        w.request = *m;
        w.n_requests++;
    } else if (m->type == MSG_PEER_RELEASE) {
        w.released = m->peer_release.grant;
    } else if (m->type == MSG_PROPOSE || m->type == MSG_PROPOSE_ALL) {
        w.proposal = m->request;
    }
}

static void never_stalls(struct node *n)
{
    (void)n;
}

static void on_lock(struct turn *t, struct wire_msg *m)
{
    assert_int_equal(w.answers[t - w.turns], WAITS);
    w.answer = *m;
    w.answers[t - w.turns] = m->type == MSG_GRANT ? FLO_OK : (int)m->result.code;
}

static int set_up(void **state)
{
    struct node *n;

    memset(&w, 0, sizeof w);
    setup(state);
    w.f = *state;
    w.fresh_ms = WIRE_LEASE_MS;
    n = w.f->n;
    commit_first(w.f->db);
    run_all(w.f->db);
    w.hooks = *n->hooks;
    w.hooks.peer_message = leader_hears;
    w.hooks.look_for_stall = never_stalls;
    n->hooks = &w.hooks;
    n->view = (struct leader_view){.id = n->settings.id, .term = TERM, .ready = true};
    n->settings.buffer_size = TURNS - 1;
    for (int i = 0; i < TURNS; i++) {
        w.turns[i] = (struct turn){.node = n, .on_lock = on_lock};
    }
    return 0;
}

static int tear_down(void **state)
{
    for (int i = 0; i < TURNS; i++) {
        turn_end(&w.turns[i]);
    }
    run_all(w.f->db);
    assert_int_equal(w.f->n->n_waiting, 0);
    assert_int_equal(w.f->db->use.owner, DB_NOBODY);
    return teardown(state);
}

/* ======== helpers ============================================================= */

static void ask(int i, unsigned timeout_ms)
{
    struct wire_msg m = {.type = MSG_LOCK};

    m.lock.timeout_ms = timeout_ms;
    w.answers[i] = WAITS;
    turn_lock(&w.turns[i], w.f->db, &m);
    run_all(w.f->db);
}

static void grant_at(struct position at)
{
    struct wire_msg m = {.type = MSG_PEER_GRANT, .request = w.request.request};
    uint64_t held = w.request.peer_lock.held;

    m.peer_grant.term = w.f->n->view.term;
    m.peer_grant.grant = w.number = held != 0 ? held : w.number + 10;
    m.peer_grant.txid = at.txid;
    m.peer_grant.checksum = at.checksum;
    leases_hear_fresh(w.f->n, m.request, w.fresh_ms);
    peers_send(w.f->n->peers, w.f->n->settings.id, &m);
}

static void grant(void)
{
    grant_at(w.f->db->applied);
    run_all(w.f->db);
}

static void release(int i, unsigned linger_ms)
{
    assert_int_equal(w.answers[i], FLO_OK);
    turn_release(&w.turns[i], w.turns[i].grant, linger_ms);
    run_all(w.f->db);
}

static void pass(unsigned ms)
{
    w.f->loop.time += ms;
    leases_kick(w.f->n);
    run_all(w.f->db);
}

/* As if the client that has the fence had written this, and sent COMMIT. */
static void propose(void (*make)(const struct db *, struct position, struct txn_builder *))
{
    struct lease *l = w.f->db->lease;
    const struct record *head = &l->commit.builder.head;

    commit_begin(lease_rules(l));
    make(l->db, l->db->applied, &l->commit.builder);
    l->commit.batch = (struct commit_batch){head->txid, 1, {head->commit_id}};
    lease_commit_prepared(l, FLO_OK);
    assert_int_equal(lease_rules(l)->state, COMMIT_PROPOSED);
}

static void answer_proposal(int code)
{
    struct wire_msg m = {.type = MSG_RESULT, .request = w.proposal};

    m.result.code = (uint32_t)code;
    peers_send(w.f->n->peers, w.f->n->settings.id, &m);
    run_all(w.f->db);
}

static bool has_lock(void)
{
    return w.released != w.number;
}

enum pace { HANGS, WORKS };

/* Time passes, and the worker's job does not end. */
static void job_takes(unsigned ms, enum pace pace)
{
    for (unsigned i = 0; i < ms; i += TICK_MS) {
        w.f->loop.time += TICK_MS;
        w.f->db->worker.n_jobs += pace == WORKS;
        leases_kick(w.f->n);
    }
}

/* For a minute, a client keeps trying while another node wants the lock. */
static unsigned ms_held_against_others(unsigned timeout_ms, enum pace pace)
{
    struct wire_msg m = {.type = MSG_LOCK};
    unsigned held_ms = 0;

    m.lock.timeout_ms = timeout_ms;
    for (unsigned ms = 0; ms < 60000; ms += TICK_MS) {
        if (!turn_is_busy(&w.turns[0])) {
            w.answers[0] = WAITS;
            turn_lock(&w.turns[0], w.f->db, &m);
        }
        if (w.f->db->lease->state == LEASE_ASKING) {
            grant_at(w.f->db->fsm);
            leases_wanted(w.f->n, TERM, w.number, false);
        }
        held_ms += has_lock() ? TICK_MS : 0;
        job_takes(TICK_MS, pace);
    }
    return held_ms;
}

static struct buffer_status status(void)
{
    struct buffer_status s;

    leases_status(w.f->n, &s);
    return s;
}

/* ======== tests =============================================================== */

/* One at a time, in the order in which they came, whoever leaves in between. */
static void turns_are_served_in_order_under_one_grant(void **state)
{
    (void)state;
    for (int i = 0; i < 4; i++) {
        ask(i, PATIENT_MS);
    }
    turn_end(&w.turns[1]);
    grant();
    assert_int_equal(w.answers[2], WAITS);
    release(0, 0);
    assert_int_equal(w.answers[3], WAITS);
    release(2, 0);
    assert_true(has_lock());
    release(3, 0);
    assert_int_equal(w.n_requests, 1);
    assert_int_equal(w.answers[1], WAITS);
    assert_false(has_lock());
}

static void one_more_than_the_buffer_holds_is_refused(void **state)
{
    (void)state;
    for (int i = 0; i < TURNS; i++) {
        ask(i, PATIENT_MS);
    }
    assert_int_equal(w.answers[TURNS - 1], FLO_BUFFER_FULL);
    assert_int_equal(status().waiting, TURNS - 1);
    assert_int_equal(status().refused, 1);
    turn_cancel_lock(&w.turns[1]);
    ask(TURNS - 1, PATIENT_MS);
    assert_int_equal(w.answers[TURNS - 1], WAITS);
}

/* The longest wait is that of one who left, or of the first who waits. */
static void each_has_its_own_deadline(void **state)
{
    (void)state;
    ask(0, 70);
    pass(50);
    ask(1, PATIENT_MS);
    pass(19);
    assert_int_equal(w.answers[0], WAITS);
    pass(1);
    assert_int_equal(w.answers[0], FLO_BUSY);
    assert_int_equal(status().longest_ms, 70);
    pass(100);
    assert_int_equal(status().longest_ms, 120);
    assert_int_equal(w.n_requests, 1); /* the node keeps its place at the leader */
}

static void another_node_comes_before_those_that_came_after_the_grant(void **state)
{
    (void)state;
    ask(0, PATIENT_MS);
    ask(1, PATIENT_MS);
    grant();
    leases_wanted(w.f->n, TERM, w.number, false);
    ask(2, PATIENT_MS);
    release(0, 0);
    release(1, 0);
    assert_int_equal(w.answers[2], WAITS);
    assert_false(has_lock());
    assert_int_equal(w.n_requests, 2);
}

static void no_turn_begins_under_an_old_grant(void **state)
{
    (void)state;
    ask(0, PATIENT_MS);
    ask(1, PATIENT_MS);
    grant();
    pass(LEASE_MS);
    release(0, 0);
    assert_int_equal(w.answers[1], WAITS);
    assert_false(has_lock());
}

static void the_lock_is_kept_for_a_client_that_writes_without_a_pause(void **state)
{
    (void)state;
    for (int i = 0; i < 2; i++) {
        ask(0, PATIENT_MS);
        grant();
        release(0, 0);
        assert_int_equal(has_lock(), i == 1);
    }
    ask(0, PATIENT_MS);
    release(0, 0);
    assert_int_equal(w.n_requests, 2);
    pass(IDLE_MS);
    assert_false(has_lock());
}

/* Nobody else writes, so SQLite would not be busy. */
static void a_timeout_of_0_waits_for_upkeep_that_makes_progress(void **state)
{
    static const enum db_owner jobs[] = {DB_FOR_WAL_RESTART, DB_FOR_APPLY};

    (void)state;
    for (size_t i = 0; i < sizeof jobs / sizeof *jobs; i++) {
        assert_true(db_claim(w.f->db, jobs[i]));
        ask(0, 0);
        grant();
        job_takes(60000, WORKS);
        assert_true(turn_is_prolonged(&w.turns[0]));
        db_done(w.f->db, jobs[i]);
        pass(100);
        release(0, 0);
        pass(100);
    }
}

static void it_also_waits_while_the_fence_is_lent_or_taken_back(void **state)
{
    struct wire_msg m = {.type = MSG_LOCK};

    (void)state;
    ask(0, 0);
    grant_at(w.f->db->applied);
    job_takes(60000, WORKS);
    run_all(w.f->db);
    assert_int_equal(w.answers[0], FLO_OK);
    turn_release(&w.turns[0], w.turns[0].grant, 0);
    w.answers[0] = WAITS;
    turn_lock(&w.turns[0], w.f->db, &m);
    job_takes(60000, WORKS);
    run_all(w.f->db);
    grant();
    release(0, 0);
}

static void upkeep_that_stands_still_is_blamed_on_the_disk(void **state)
{
    (void)state;
    assert_true(db_claim(w.f->db, DB_FOR_WAL_RESTART));
    ask(0, 0);
    grant();
    job_takes(HANGS_MS, HANGS);
    assert_int_equal(w.answers[0], WAITS);
    job_takes(1000, HANGS);
    assert_int_equal(w.answers[0], FLO_BUSY);
    assert_non_null(strstr(w.answer.result.text, "disk"));
    db_done(w.f->db, DB_FOR_WAL_RESTART);
}

static void a_refusal_says_whether_only_upkeep_was_in_the_way(void **state)
{
    (void)state;
    assert_true(db_claim(w.f->db, DB_FOR_WAL_RESTART));
    ask(0, 50);
    grant();
    pass(50);
    assert_int_equal(w.answer.result.txid, WIRE_UPKEEP);
    ask(0, 50);
    ask(1, 50);
    grant();
    db_done(w.f->db, DB_FOR_WAL_RESTART);
    pass(1);
    pass(50);
    assert_int_equal(w.answers[1], FLO_BUSY);
    assert_int_equal(w.answer.result.txid, 0);
}

static void applying_is_no_upkeep_while_others_go_on_committing(void **state)
{
    (void)state;
    assert_true(db_claim(w.f->db, DB_FOR_APPLY));
    ask(0, 0);
    grant_at((struct position){5, 0});
    job_takes(1000, WORKS);
    assert_int_equal(w.answers[0], FLO_BUSY);
    db_done(w.f->db, DB_FOR_APPLY);
}

/* However soon its client gives up, and however often it tries again. */
static void a_node_whose_job_hangs_holds_up_the_others_once(void **state)
{
    static const unsigned timeouts_ms[] = {0, 30, PATIENT_MS};

    (void)state;
    for (size_t i = 0; i < sizeof timeouts_ms / sizeof *timeouts_ms; i++) {
        commit_next(w.f->db);
        assert_in_range(ms_held_against_others(timeouts_ms[i], HANGS), 1, LAG_GRACE_MS);
        turn_end(&w.turns[0]);
        run_all(w.f->db);
        ask(0, PATIENT_MS);
        grant();
        release(0, 0);
        pass(1000);
    }
}

static void one_that_makes_progress_holds_them_up_within_a_budget(void **state)
{
    (void)state;
    commit_next(w.f->db);
    assert_in_range(ms_held_against_others(PATIENT_MS, WORKS), LAG_BUDGET_MS,
                    LAG_BUDGET_MS + LAG_GRACE_MS);
}

static void a_fence_that_cannot_be_lent_holds_up_no_other_node(void **state)
{
    (void)state;
    ask(0, PATIENT_MS);
    grant_at(w.f->db->applied);
    leases_wanted(w.f->n, TERM, w.number, false);
    job_takes(LAG_GRACE_MS, HANGS);
    assert_false(has_lock());
    run_all(w.f->db);
    grant();
    release(0, 0);
}

static void a_node_does_not_ask_while_only_its_disk_hangs(void **state)
{
    (void)state;
    w.f->n->disk_hangs = w.f->n->is_sick = true;
    ask(0, 100);
    ask(1, PATIENT_MS);
    pass(100);
    assert_int_equal(w.n_requests, 0);
    assert_non_null(strstr(w.answer.result.text, "disk"));
    w.f->n->is_sick = false;
    pass(1);
    assert_int_equal(w.n_requests, 1);
    grant();
    release(1, 0);
}

static void a_commit_keeps_the_lock_only_while_its_pages_are_being_read(void **state)
{
    static const uint8_t header[24];
    struct wire_msg m = {.type = MSG_COMMIT};

    (void)state;
    w.f->n->settings.max_transaction_ms = 10000;
    ask(0, PATIENT_MS);
    grant();
    m.commit.grant = w.turns[0].grant;
    m.commit.commit_id = 99;
    m.commit.header = (struct wire_blob){header, sizeof header};
    turn_commit(&w.turns[0], &m);
    for (int ms = 0; ms < 20000; ms += TICK_MS) {
        unsigned n_requests = w.n_requests;

        job_takes(TICK_MS, ms < 10000 ? WORKS : HANGS);
        leases_renew(w.f->n);
        if (w.n_requests > n_requests) {
            assert_true(ms < 11000);
            grant_at(w.f->db->applied);
        }
    }
    assert_true(w.n_requests > 10);
}

/* The RELEASE of the last one may be read after the request. */
static void a_timeout_of_0_waits_for_a_release_that_is_on_its_way(void **state)
{
    (void)state;
    ask(0, PATIENT_MS);
    grant();
    ask(1, 0);
    pass(LOCKQ_LEAST_MS - 1);
    release(0, 0);
    assert_int_equal(w.answers[1], FLO_OK);
    ask(2, 0);
    pass(LOCKQ_LEAST_MS);
    assert_int_equal(w.answers[2], FLO_BUSY);
}

static void a_lock_that_lingers_is_nobody_elses(void **state)
{
    (void)state;
    ask(0, PATIENT_MS);
    ask(1, PATIENT_MS);
    grant();
    release(0, 20);
    ask(0, PATIENT_MS);
    release(0, 20);
    pass(19);
    assert_int_equal(w.answers[1], WAITS);
    pass(1);
    assert_int_equal(w.answers[1], FLO_OK);
}

/* The client reads while its lock lingers, so its snapshot would make the restart fail. */
static void the_wal_is_restarted_after_the_transaction_whose_lock_lingers(void **state)
{
    struct db *db = w.f->db;
    struct node *n = w.f->n;

    (void)state;
    for (int i = 0; i < CHECKPOINT_FRAMES; i++) {
        commit_next(db);
        run_all(db);
    }
    ask(0, PATIENT_MS);
    grant();
    n->background_running = true;
    release(0, 20);
    assert_true(fake_worker_run(&n->background) && fake_worker_end(&n->background));
    assert_int_equal(db->use.owner, DB_NOBODY);
    ask(0, PATIENT_MS);
    assert_true(db->wal_frames >= CHECKPOINT_FRAMES);
    release(0, 0);
    assert_int_equal(db->wal_frames, 0);
    n->background_running = false;
}

/* It was about to give a client the lock; others may have written since. */
static void a_daemon_that_stood_still_asks_again(void **state)
{
    (void)state;
    ask(0, PATIENT_MS);
    assert_true(db_claim(w.f->db, DB_FOR_WAL_RESTART));
    grant();
    leases_stood_still(w.f->n);
    db_done(w.f->db, DB_FOR_WAL_RESTART);
    pass(1);
    assert_int_equal(w.answers[0], WAITS);
    assert_false(has_lock());
    grant();
    assert_int_equal(w.answers[0], FLO_OK);
}

static void a_replica_that_stands_still_holds_up_no_other_node(void **state)
{
    (void)state;
    ask(0, PATIENT_MS);
    grant_at((struct position){2, 0});
    pass(1000);
    assert_false(has_lock());
    assert_int_equal(w.n_requests, 1);
    commit_next(w.f->db);
    run_all(w.f->db);
    assert_int_equal(w.n_requests, 2);
}

/* The next client must not wait for the fence while its node holds the cluster's write lock. */
static void nor_does_a_client_that_keeps_the_fence(void **state)
{
    struct fence fence;
    char path[sizeof w.f->dir + 16];

    (void)state;
    ask(0, PATIENT_MS);
    ask(1, PATIENT_MS);
    grant();
    snprintf(path, sizeof path, "%s/app.db-fence", w.f->dir);
    assert_int_equal(fence_open(&fence, path, 0), FLO_OK);
    assert_int_equal(fence_try_lock(&fence), FLO_OK);
    release(0, 0);
    pass(LEASE_MS);
    assert_false(has_lock());
    assert_int_equal(w.n_requests, 1);
    fence_close(&fence);
    pass(20);
    assert_int_equal(w.n_requests, 2);
}

static void the_lock_is_claimed_from_a_new_leader(void **state)
{
    (void)state;
    ask(0, PATIENT_MS);
    grant();
    w.f->n->view.term++;
    pass(1);
    assert_int_equal(w.request.peer_lock.held, w.number);
    grant();
    assert_true(leases_have(w.f->n, w.number));
    pass(1);
    assert_int_equal(w.n_requests, 2);
}

/* A connection to a database that was dropped may ask for one that was made under its name. */
static void the_lock_of_an_empty_database_is_not_shared(void **state)
{
    struct wire_msg m = {.type = MSG_SHARE};
    struct db *db;

    (void)state;
    assert_int_equal(db_create_at(w.f->n, "empty", (struct life){0, LIFE_AT_LATEST}, &db), FLO_OK);
    run_all(db);
    m.lock.timeout_ms = PATIENT_MS;
    w.answers[0] = WAITS;
    turn_lock(&w.turns[0], db, &m);
    grant_at(db->applied);
    run_all(db);
    assert_int_equal(w.answers[0], FLO_OK);
    assert_false(lease_baton(db->lease)->shared);
    turn_end(&w.turns[0]);
    run_all(db);
    end_db(db);
}

/* The transaction failed between INIT and its next LOCK: the grant is of before page 1. */
static void a_first_transaction_that_fails_costs_the_next_one_nothing(void **state)
{
    struct db *app = w.f->db;

    (void)state;
    assert_int_equal(db_create_at(w.f->n, "empty", (struct life){0, LIFE_AT_LATEST}, &w.f->db), FLO_OK);
    run_all(w.f->db);
    ask(0, 0);
    grant();
    release(0, 0);
    ask(0, 0);
    grant();
    turn_keep_for_init(&w.turns[0], w.f->db);
    run_all(w.f->db);
    commit_first(w.f->db);
    run_all(w.f->db);
    release(0, 0);
    ask(0, 0);
    assert_int_equal(w.answers[0], WAITS);
    grant();
    release(0, 0);
    end_db(w.f->db);
    w.f->db = app;
}

/* The leader's answer may overtake raft's log, so that the end of a long transaction is seen there
 * only when its client has gone. That says nothing about the next one. */
static void what_the_leader_refuses_is_not_applied(void **state)
{
    struct db *db = w.f->db;
    struct txn_builder b;

    (void)state;
    w.f->n->settings.max_transaction_bytes = 8 << 20;
    make_long(db, db->applied, &b);
    ask(0, PATIENT_MS);
    grant();
    propose(make_long);
    commit_part(db, &b, 0);
    answer_proposal(FLO_OK);
    release(0, 0);
    for (size_t i = 1; i < b.n_records; i++) {
        commit_part(db, &b, i);
    }
    txn_builder_close(&b);
    ask(0, PATIENT_MS);
    grant();
    propose(make_next);
    answer_proposal(FLO_LOST);
    release(0, 0);
    assert_true(is_current(db));
    assert_int_equal(db->applied.txid, 2);
}

/* The next leader may commit the rest. */
static void the_beginning_of_what_is_given_up_is_applied(void **state)
{
    struct db *db = w.f->db;
    struct txn_builder b;

    (void)state;
    w.f->n->settings.max_transaction_bytes = 8 << 20;
    make_long(db, db->applied, &b);
    ask(0, PATIENT_MS);
    grant();
    propose(make_long);
    commit_part(db, &b, 0);
    w.f->loop.time += w.f->n->settings.commit_timeout_ms;
    proposals_tick(w.f->n);
    release(0, 0);
    for (size_t i = 1; i < b.n_records; i++) {
        commit_part(db, &b, i);
    }
    txn_builder_close(&b);
    run_all(db);
    assert_true(is_current(db));
    assert_int_equal(db->applied.txid, 2);
}

static void an_early_grant_waits_for_its_position(void **state)
{
    (void)state;
    ask(0, PATIENT_MS);
    grant_at((struct position){w.f->db->applied.txid + 1, 1});
    pass(50);
    assert_int_equal(w.answers[0], WAITS);
    assert_true(has_lock());
}

/* Even after the node has given up waiting for that position. */
static void an_early_grant_ends_with_its_term(void **state)
{
    (void)state;
    ask(0, PATIENT_MS);
    grant_at((struct position){w.f->db->applied.txid + 1, 1});
    job_takes(LAG_STILL_MS, HANGS);
    w.f->n->view.term++;
    pass(1);
    grant();
    assert_int_equal(w.answers[0], FLO_OK);
}

/* The leader may have revoked it long ago. */
static void a_delayed_grant_is_only_for_those_who_came_in_its_time(void **state)
{
    (void)state;
    w.fresh_ms = WIRE_FRESH_MS;
    ask(0, PATIENT_MS);
    pass(WIRE_FRESH_MS);
    ask(1, PATIENT_MS);
    pass(1);
    ask(2, PATIENT_MS);
    grant();
    release(0, 0);
    release(1, 0);
    assert_int_equal(w.answers[2], WAITS);
    assert_false(has_lock());
    grant();
    assert_int_equal(w.answers[2], FLO_OK);
}

static void a_lock_that_lingers_past_its_time_is_confirmed_first(void **state)
{
    (void)state;
    for (uint64_t confirmed_ms = 0; confirmed_ms <= 1; confirmed_ms++) {
        w.fresh_ms = 0;
        ask(0, PATIENT_MS);
        grant();
        release(0, 50);
        pass(10);
        ask(0, PATIENT_MS);
        assert_true(w.answers[0] == WAITS && has_lock());
        w.fresh_ms = confirmed_ms;
        grant();
        assert_int_equal(w.answers[0], confirmed_ms > 0 ? FLO_OK : WAITS);
        assert_int_equal(has_lock(), confirmed_ms > 0);
    }
}

static void on_commit(struct turn *t, int rc, uint64_t txid)
{
    (void)txid;
    w.answers[t - w.turns] = rc;
}

/* Under a dead daemon's grant, the frames are still in the WAL for any guest to commit. */
static void a_late_transaction_is_lost_only_under_the_leases_own_grant(void **state)
{
    struct wire_msg m = {.type = MSG_PENDING, .pending = {.txid = w.f->db->applied.txid + 1, .commit_id = 9}};

    (void)state;
    w.turns[1].on_commit = on_commit;
    assert_false(turn_pending(&w.turns[1], w.f->db, &m));
    ask(0, PATIENT_MS);
    grant();
    release(0, 0);
    for (int i = -1; i <= 1; i++) {
        m.pending.grant = w.turns[0].grant + (uint64_t)i;
        w.answers[1] = WAITS;
        assert_int_equal(turn_pending(&w.turns[1], w.f->db, &m), i == 0);
        assert_int_equal(w.answers[1], i == 0 ? FLO_LOST : WAITS);
    }
}

/* Turn 0 has the fence under this node's second lease in a row. Its leader seems far away. */
static struct lease *write_alone_from_afar(void)
{
    struct peers *p = w.f->n->peers;

    p->n = 1;
    p->list[0] = (struct peer){.id = w.f->n->settings.id, .version = WIRE_VERSION, .latency_ms = 20,
                               .n_far = PEER_FAR_TRIPS};
    ask(0, PATIENT_MS);
    grant();
    assert_int_equal(lease_keep(w.f->db->lease, false), WIRE_KEEP_NOT);
    release(0, 0);
    pass(1000);
    ask(0, PATIENT_MS);
    grant();
    assert_int_equal(lease_keep(w.f->db->lease, false), WIRE_KEEP_RENEWED);
    return w.f->db->lease;
}

static void a_renewal_counts_from_sending_and_ends_before_a_claim_would(void **state)
{
    struct lease *l = write_alone_from_afar();

    (void)state;
    propose(make_next);
    pass(100);
    answer_proposal(FLO_OK);
    pass(RENEWED_MS - 101);
    assert_true(has_lock() && lease_is_young(l));
    pass(WIRE_CLAIM_MS - RENEWED_MS);
    assert_false(has_lock() || lease_is_young(l));
    assert_true(lease_now(l) - l->commit.proposed_at < WIRE_CLAIM_MS);
}

static void a_renewal_ends_with_its_term(void **state)
{
    (void)state;
    write_alone_from_afar();
    propose(make_next);
    answer_proposal(FLO_OK);
    w.f->n->view.term++;
    pass(1);
    assert_false(has_lock());
}

static void nothing_is_renewed_beside_a_waiting_node(void **state)
{
    struct lease *l = write_alone_from_afar();

    (void)state;
    leases_wanted(w.f->n, TERM, w.number, false);
    pass(1000);
    assert_int_equal(lease_keep(l, false), WIRE_KEEP_NOT);
}

/* Clients recover one batch's worth at once, and take what is behind it for lost. */
static void no_more_is_in_flight_than_fits_into_one_batch(void **state)
{
    static struct turn pending[COMMIT_BATCH_MAX + 5];
    struct lease l = {.db = w.f->db};
    bool any_waits = false;

    (void)state;
    for (unsigned i = 0; i < COMMIT_BATCH_MAX + 5; i++) {
        pending[i] = (struct turn){.next = l.holders, .txid = l.db->applied.txid + 1 + i,
                                   .last_frame = l.db->wal_frames + 1 + i};
        l.holders = &pending[i];
    }
    assert_int_equal(lease_end_of_batch(&l, &any_waits), l.db->wal_frames + COMMIT_BATCH_MAX);
}

int main(void)
{
#define T(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        T(turns_are_served_in_order_under_one_grant),
        T(one_more_than_the_buffer_holds_is_refused),
        T(each_has_its_own_deadline),
        T(another_node_comes_before_those_that_came_after_the_grant),
        T(no_turn_begins_under_an_old_grant),
        T(the_lock_is_kept_for_a_client_that_writes_without_a_pause),
        T(a_timeout_of_0_waits_for_a_release_that_is_on_its_way),
        T(a_timeout_of_0_waits_for_upkeep_that_makes_progress),
        T(it_also_waits_while_the_fence_is_lent_or_taken_back),
        T(upkeep_that_stands_still_is_blamed_on_the_disk),
        T(a_refusal_says_whether_only_upkeep_was_in_the_way),
        T(applying_is_no_upkeep_while_others_go_on_committing),
        T(a_node_whose_job_hangs_holds_up_the_others_once),
        T(one_that_makes_progress_holds_them_up_within_a_budget),
        T(a_fence_that_cannot_be_lent_holds_up_no_other_node),
        T(a_node_does_not_ask_while_only_its_disk_hangs),
        T(a_commit_keeps_the_lock_only_while_its_pages_are_being_read),
        T(a_lock_that_lingers_is_nobody_elses),
        T(the_wal_is_restarted_after_the_transaction_whose_lock_lingers),
        T(a_daemon_that_stood_still_asks_again),
        T(a_replica_that_stands_still_holds_up_no_other_node),
        T(nor_does_a_client_that_keeps_the_fence),
        T(the_lock_is_claimed_from_a_new_leader),
        T(the_lock_of_an_empty_database_is_not_shared),
        T(a_first_transaction_that_fails_costs_the_next_one_nothing),
        T(an_early_grant_waits_for_its_position),
        T(an_early_grant_ends_with_its_term),
        T(a_renewal_counts_from_sending_and_ends_before_a_claim_would),
        T(a_renewal_ends_with_its_term),
        T(a_delayed_grant_is_only_for_those_who_came_in_its_time),
        T(a_lock_that_lingers_past_its_time_is_confirmed_first),
        T(a_late_transaction_is_lost_only_under_the_leases_own_grant),
        T(nothing_is_renewed_beside_a_waiting_node),
        T(no_more_is_in_flight_than_fits_into_one_batch),
        T(what_the_leader_refuses_is_not_applied),
        T(the_beginning_of_what_is_given_up_is_applied),
    };
#undef T

    return cmocka_run_group_tests(tests, NULL, NULL);
}
