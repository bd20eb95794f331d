/* Every combination of what can be wrong with a node. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "daemon/status/checks.h"

enum fault {
    /* These make it unready. */
    DISK_HANGS, LAME_DUCK, NO_STANDING, NO_LEADER, REPLAYS, LEADER_UNREADY, LEFT_BEHIND, OPENING, OUTDATED,
    UNUSABLE_REPLICA, LACKS_PAGES, RETURNS,
    /* These make it degraded, too. */
    NOT_LIVE, DISK_LOW, NO_ROOM, SICK_REPLICA, SICK_MEMBER, HISTORY_GAP,
    /* This only makes it unwell. */
    ARCHIVE_FAILS,
    /* These two make it degraded together. */
    LEADS, MEMBER_AWAY,
    FAULTS
};

#define HAS(fault) ((faults >> (fault) & 1) != 0)
#define HAS_ANY_BEFORE(fault) (faults % (1u << (fault)) != 0)

static struct node_status s = {.id = 1,
                               .standing_text = "no member",
                               .summary.why_unready = "a replica",
                               .lame_duck.phase = "draining",
                               .n_members = 3,
                               .members = {{.id = 1, .self = true, .connected = true},
                                           {.id = 2, .leader = true, .connected = true, .applied_index = 1},
                                           {.id = 3}}};

static void judge(unsigned faults)
{
    s.disk_hangs = HAS(DISK_HANGS);
    s.lame_duck.on = HAS(LAME_DUCK);
    s.standing = HAS(NO_STANDING) ? 1 + faults % STANDING_FOUNDING : STANDING_MEMBER;
    s.leader_id = HAS(NO_LEADER) ? 0 : 2;
    s.has_replayed = !HAS(REPLAYS);
    s.leader_ready = !HAS(LEADER_UNREADY);
    s.members[0].ailment = HAS(LEFT_BEHIND) ? AILMENT_BEHIND : AILMENT_NONE;
    s.summary.opening = HAS(OPENING);
    s.summary.behind = HAS(OUTDATED);
    s.summary.unready = HAS(UNUSABLE_REPLICA);
    s.lack.n_databases = HAS(LACKS_PAGES);
    s.history = (struct history_status){.is_returning = HAS(RETURNS)};
    if (HAS(HISTORY_GAP)) { /* the last two faults choose its kind */
        s.history.n_filling = faults >> LEADS == 0;
        s.history.n_missing = faults >> LEADS == 1;
        s.history.is_in_minority = faults >> LEADS == 2;
        s.history.error[0] = faults >> LEADS == 3 ? 'x' : '\0';
    }
    s.live = !HAS(NOT_LIVE);
    s.disk_low = HAS(DISK_LOW);
    s.no_room = HAS(NO_ROOM);
    s.summary.sick = HAS(SICK_REPLICA);
    s.members[1].troubles.n_stuck = HAS(SICK_MEMBER);
    s.archive = HAS(ARCHIVE_FAILS) ? (struct archive_status){.is_sender = true, .behind_us = 3600000000, .error = "denied"}
                                   : (struct archive_status){0};
    s.is_leader = HAS(LEADS);
    s.members[2].connected = !HAS(MEMBER_AWAY);
    judge_node(&s, &s.verdict);
}

static void test_every_combination(void **state)
{
    (void)state;
    for (unsigned faults = 0; faults < 1u << FAULTS; faults++) {
        bool is_degraded = HAS_ANY_BEFORE(ARCHIVE_FAILS) || (HAS(LEADS) && HAS(MEMBER_AWAY));

        judge(faults);
        assert_int_equal(s.verdict.is_ready, !HAS_ANY_BEFORE(NOT_LIVE));
        assert_int_equal(s.verdict.is_ready, s.verdict.reason[0] == '\0');
        assert_int_equal(s.verdict.is_well, !HAS_ANY_BEFORE(LEADS));
        assert_string_equal(s.verdict.word, HAS(NO_LEADER) ? "no_leader" : is_degraded ? "degraded" : "healthy");
    }
}

static void count_cause(void *data, const struct problem *p)
{
    *(unsigned *)data += p->cause != NULL && p->remedy != NULL;
}

static void test_each_sickness_of_a_member_counts_and_has_a_remedy(void **state)
{
    static const struct member_status sick[] = {
        {.ailment = AILMENT_DISK_HANGS},           {.ailment = AILMENT_DISK_SLOW},
        {.ailment = AILMENT_BEHIND},               {.ailment = AILMENT_SILENT},
        {.ailment = AILMENT_CERTIFICATE},          {.rollback = ROLLBACK_BEHIND},
        {.lack.n_databases = 1},                   {.blocker.pid = 7},
        {.troubles.n_stuck = 1},                   {.troubles.n_set_aside = 1},
        {.troubles.shortage = SHORTAGE_INODES},    {.troubles.shortage = SHORTAGE_ACCESS},
        {.troubles.shortage = SHORTAGE_PROCESSES}, {.troubles.shortage = SHORTAGE_DESCRIPTORS},
        {.troubles.shortage = SHORTAGE_DISK_FAILS}, {.troubles.authority = 2}};

    (void)state;
    s.members[0].troubles.authority = 1;
    for (size_t i = 0; i < sizeof sick / sizeof sick[0]; i++) {
        unsigned n_causes = 0;

        s.members[2] = sick[i];
        s.members[2].id = 3;
        judge(0);
        status_each_problem(&s, count_cause, &n_causes);
        assert_true(s.verdict.is_ready && !s.verdict.is_well);
        assert_int_equal(n_causes, 1);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_every_combination),
        cmocka_unit_test(test_each_sickness_of_a_member_counts_and_has_a_remedy),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
