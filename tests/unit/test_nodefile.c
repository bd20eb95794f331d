/* The text files that say who a node is and whom it knows (lib/directory/nodefile.h). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "lib/base/error.h"
#include "lib/directory/nodefile.h"

/* ---------------------------- helpers ---------------------------- */

static struct peer_line lines[MEMBERS_KNOWN_MAX];
static unsigned n;

/* How many lines were skipped. */
static unsigned parse(const char *text)
{
    unsigned skipped = 99;

    memset(lines, 0xee, sizeof lines); /* what was not written shows */
    n = peers_parse(text, lines, &skipped);
    return skipped;
}

static int parse_identity(const char *text)
{
    struct identity_file f;

    return identity_parse(text, &f);
}

/* ----------------------------- tests ----------------------------- */

/* What is printed is read back, each field. */
static void identity_round_trip(void **state)
{
    const struct identity_file in = {.cluster = "a-cluster",
                                     .node = 65535,
                                     .identity = UINT64_C(0xfedcba9876543210),
                                     .joined = true};
    char text[IDENTITY_FILE_BYTES];
    struct identity_file out;

    (void)state;
    identity_print(&in, text);
    assert_string_equal(text, "flotilla 1\ncluster a-cluster\nnode 65535\n"
                              "identity fedcba9876543210\njoined 1\n");
    assert_int_equal(identity_parse(text, &out), FLO_OK);
    assert_string_equal(out.cluster, in.cluster);
    assert_int_equal(out.node, in.node);
    assert_true(out.identity == in.identity);
    assert_true(out.joined);
}

/* A file that is cut off anywhere says nothing; a missing last newline, of an
 * editor, does no harm. */
static void identity_cut(void **state)
{
    const struct identity_file in = {
        .cluster = "c", .node = 3, .identity = 7, .joined = false};
    char text[IDENTITY_FILE_BYTES];
    struct identity_file out = {.node = 99};
    size_t len;

    (void)state;
    identity_print(&in, text);
    len = strlen(text);
    text[len - 1] = '\0';
    assert_int_equal(parse_identity(text), FLO_OK);
    for (size_t i = len - 2; i > 0; i--) {
        text[i] = '\0';
        assert_int_equal(identity_parse(text, &out), FLO_CORRUPT);
        assert_int_equal(out.node, 99); /* untouched */
    }
}

static void identity_refused(void **state)
{
    (void)state;
    assert_int_equal(parse_identity("flotilla 2\ncluster c\nnode 3\n"
                                    "identity 7\njoined 0\n"),
                     FLO_CORRUPT);
    assert_int_equal(parse_identity("flotilla 1\ncluster c\nnode 0\n"
                                    "identity 7\njoined 0\n"),
                     FLO_CORRUPT);
    assert_int_equal(parse_identity("flotilla 1\ncluster c\nnode 3\n"
                                    "identity 0\njoined 0\n"),
                     FLO_CORRUPT);
    assert_int_equal(parse_identity("flotilla 1\ncluster c\nnode 3\n"
                                    "identity 7\njoined 2\n"),
                     FLO_CORRUPT);
    assert_int_equal(parse_identity("flotilla 1\ncluster c\nnode 3\n"
                                    "identity 7\njoined 0\nmore\n"),
                     FLO_CORRUPT);
}

/* Any name that the nodes take is read back as it was. */
static void cluster_names(void **state)
{
    static const char *const good[] = {"a", "my cluster", " a ", "O'R \"x\",=\\", "Gr\303\266\303\237e"};
    struct identity_file in = {.node = 3, .identity = 7}, out;
    char text[IDENTITY_FILE_BYTES], longest[CLUSTER_NAME_MAX + 2];

    (void)state;
    memset(longest, 'x', sizeof longest);
    longest[sizeof longest - 1] = '\0';
    assert_false(cluster_name_valid(longest));
    longest[CLUSTER_NAME_MAX] = '\0';
    for (size_t i = 0; i <= sizeof good / sizeof good[0]; i++) {
        const char *name = i == 0 ? longest : good[i - 1];

        assert_true(cluster_name_valid(name));
        memcpy(in.cluster, name, strlen(name) + 1);
        identity_print(&in, text);
        assert_int_equal(identity_parse(text, &out), FLO_OK);
        assert_string_equal(out.cluster, name);
    }
    assert_false(cluster_name_valid(""));
    assert_false(cluster_name_valid("a\nb"));
    assert_false(cluster_name_valid("a\x7f"));
}

/* What is printed is read back, line by line, removed ones too. */
static void peers_round_trip(void **state)
{
    struct peer_line in = {.rec = {.id = 4294967295u,
                                   .identity = UINT64_MAX,
                                   .removed = true},
                           .index = UINT64_MAX};
    char text[512];
    int len;

    (void)state;
    memset(in.rec.address, 'a', MEMBER_ADDRESS_MAX);
    memset(in.ip, 'f', PEER_IP_MAX);
    len = peers_print_line(&in, text, sizeof text);
    in = (struct peer_line){.rec = {.id = 1, .identity = 2, .address = "h:1"}};
    peers_print_line(&in, text + len, sizeof text - (size_t)len);
    assert_int_equal(parse(text), 0);
    assert_int_equal(n, 2);
    assert_int_equal(lines[0].rec.id, 4294967295u);
    assert_true(lines[0].rec.identity == UINT64_MAX);
    assert_true(lines[0].index == UINT64_MAX);
    assert_true(lines[0].rec.removed);
    assert_int_equal(strlen(lines[0].rec.address), MEMBER_ADDRESS_MAX);
    assert_int_equal(strlen(lines[0].ip), PEER_IP_MAX);
    assert_string_equal(lines[1].ip, "");
    assert_int_equal(lines[1].rec.id, 1);
    assert_false(lines[1].rec.removed);
    assert_string_equal(lines[1].rec.address, "h:1");
}

/* A line that is wrong is skipped; what is before and behind it counts. */
static void peers_refused(void **state)
{
    static const char *const bad[] = {
        "1 2 3 0 h:1",               /* cut off */
        "1 2 3 0\n",     "1 2 3 2 h:1\n", "1 2 3 -1 h:1\n", "0 2 3 0 h:1\n",
        "1 0 3 0 h:1\n", "x 2 3 0 h:1\n", "\n", " \n", "1 2 3 0 \n",
        "1 12345678901234567 3 0 h:1\n", /* 17 digits */
    };
    char text[512];

    (void)state;
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        bool ends = strchr(bad[i], '\n') != NULL;

        snprintf(text, sizeof text, "7 8 9 0 good:1\n%s%s", bad[i], ends ? "8 8 9 0 too:1\n" : "");
        if (parse(text) != 1 || n != (ends ? 2 : 1)) {
            fail_msg("taken: %s", bad[i]);
        }
        assert_int_equal(lines[0].rec.id, 7);
        assert_true(!ends || lines[1].rec.id == 8);
    }
    memset(text, 'a', sizeof text);
    memcpy(text, "1 2 3 0 ", 8); /* an address that is too long */
    strcpy(text + 8 + MEMBER_ADDRESS_MAX + 1, "\n");
    assert_int_equal(parse(text), 1);
    strcpy(text + sizeof text - 2, "\n");
    assert_int_equal(parse(text), 1);
    assert_int_equal(parse(""), 0);
    assert_int_equal(n, 0);
}

/* A later release may say more of a node. */
static void peers_of_a_later_release(void **state)
{
    (void)state;
    assert_int_equal(parse("1 2 3 0 h:1 rack=7 x\n2 2 3 0 h:2\n"), 0);
    assert_int_equal(n, 2);
    assert_string_equal(lines[0].rec.address, "h:1");
    assert_int_equal(parse("1 2 3 0 h:1 dc=7\n2 2 3 0 h:2 ::1 dc=7\n"), 0);
    assert_string_equal(lines[0].ip, "");
    assert_string_equal(lines[1].ip, "::1");
}

/* No more than there is room for. */
static void peers_limit(void **state)
{
    char text[PEERS_FILE_BYTES];
    size_t at = 0;

    (void)state;
    for (unsigned i = 1; i <= MEMBERS_KNOWN_MAX; i++) {
        at += (size_t)snprintf(text + at, sizeof text - at, "%u 2 3 0 h:1\n",
                               i);
    }
    assert_int_equal(parse(text), 0);
    assert_int_equal(n, MEMBERS_KNOWN_MAX);
    assert_int_equal(lines[MEMBERS_KNOWN_MAX - 1].rec.id, MEMBERS_KNOWN_MAX);
    snprintf(text + at, sizeof text - at, "65 2 3 0 h:1\n");
    assert_int_equal(parse(text), 1);
    assert_int_equal(n, MEMBERS_KNOWN_MAX);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(identity_round_trip),
        cmocka_unit_test(identity_cut),
        cmocka_unit_test(identity_refused),
        cmocka_unit_test(peers_round_trip),
        cmocka_unit_test(cluster_names),
        cmocka_unit_test(peers_refused),
        cmocka_unit_test(peers_of_a_later_release),
        cmocka_unit_test(peers_limit),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
