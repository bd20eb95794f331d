/* A large directory is watched (daemon/db/files/tree.h): no change waits for the next whole look. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "daemon/db/files/tree.h"

static char dir[] = "/tmp/flotilla-tree-XXXXXX";
static const char *interruption; /* a command that runs as soon as a look has seen a file */

static void shell(const char *command)
{
    char line[256];

    snprintf(line, sizeof line, "cd %s && %s", dir, command);
    assert_int_equal(system(line), 0);
}

bool __real_name_list_add(struct name_list *l, void *item);
bool __wrap_name_list_add(struct name_list *l, void *item);
bool __wrap_name_list_add(struct name_list *l, void *item)
{
    if (interruption != NULL) {
        shell(interruption);
        interruption = NULL;
    }
    return __real_name_list_add(l, item);
}

/* Updates *bytes if the look reports app.db. */
static void look(struct tree *t, bool is_whole, uint64_t *bytes)
{
    struct tree_look l = {.is_whole = is_whole};
    const struct sighting *s;

    tree_look(t, &l);
    s = name_list_find(&l.seen, "app");
    if (s != NULL) {
        *bytes = s->bytes;
    } else if (l.is_whole) {
        *bytes = 0;
    }
    name_list_free(&l.seen);
}

/* A change during a look is reported by that look or the next, even if the look had seen the file. */
static void test_a_change_during_a_look_is_not_lost(void **state)
{
    static const struct
    {
        const char *command;
        uint64_t bytes;
    } changes[] = {{"truncate -s 1024 app.db", 1024}, {"rm app.db", 0}};
    uint64_t bytes = 0;
    struct tree t;

    (void)state;
    assert_non_null(mkdtemp(dir));
    shell("touch $(seq 200)");
    tree_init(&t, dir);
    look(&t, true, &bytes); /* finds the directory large */
    look(&t, true, &bytes); /* begins to watch it */
    for (size_t i = 0; i < sizeof changes / sizeof *changes; i++) {
        shell("truncate -s 512 app.db");
        interruption = changes[i].command;
        look(&t, false, &bytes);
        assert_null(interruption);
        look(&t, false, &bytes);
        assert_int_equal(bytes, changes[i].bytes);
    }
    tree_close(&t);
    shell("rm $(seq 200)");
    assert_int_equal(rmdir(dir), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_a_change_during_a_look_is_not_lost)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
