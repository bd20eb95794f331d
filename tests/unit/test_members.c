/* Who belongs to the cluster: what is believed, and when not any more. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "lib/directory/nodefile.h"
#include "tests/unit/host.h"
#include "daemon/members/members.h"

/* ---------------------------- fixture ---------------------------- */

static struct host host; /* node 1 of three */
static struct members *m = &host.members;

static void member_left(struct node *n, uint32_t id)
{
    (void)n;
    (void)id;
}

static int setup(void **state)
{
    (void)state;
    static const struct node_hooks hooks = {.member_left = member_left};
    static uv_loop_t loop; /* only its clock is read */

    memset(&host, 0, sizeof host);
    host_connect(&host);
    host.node.hooks = &hooks;
    host.node.loop = &loop;
    snprintf(host.node.settings.dir, sizeof host.node.settings.dir, "/tmp/members-XXXXXX");
    assert_non_null(mkdtemp(host.node.settings.dir));
    host.node.settings.id = 1;
    host.node.identity = 100;
    for (unsigned i = 0; i < 3; i++) {
        struct member *s = &host.node.settings.members[host.node.settings.n_members++];
        s->id = i + 1;
        snprintf(s->address, sizeof s->address, "host:%u", 7001 + i);
    }
    members_init(&host.node);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    return rmdir(host.node.settings.dir);
}

static struct transport_connect *attempt; /* the last one to reach node 3 */

int __wrap_transport_connect(struct transport *t, struct transport_connect *req, uint32_t id, const char *address);
int __wrap_transport_connect(struct transport *t, struct transport_connect *req, uint32_t id, const char *address)
{
    (void)t, (void)address;
    attempt = id == 3 ? req : attempt;
    return FLO_OK;
}

/* ---------------------------- helpers ---------------------------- */

static struct member_record member(uint32_t id, uint64_t identity)
{
    struct member_record rec = {.id = id, .identity = identity};

    snprintf(rec.address, sizeof rec.address, "new:%u", id);
    return rec;
}

static void applied(uint32_t id, uint64_t identity, bool removed,
                    uint64_t index)
{
    struct member_record rec = member(id, identity);

    rec.removed = removed;
    members_applied(m, &rec, index);
}

static bool connects_after(uint64_t ms)
{
    attempt = NULL;
    host.node.loop->time += ms;
    host.node.idle = true; /* so that it sends no report */
    host.node.peers->announced_at = uv_now(host.node.loop);
    peers_tick(&host.node);
    return attempt != NULL;
}

/* ----------------------------- tests ----------------------------- */

/* Before the log has said anything, who comes first under a number of the
 * settings is believed, and then nobody else. */
static void first_sight(void **state)
{
    (void)state;
    assert_false(members_formed(m));
    assert_int_equal(members_check(m, 2, 200), FLO_OK);
    assert_int_equal(members_check(m, 2, 200), FLO_OK);
    assert_int_equal(members_check(m, 2, 201), FLO_IDENTITY);
    assert_int_equal(members_check(m, 3, 0), FLO_IDENTITY);
    assert_int_equal(members_check(m, 9, 900), FLO_IDENTITY);
}

/* Once the log has introduced this node, only it introduces others; who knocks is
 * remembered for a leader to introduce. */
static void formed(void **state)
{
    (void)state;
    applied(1, 100, false, 3);
    assert_true(members_formed(m));
    assert_int_equal(members_check(m, 2, 200), FLO_BUSY);
    assert_int_equal(members_live(m, 2)->knocking, 200);
    applied(2, 200, false, 4);
    assert_int_equal(members_live(m, 2)->knocking, 0);
    assert_int_equal(members_check(m, 2, 200), FLO_OK);
    assert_int_equal(members_check(m, 2, 201), FLO_IDENTITY);
    assert_string_equal(members_live(m, 2)->rec.address, "new:2");
}

/* Who was in a line of the file that is lost may tell this node of the log: he is
 * believed again, and nobody whom raft does not know. */
static void lost_from_the_file(void **state)
{
    (void)state;
    applied(1, 100, false, 3);
    assert_int_equal(members_check(m, 2, 200), FLO_BUSY);
    m->gaps = true;
    assert_int_equal(members_check(m, 2, 200), FLO_OK);
    assert_int_equal(members_check(m, 2, 201), FLO_IDENTITY);
    members_heard_of(m, &(struct hello){.sender = 9, .address = "host:9"});
    assert_null(members_known(m, 9));
}

/* A leader counts nobody before the log knows him, however new it is. */
static void leading(void **state)
{
    (void)state;
    host.node.raft.state = RAFT_LEADER;
    assert_int_equal(members_check(m, 2, 200), FLO_BUSY);
    host.node.raft.state = RAFT_FOLLOWER;
    assert_int_equal(members_check(m, 2, 201), FLO_OK);
    assert_int_equal(members_check(m, 2, 200), FLO_IDENTITY);
}

/* A wiped node is refused until the log says that it is the member now; then
 * the old one is. */
static void replaced(void **state)
{
    (void)state;
    applied(1, 100, false, 3);
    applied(2, 200, false, 4);
    assert_int_equal(members_check(m, 2, 201), FLO_IDENTITY);
    applied(2, 201, false, 9);
    assert_int_equal(members_check(m, 2, 201), FLO_OK);
    assert_int_equal(members_check(m, 2, 200), FLO_IDENTITY);
}

static void removed(void **state)
{
    (void)state;
    applied(1, 100, false, 3);
    applied(2, 200, false, 4);
    applied(2, 200, true, 5);
    assert_int_equal(members_check(m, 2, 200), FLO_IDENTITY);
    assert_null(members_live(m, 2));
    assert_null(members_named(m, "new:2"));
    assert_non_null(members_named(m, "3"));
}

/* A connection that was accepted from the old incarnation is not heard after
 * the new one has taken its number, nor one of a removed node. */
static void admitted(void **state)
{
    const char *label = NULL;

    (void)state;
    applied(1, 100, false, 3);
    applied(2, 200, false, 4);
    assert_true(members_admit(m, 2, "2 00000000000000c8", &label));
    assert_string_equal(label, "2");
    applied(2, 201, false, 5);
    assert_false(members_admit(m, 2, "2 00000000000000c8", &label));
    assert_true(members_admit(m, 2, "2 00000000000000c9", &label));
    applied(2, 201, true, 6);
    assert_false(members_admit(m, 2, "2 00000000000000c9", &label));
    assert_false(members_admit(m, 2, "2", &label));
}

/* A replay of the log never takes back what is known from later on. */
static void replayed(void **state)
{
    (void)state;
    applied(2, 201, false, 9);
    applied(2, 200, false, 4);
    assert_int_equal(members_check(m, 2, 201), FLO_OK);
}

/* A manifest brings all of it to another node, and nothing that the log did
 * not say. */
static void through_a_manifest(void **state)
{
    struct members *other = calloc(1, sizeof *other);
    struct cursor c;
    struct buf out;

    (void)state;
    assert_int_equal(members_check(m, 3, 300), FLO_OK); /* first sight */
    applied(1, 100, false, 3);
    applied(2, 200, true, 4);
    buf_init(&out, 65536);
    assert_int_equal(members_encode(m, &out), FLO_OK);
    other->node = &host.node;
    c = cursor_of(out.data, out.len);
    assert_true(members_decode(other, &c));
    assert_int_equal(c.n, 0);
    assert_int_equal(other->n, 2);
    assert_non_null(members_live(other, 1));
    assert_null(members_live(other, 2));
    for (size_t n = 0; n < out.len; n++) {
        c = cursor_of(out.data, n);
        assert_false(members_decode(other, &c));
    }
    buf_close(&out);
    free(other);
}

/* However many come and go, there is room: the ones removed first are forgotten,
 * the living never. */
static void many(void **state)
{
    (void)state;
    applied(1, 100, false, 1);
    for (uint32_t id = 10; id < 10 + 3 * MEMBERS_KNOWN_MAX; id++) {
        applied(id, id * 10, false, id * 2);
        assert_int_equal(members_check(m, id, id * 10), FLO_OK);
        applied(id, id * 10, true, id * 2 + 1);
    }
    assert_int_equal(m->n, MEMBERS_KNOWN_MAX);
    assert_int_equal(members_check(m, 1, 100), FLO_OK);
    assert_non_null(members_live(m, 3));
}

/* A refused node is left alone for a while, unless it was let in before the refusal was reported. */
static void outdated_refusal(void **state)
{
    (void)state;
    peers_start(&host.node);
    assert_true(connects_after(0));
    applied(3, 300, false, 1);
    attempt->cb(attempt, NULL, FLO_IDENTITY);
    assert_true(connects_after(PEER_RETRY_MS + PEER_TICK_MS));
    attempt->cb(attempt, NULL, FLO_IDENTITY);
    assert_false(connects_after(PEER_RETRY_MS + PEER_TICK_MS));
    assert_true(connects_after(PEER_REFUSED_MS));
}

int main(void)
{
#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(first_sight), TEST(formed), TEST(lost_from_the_file), TEST(leading), TEST(replaced),
        TEST(removed),     TEST(admitted), TEST(replayed),
        TEST(through_a_manifest), TEST(many), TEST(outdated_refusal),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
