/* What a leader has said about its commits holds only for its term. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "daemon/base/node.h"
#include "daemon/members/read_index.h"

/* The old leader may have been a copy. A replica that is ahead would wait for its index for ever. */
static void test_an_answer_ends_with_its_term(void **state)
{
    static uv_loop_t loop;
    static struct node node = {.loop = &loop, .view.term = 7};
    struct read_index known = {.node = &node, .index = 40, .since = 200, .term = 7};
    uint64_t index = 0;

    (void)state;
    assert_true(read_index_after(&known, 100, &index));
    assert_int_equal(index, 40);
    node.view.term++;
    assert_false(read_index_after(&known, 100, &index));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_an_answer_ends_with_its_term)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
