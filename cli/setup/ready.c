/* The end of a setup: waiting until the node is ready, and telling the user where the cluster stands. */
#include <stdlib.h>
#include <string.h>

#include "cli/base/own_node.h"
#include "cli/base/process.h"
#include "cli/setup/setup.h"
#include "lib/directory/home_record.h"

#define SETTLE_MS 3000 /* for the node to meet the other members */
#define QUIET_MS 2000  /* shorter waits are not worth a line */

void setup_progress(const char *step)
{
    static char last[512];
    static uint64_t quiet_until;

    if (quiet_until == 0) {
        quiet_until = now_ms() + QUIET_MS;
    }
    if (now_ms() >= quiet_until && step[0] != '\0' && strncmp(step, last, sizeof last - 1) != 0) {
        snprintf(last, sizeof last, "%s", step);
        say(stderr, "waiting: %s\n", last);
        quiet_until = now_ms() + QUIET_MS;
    }
}

static bool has_vote(const struct setup *s, json_t *status)
{
    json_t *member;
    size_t i;

    json_array_foreach(json_at(status, "members"), i, member)
    {
        if (json_number(member, "id", 0) == s->settings.id) {
            return strcmp(json_text(member, "role", ""), "voter") == 0;
        }
    }
    return false;
}

/* True once the node has heard of its own vote, and from all other voters. */
static bool has_settled(const struct setup *s, json_t *status)
{
    return (s->args->standby || has_vote(s, status)) &&
           json_number(status, "writes.voters_able", 0) == json_number(status, "writes.voters", 0);
}

/* Later commands find the cluster through files that the daemon writes in the background. */
int setup_wait_ready(struct setup *s)
{
    struct fetch *f = &s->status;
    char *http = address_own_http(s);
    uint64_t settle_until = now_ms() + SETTLE_MS;
    int rc = CLI_OK;

    while (rc == CLI_OK) {
        fetch_close(f);
        fetch_init(f, http, "/status");
        fetch_all(f, 1);
        if (!json_flag(f->json, "ready") || !own_node_is(s->dir) || home_is_copy(s->dir)) {
            const char *why = json_text(f->json, "ready_reason", f->error);

            setup_progress(why);
            settle_until = now_ms() + SETTLE_MS;
            rc = service_check(s);
            if (rc == CLI_OK && now_ms() > s->deadline) {
                complain("node %u keeps running, but is not ready yet: %s", s->settings.id, why);
                rc = CLI_TIMEOUT;
            }
        } else if (has_settled(s, f->json) || now_ms() > settle_until) {
            break;
        }
        sleep_to_poll(SETUP_POLL_MS);
    }
    free(http);
    return rc;
}

static void say_margin(json_t *status)
{
    long long voters = json_number(status, "writes.voters", 0), able = json_number(status, "writes.voters_able", 0);
    long long may_fail = json_number(status, "writes.may_fail", -1);

    printf("The cluster has %lld voting node%s", voters, voters == 1 ? "" : "s");
    if (able < voters) {
        printf(", of which this node finds %lld working", able);
    }
    if (may_fail < 0) {
        say(stdout, ". %s. %s\n", json_text(status, "writes.headline", ""), json_text(status, "writes.why", ""));
    } else if (may_fail == 0) {
        printf(": none may fail.%s\n", voters < 3 ? " With 3, one may." : "");
    } else {
        printf(": %lld may fail.\n", may_fail);
    }
}

static void say_next(const struct setup *s)
{
    char *option = setup_dir_option(s), *extension = find_extension();

    say(stdout, "\n  databases  %s\n  extension  %s\n  settings   %s\n  status     %s status%s\n", s->dir, extension,
        s->settings_file, cli_program, option);
    if (s->is_service) {
        puts("  access     usermod -aG flotilla USER");
    } else {
        say(stdout, "  stop       %s cluster stop%s\n", cli_program, option);
    }
    free(option);
    free(extension);
}

void setup_report(const struct setup *s, const char *invitation)
{
    json_t *status = s->status.json;

    if (s->args->json) {
        print_json(must(json_pack("{s:I, s:s, s:O?, s:O?, s:s*}", "node_id", (json_int_t)s->settings.id, "address",
                                  s->settings.address, "voters", json_at(status, "writes.voters"), "may_fail",
                                  json_at(status, "writes.may_fail"), "invitation", invitation)));
        return;
    }
    say(stdout, "Node %u is ready at %s%s.\n", s->settings.id, s->settings.address,
        has_vote(s, status) ? "" : ", as a standby without a vote");
    say_margin(status);
    say_next(s);
    if (invitation != NULL) {
        /* A shell's echo, unlike an argument, does not show in ps. */
        printf("\nOn two other machines, within an hour ('flotilla invite' admits more):\n\n  echo %s | flotilla join -%s\n",
               invitation, s->is_service ? "" : " --dir DIRECTORY");
    }
}
