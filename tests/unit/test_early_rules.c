/* When a follower may commit before its leader (daemon/members/early_rules.h). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "daemon/members/early_rules.h"

/* One letter for each server, from number 1: v votes, s does not. 1 leads, and 2 follows. */
static bool is_majority(const char *roles, raft_index uncommitted_change)
{
    struct raft_server servers[5];
    struct raft r = {.id = 1, .configuration.servers = servers,
                     .configuration_uncommitted_index = uncommitted_change};

    for (unsigned i = 0; roles[i] != '\0'; i++) {
        servers[r.configuration.n++] =
            (struct raft_server){.id = i + 1, .role = roles[i] == 'v' ? RAFT_VOTER : RAFT_STANDBY};
    }
    return early_is_majority(&r, 2);
}

static void two_voters_are_a_majority_of_up_to_three(void **state)
{
    (void)state;
    assert_true(is_majority("vv", 0));
    assert_true(is_majority("vvv", 0));
    assert_true(is_majority("vvsvs", 0));
    assert_false(is_majority("vvvv", 0));
    assert_false(is_majority("vvvvv", 0));
    assert_false(is_majority("vsvv", 0));
    assert_false(is_majority("svvv", 0));
    assert_false(is_majority("vvv", 9));
}

static void what_both_have_stored_in_the_followers_term_is_committed(void **state)
{
    (void)state;
    assert_int_equal(early_index(7, (struct log_place){10, 7}, (struct log_place){12, 7}), 10);
    assert_int_equal(early_index(7, (struct log_place){12, 7}, (struct log_place){10, 7}), 10);
    assert_int_equal(early_index(7, (struct log_place){10, 6}, (struct log_place){10, 7}), 0);
    assert_int_equal(early_index(7, (struct log_place){10, 7}, (struct log_place){10, 6}), 0);
    assert_int_equal(early_index(8, (struct log_place){10, 7}, (struct log_place){10, 7}), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(two_voters_are_a_majority_of_up_to_three),
        cmocka_unit_test(what_both_have_stored_in_the_followers_term_is_committed),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
