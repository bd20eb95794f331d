/* The rules of a commit (lib/replica/commit_rules.h): the cases that were once bugs, and
 * both kinds of driver against a cluster that answers, loses and repeats at random. */
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/replica/commit_rules.h"
#include "lib/base/error.h"

#define TXID 100 /* of the first transaction of a batch */
#define SEEDS 20000

/* ======== helpers ============================================================= */

static uint64_t id_of(uint64_t txid)
{
    return 0xabc000 + txid;
}

static struct commit_batch batch_of(unsigned n)
{
    struct commit_batch b = {.txid = TXID, .n = n};

    for (unsigned i = 0; i < n; i++) {
        b.ids[i] = id_of(TXID + i);
    }
    return b;
}

static struct commit ready(unsigned n)
{
    struct commit_batch b = batch_of(n);
    struct commit c = {0};

    commit_begin(&c);
    commit_collected(&c, &b, FLO_OK);
    return c;
}

static struct commit answered(unsigned n, int rc)
{
    struct commit c = ready(n);

    commit_sent(&c);
    commit_answered(&c, rc);
    return c;
}

static struct commit resumed(unsigned n)
{
    struct commit_batch b = batch_of(n);
    struct commit c = {0};

    commit_resume(&c, &b);
    return c;
}

static void assert_outcome(const struct commit *c, int outcome)
{
    assert_int_equal(c->state, COMMIT_DECIDED);
    assert_int_equal(c->outcome, outcome);
}

/* ======== cases =============================================================== */

static void never_sent_is_certainly_not_committed(void **state)
{
    struct commit c = ready(1);

    (void)state;
    commit_give_up(&c, FLO_NOLEADER);
    assert_outcome(&c, FLO_NOLEADER);
}

static void unanswered_is_unknown(void **state)
{
    struct commit c = ready(1);

    (void)state;
    commit_sent(&c);
    commit_give_up(&c, FLO_NOLEADER);
    assert_outcome(&c, FLO_UNKNOWN);
}

/* The leader says FLO_UNKNOWN; the log may still bring it. */
static void too_long_ago_is_no_refusal(void **state)
{
    struct commit c = answered(1, FLO_UNKNOWN);

    (void)state;
    assert_int_equal(c.state, COMMIT_READY);
    commit_saw(&c, TXID, id_of(TXID));
    assert_outcome(&c, FLO_OK);
}

/* A leader that stood still for a moment refuses a record in the middle as busy. */
static void not_taken_is_sent_again(void **state)
{
    static const int answers[] = {FLO_BUSY, FLO_NOTLEADER};

    (void)state;
    for (size_t i = 0; i < sizeof answers / sizeof *answers; i++) {
        struct commit c = answered(1, answers[i]);

        assert_false(c.in_doubt);
        commit_sent(&c);
        commit_answered(&c, FLO_OK);
        assert_outcome(&c, FLO_OK);
    }
}

/* Neither the want of space for a lock, nor a later attempt that was not taken, ends the doubt. */
static void no_room_says_nothing_of_what_was_proposed(void **state)
{
    struct commit c = answered(1, FLO_UNKNOWN);

    (void)state;
    commit_sent(&c);
    commit_answered(&c, FLO_NOTLEADER);
    commit_give_up(&c, FLO_FULL);
    assert_outcome(&c, FLO_UNKNOWN);
}

/* A dead daemon's proposal can reach the leader after the guest has given that grant back. */
static void a_new_grant_does_not_end_the_doubt(void **state)
{
    struct commit interrupted = answered(1, FLO_UNKNOWN), unreadable = resumed(1);

    (void)state;
    commit_locked(&interrupted, TXID - 1);
    commit_give_up(&interrupted, FLO_BUSY);
    assert_outcome(&interrupted, FLO_UNKNOWN);
    commit_locked(&unreadable, TXID - 1);
    commit_collected(&unreadable, &(struct commit_batch){0}, FLO_IO);
    assert_outcome(&unreadable, FLO_UNKNOWN);
}

static void what_was_not_seen_may_be_an_earlier_attempt(void **state)
{
    struct commit c = answered(1, FLO_UNKNOWN), never_sent = ready(1);

    (void)state;
    commit_locked(&c, TXID);
    assert_outcome(&c, FLO_UNKNOWN);
    commit_locked(&never_sent, TXID);
    assert_outcome(&never_sent, FLO_LOST);
}

static void a_dropped_database_may_have_had_an_earlier_attempt(void **state)
{
    struct commit c = answered(1, FLO_UNKNOWN), first = answered(1, FLO_NOTFOUND);

    (void)state;
    commit_sent(&c);
    commit_answered(&c, FLO_NOTFOUND);
    assert_outcome(&c, FLO_UNKNOWN);
    assert_outcome(&first, FLO_NOTFOUND);
}

static void another_transaction_in_its_place_is_a_loss(void **state)
{
    struct commit c = resumed(3);

    (void)state;
    commit_saw(&c, TXID - 1, 1);
    assert_int_equal(c.state, COMMIT_WRITTEN);
    commit_saw(&c, TXID, 1);
    assert_outcome(&c, FLO_LOST);
}

/* The daemon had proposed two of the three before it died. */
static void the_beginning_of_a_batch_may_be_committed(void **state)
{
    (void)state;
    for (int others_wrote = 0; others_wrote < 2; others_wrote++) {
        struct commit c = resumed(3);

        commit_saw(&c, TXID, id_of(TXID));
        commit_saw(&c, TXID + 1, id_of(TXID + 1));
        if (others_wrote) {
            commit_saw(&c, TXID + 2, 1);
        }
        commit_locked(&c, TXID + 1 + others_wrote);
        assert_outcome(&c, FLO_OK);
        assert_int_equal(commit_last_txid(&c), TXID + 1);
        assert_false(commit_has(&c, TXID + 2, id_of(TXID + 2)));
    }
}

static void what_is_behind_an_unknown_batch_is_lost(void **state)
{
    struct commit c = answered(2, FLO_UNKNOWN);

    (void)state;
    commit_give_up(&c, FLO_NOLEADER);
    assert_int_equal(commit_outcome_of(&c, TXID + 1), FLO_UNKNOWN);
    assert_int_equal(commit_outcome_of(&c, TXID + 2), FLO_LOST);
}

/* Unlike a leader's answer, FLO_BUSY is a verdict here. */
static void another_driver_raises_and_ends_the_doubt(void **state)
{
    struct commit c = ready(1), given_up;

    (void)state;
    commit_learned(&c, FLO_UNKNOWN);
    given_up = c;
    commit_give_up(&given_up, FLO_BUSY);
    assert_outcome(&given_up, FLO_UNKNOWN);
    commit_learned(&c, FLO_BUSY);
    assert_outcome(&c, FLO_BUSY);
}

/* The daemon stood still, and the client had it committed through another node. */
static void published_already_is_committed(void **state)
{
    struct commit_batch b = batch_of(1);
    struct commit c = {0};

    (void)state;
    commit_begin(&c);
    commit_collected(&c, &b, FLO_DUPLICATE);
    commit_give_up(&c, FLO_BUSY);
    assert_outcome(&c, FLO_OK);
}

static void assert_aborts(struct commit c, void (*move)(struct commit *))
{
    pid_t pid = fork();
    int status;

    if (pid == 0) {
        setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
        signal(SIGABRT, SIG_DFL);
        close(STDERR_FILENO);
        move(&c);
        _exit(0);
    }
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);
}

static void an_illegal_move_stops_the_process(void **state)
{
    (void)state;
    assert_aborts(ready(1), commit_begin);
    assert_aborts(ready(1), commit_end);
    assert_aborts(resumed(1), commit_sent);
    assert_aborts(answered(1, FLO_OK), commit_sent);
}

/* ======== a cluster at random ================================================= */

/* Its log from TXID on. A proposal that was not answered may be committed at any later time, until
 * its place is taken or a leader has refused it. */
struct model
{
    uint64_t random;
    uint64_t log[2 * COMMIT_BATCH_MAX];
    unsigned n_log;
    unsigned in_flight; /* so many of our transactions, from the first on */
};

static unsigned dice(struct model *m, unsigned sides)
{
    m->random = m->random * 6364136223846793005u + 1442695040888963407u;
    return (unsigned)(m->random >> 33) % sides;
}

static void land(struct model *m)
{
    bool is_free = m->n_log == 0;

    for (unsigned i = 0; is_free && i < m->in_flight; i++) {
        m->log[m->n_log++] = id_of(TXID + i);
    }
    m->in_flight = 0;
}

static void time_passes(struct model *m)
{
    if (dice(m, 4) == 0) {
        land(m);
    }
    if (dice(m, 8) == 0 && m->n_log < COMMIT_BATCH_MAX) {
        m->log[m->n_log++] = 1; /* somebody else's */
    }
}

static bool is_in_log(const struct model *m, unsigned i)
{
    return i < m->n_log && m->log[i] == id_of(TXID + i);
}

static void propose(struct model *m, struct commit *c)
{
    unsigned luck = dice(m, 8);

    commit_sent(c);
    if (luck < 2 || (is_in_log(m, 0) && !is_in_log(m, c->batch.n - 1))) { /* its grant is over then */
        commit_answered(c, luck == 0 ? FLO_NOTLEADER : FLO_BUSY);
        return;
    }
    m->in_flight = c->batch.n;
    if (luck == 2) {
        commit_give_up(c, FLO_NOLEADER);
    } else if (luck < 6) {
        commit_answered(c, FLO_UNKNOWN);
    } else {
        m->in_flight = luck == 6 ? m->in_flight : 0;
        land(m);
        commit_answered(c, is_in_log(m, 0) ? FLO_OK : luck == 6 ? FLO_LOST : FLO_FULL);
    }
}

/* The entries come before the grant; the link may break in between, and they come again. */
static bool lock(struct model *m, struct commit *c)
{
    bool breaks = dice(m, 3) == 0, is_too_far_back = dice(m, 10) == 0;

    for (unsigned i = 0; i < m->n_log && !is_too_far_back && !(breaks && dice(m, 3) == 0); i++) {
        commit_saw(c, TXID + i, m->log[i]);
    }
    if (!breaks) {
        commit_locked(c, TXID - 1 + m->n_log);
    }
    return !breaks && c->state != COMMIT_DECIDED;
}

static void drive(struct model *m, struct commit *c, bool has_daemon)
{
    while (c->state != COMMIT_DECIDED) {
        time_passes(m);
        if (dice(m, 12) == 0) {
            commit_give_up(c, FLO_BUSY);
        } else if (has_daemon && is_in_log(m, 0) && dice(m, 2) == 0) { /* raft applies them */
            for (unsigned i = 0; i < c->batch.n; i++) {
                commit_saw(c, TXID + i, m->log[i]);
            }
        } else if (has_daemon || lock(m, c)) {
            if (c->state == COMMIT_WRITTEN) {
                struct commit_batch b = batch_of(1 + dice(m, c->batch.n));

                commit_collected(c, &b, FLO_OK);
            }
            propose(m, c);
        }
    }
}

/* What is called committed is in the log; what is called not committed never gets there. */
static void no_outcome_is_ever_wrong(void **state)
{
    unsigned n_ok = 0, n_cut = 0, n_unknown = 0, n_not = 0;

    (void)state;
    for (unsigned seed = 1; seed <= SEEDS; seed++) {
        struct model m = {.random = seed};
        unsigned n = 1 + dice(&m, COMMIT_BATCH_MAX / 8), kind = dice(&m, 3);
        struct commit c = kind == 2 ? resumed(n) : ready(n);

        m.in_flight = kind == 2 ? dice(&m, n + 1) : 0;
        drive(&m, &c, kind == 0);
        land(&m);
        /* Unless a guest's batch is lost, what lies behind it gets a commit of its own. */
        for (unsigned i = 0; i < (c.outcome == FLO_OK || c.outcome == FLO_UNKNOWN ? c.batch.n : n); i++) {
            int rc = c.outcome == FLO_OK ? FLO_OK : commit_outcome_of(&c, TXID + i);
            bool is_told = rc == FLO_OK && commit_has(&c, TXID + i, id_of(TXID + i));

            if (rc != FLO_UNKNOWN && is_told != is_in_log(&m, i)) {
                fail_msg("seed %u: transaction %u of %u: %s", seed, i, n, flo_strerror(rc));
            }
        }
        n_ok += c.outcome == FLO_OK;
        n_cut += c.outcome == FLO_OK && c.n_seen > 0 && c.batch.n < n;
        n_unknown += c.outcome == FLO_UNKNOWN;
        n_not += c.outcome != FLO_OK && c.outcome != FLO_UNKNOWN;
        commit_end(&c);
    }
    assert_true(n_ok > SEEDS / 10 && n_unknown > SEEDS / 10 && n_not > SEEDS / 10);
    assert_true(n_cut > SEEDS / 100);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(never_sent_is_certainly_not_committed),
        cmocka_unit_test(unanswered_is_unknown),
        cmocka_unit_test(too_long_ago_is_no_refusal),
        cmocka_unit_test(not_taken_is_sent_again),
        cmocka_unit_test(no_room_says_nothing_of_what_was_proposed),
        cmocka_unit_test(a_new_grant_does_not_end_the_doubt),
        cmocka_unit_test(what_was_not_seen_may_be_an_earlier_attempt),
        cmocka_unit_test(a_dropped_database_may_have_had_an_earlier_attempt),
        cmocka_unit_test(another_transaction_in_its_place_is_a_loss),
        cmocka_unit_test(the_beginning_of_a_batch_may_be_committed),
        cmocka_unit_test(what_is_behind_an_unknown_batch_is_lost),
        cmocka_unit_test(another_driver_raises_and_ends_the_doubt),
        cmocka_unit_test(published_already_is_committed),
        cmocka_unit_test(an_illegal_move_stops_the_process),
        cmocka_unit_test(no_outcome_is_ever_wrong),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
