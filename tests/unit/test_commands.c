/* The commands of the problems: for each way to run a node, and with names that a shell would obey. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "daemon/http/commands.h"

static struct node_status s = {.id = 1, .address = "[2001:db8::1]:7400"};
static struct member_status other;
static struct db_status db;
static struct site site;
static char found[4000];

static int setup(void **state)
{
    (void)state;
    other = (struct member_status){.id = 2, .address = "db2.example.org:7400"};
    db = (struct db_status){.name = "app", .stuck_pid = 77};
    site = (struct site){.dir = "/var/lib/flotilla", .has_systemd = true};
    return 0;
}

static void add(void *data, const char *label, const char *command)
{
    size_t n = strlen(found);

    (void)data;
    snprintf(found + n, sizeof found - n, "%s: %s\n", label, command);
}

static const char *commands(enum fix_kind kind, const struct member_status *m)
{
    const struct program_status program = {.name = "wiki", .standby = {1, {2}}};

    found[0] = '\0';
    assert_int_equal(commands_each(&s, &site, &(struct fix){kind, m, &db, &program, 77}, add, NULL), FLO_OK);
    return found;
}

static void test_every_fix_has_a_command(void **state)
{
    (void)state;
    for (enum fix_kind kind = FIX_NONE + 1; kind <= FIX_DECIDE; kind++) {
        assert_string_not_equal(commands(kind, &other), "");
        assert_string_not_equal(commands(kind, NULL), "");
    }
}

static void test_a_node_is_started_as_it_is_run(void **state)
{
    (void)state;
    assert_string_equal(commands(FIX_START, &other),
                        "on db2.example.org: sudo systemctl start flotillad\n"
                        "on db2.example.org: sudo journalctl -u flotillad -n 50\n");
    site.has_systemd = false;
    assert_non_null(strstr(commands(FIX_START, &other), "example.org, if systemd runs it: "));
    snprintf(other.address, sizeof other.address, "db-1.db.shop.svc.cluster.local:7400");
    assert_non_null(strstr(commands(FIX_START, &other), "kubectl logs -n shop --all-containers --tail 50 db-1\n"));
    snprintf(other.address, sizeof other.address, "db-1.db:7400");
    assert_null(strstr(commands(FIX_START, &other), "kubectl"));
    site.has_kubernetes = true;
    assert_non_null(strstr(commands(FIX_START, &other), "kubectl logs --all-containers --tail 50 db-1\n"));
    snprintf(site.cluster, sizeof site.cluster, "/my run");
    assert_string_equal(commands(FIX_START, &other),
                        "start the nodes that are down: flotilla cluster start --dir '/my run'\n"
                        "its log: tail -n 50 '/my run'/node2/flotillad.log\n");
}

static void test_flotilla_finds_the_nodes(void **state)
{
    (void)state;
    assert_non_null(strstr(commands(FIX_UNDRAIN, &other), "drain --node 2 --off\n"));
    site.has_systemd = false;
    assert_non_null(strstr(commands(FIX_UNDRAIN, NULL), "--node 1 --off --dir /var/lib/flotilla\n"));
    assert_non_null(strstr(commands(FIX_ADD, NULL), "member add 1='[2001:db8::1]:7400'\n"));
}

/* No copy is preferred, and one that cannot be read or was not heard of is not offered. */
static void test_a_decision_with_a_hostile_name(void **state)
{
    (void)state;
    snprintf(db.name, sizeof db.name, "-it's $(id) %%s");
    db.copies = (struct db_copies){3, {{.node = 1, .kind = COPY_USELESS},
                                       {.node = 2, .kind = COPY_CHANGED},
                                       {.node = 3, .kind = COPY_UNHEARD}}};
    assert_string_equal(
        commands(FIX_DECIDE, NULL),
        "compare the copies: flotilla status\n"
        "only if the copy of node 2 is right: flotilla resync --from 2 -- '-it'\\''s $(id) %s'\n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_every_fix_has_a_command, setup),
        cmocka_unit_test_setup(test_a_node_is_started_as_it_is_run, setup),
        cmocka_unit_test_setup(test_flotilla_finds_the_nodes, setup),
        cmocka_unit_test_setup(test_a_decision_with_a_hostile_name, setup),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
