/* flotilla cert rotate, for nodes that have the authority: the three steps of lib/trust/issue.h, on all of them.
 *
 * A step begins when all members have taken the previous step, so any two accept each other at all times.
 * The nodes report their progress (daemon/http/routes/http_rotation.c), which is how an interrupted run is continued.
 *
 * Only the members may know the new authority. That is not certain if another machine has begun the rotation, or
 * the members have changed since. Such a rotation is finished, and another follows.
 * PLAN_FILE records the rotation that this machine began, and its members. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/authority.h"
#include "cli/trust/cert_install.h"
#include "cli/base/leader.h"
#include "cli/base/login.h"
#include "cli/base/own_node.h"
#include "cli/base/targets.h"
#include "lib/base/error.h"
#include "lib/trust/bundle.h"
#include "lib/trust/token.h"

#define PLAN_FILE AUTHORITY_FILE ".next" /* a line with the members' index, and the new authority */
#define STEP_MS 30000
#define AGREE_MS 5000
#define POLL_MS 50
#define STEPS_MAX 9
#define REPEAT "repeat this command"

struct rotation
{
    const struct args *args;
    char *authority_file, *plan_file;
    struct targets t;
    struct fetch f[MEMBERS_MAX]; /* each node's state */
    char *authority, *next;      /* this node's file; the new authority */
    uint64_t to;                 /* the fingerprint of next */
    long long members_index;     /* the members' index when next was made; -1: another machine made it */
};

/* ---- Where the nodes are ------------------------------------------------------------------- */

static uint64_t fingerprint(json_t *state, const char *which)
{
    return strtoull(json_text(state, which, "0"), NULL, 16);
}

static unsigned steps_done(json_t *state, uint64_t to)
{
    if (fingerprint(state, "signer") == to) {
        return fingerprint(state, "other") != 0 ? 2 : 3;
    }
    return fingerprint(state, "other") == to;
}

static unsigned least_done(const struct rotation *r)
{
    unsigned least = 3;

    for (unsigned i = 0; i < r->t.n; i++) {
        unsigned done = steps_done(r->f[i].json, r->to);

        least = done < least ? done : least;
    }
    return least;
}

static long long members_index(const struct rotation *r)
{
    return json_number(r->f[0].json, "members_index", 0);
}

static int check_node(const struct rotation *r, unsigned i)
{
    const struct fetch *f = &r->f[i];
    unsigned id = r->t.id[i];

    if (f->code != 200) {
        complain("node %u: %s. A rotation needs all members: bring it back or remove it, and " REPEAT, id,
                 json_text(f->json, "error.message", f->error));
    } else if (!json_flag(f->json, "has_key")) {
        complain("node %u has no " AUTHORITY_FILE ": see \"Rotate the authority\" in security.md", id);
    } else if (!json_flag(f->json, "is_settled") || json_number(f->json, "node_id", 0) != id ||
               json_number(f->json, "members", 0) != r->t.n || json_number(f->json, "members_index", 0) != members_index(r)) {
        complain("node %u has no leader, or the members are changing: see 'flotilla status', and " REPEAT, id);
    } else {
        return CLI_OK;
    }
    return f->code == 0 ? CLI_UNREACHABLE : CLI_REFUSED;
}

/* This node's file is at most one step from any member, so its certificates and its secret suit them all. */
static int ask_nodes(struct rotation *r)
{
    char *dir;
    int rc;

    targets_forget(&r->t, r->f);
    memset(r->f, 0, sizeof r->f);
    targets_close(&r->t);
    issue_forget(r->authority);
    r->authority = NULL;
    if (read_private(r->authority_file, NULL, &r->authority) != CLI_OK) {
        return CLI_USAGE;
    }
    dir = directory_of(r->authority_file);
    login_use(r->authority, NULL, dir);
    free(dir);
    rc = targets_of_own_node(&r->t, r->args->dir);
    if (rc == CLI_OK) {
        targets_ask(&r->t, "/_raft/rotation", r->f);
    }
    for (unsigned i = 0; rc == CLI_OK && i < r->t.n; i++) {
        rc = check_node(r, i);
    }
    return rc;
}

static int survey(struct rotation *r)
{
    uint64_t until = now_ms() + AGREE_MS;
    int rc;

    cli_quiet = true;
    while ((rc = ask_nodes(r)) == CLI_REFUSED && now_ms() < until) {
        sleep_ms(4 * POLL_MS);
    }
    cli_quiet = false;
    return rc == CLI_OK ? rc : ask_nodes(r); /* prints the reason */
}

/* ---- The new authority --------------------------------------------------------------------- */

static void aim_at(struct rotation *r, char *next, long long index)
{
    issue_forget(r->next);
    r->next = must(next);
    r->to = issue_newest(next);
    r->members_index = index;
}

static int plan_anew(struct rotation *r)
{
    char cluster[64] = "", why[BUNDLE_WHY_BYTES], *next, *plan;
    int rc;

    (void)issue_cluster(r->authority, cluster); /* the nodes have accepted this file */
    if (issue_authority(cluster, &next, why) != FLO_OK) {
        complain("cannot make an authority: %s", why);
        return CLI_REFUSED;
    }
    aim_at(r, next, members_index(r));
    plan = format("%lld\n%s", r->members_index, next);
    rc = write_private(r->plan_file, plan);
    issue_forget(plan);
    return rc;
}

/* -1: no rotation is under way. */
static int find_unfinished(struct rotation *r)
{
    uint64_t to = issue_rotation_step(r->authority) != 0 ? issue_newest(r->authority) : 0;
    char *plan = NULL, *rest;
    unsigned ahead = 0;

    for (unsigned i = 0; i < r->t.n && to == 0; i++) {
        to = fingerprint(r->f[i].json, "rotating_to");
        ahead = r->t.id[i];
    }
    if (to == 0) {
        return -1;
    }
    if (access(r->plan_file, R_OK) == 0 && read_private(r->plan_file, NULL, &plan) == CLI_OK && issue_newest(plan) == to) {
        long long index = strtoll(plan, &rest, 10);

        aim_at(r, strdup(rest + 1), index);
    } else {
        aim_at(r, issue_copy_newest(r->authority), -1);
    }
    issue_forget(plan);
    if (r->to != to) {
        complain("a rotation has reached node %u, but not this one: " REPEAT " there", ahead);
        return CLI_REFUSED;
    }
    return CLI_OK;
}

/* ---- Steps --------------------------------------------------------------------------------- */

static int step_node(const struct rotation *r, unsigned i, unsigned step)
{
    uint64_t deadline = now_ms() + STEP_MS;
    char *path = format("/_raft/rotation?step=%u&to=%" PRIx64, step, r->to);
    json_t *state = NULL;
    struct fetch f;
    int rc;

    fetch_init(&f, r->t.http[i], path);
    f.post = true;
    if (step == 1) {
        fetch_add_header(&f, "X-Flotilla-Authority", r->next);
    }
    fetch_all(&f, 1);
    rc = leader_judge(&f);
    while (rc == CLI_OK && steps_done(state, r->to) < step) {
        const char *error = json_text(state, "error", "");

        if (error[0] != '\0' || now_ms() > deadline) {
            complain("node %u has not taken step %u: %s", r->t.id[i], step, error[0] != '\0' ? error : "see its log");
            rc = error[0] != '\0' ? CLI_REFUSED : CLI_TIMEOUT;
            break;
        }
        sleep_ms(POLL_MS);
        json_decref(state);
        state = NULL;
        rc = get_document(r->t.http[i], "/_raft/rotation", &state);
    }
    json_decref(state);
    fetch_close(&f);
    free(path);
    return rc;
}

/* Nodes are taken in order, so that if two rotations begin at once, the first node refuses one of them. */
static int step_all(struct rotation *r, unsigned step)
{
    static const char *const results[] = {"trust the new authority", "have a certificate of the new authority",
                                          "refuse the old authority and its tokens"};
    int rc = CLI_OK;

    for (unsigned id = 1; id <= UINT16_MAX && rc == CLI_OK; id++) {
        for (unsigned i = 0; i < r->t.n; i++) {
            if (r->t.id[i] == id && steps_done(r->f[i].json, r->to) < step) {
                rc = step_node(r, i, step);
            }
        }
    }
    if (rc != CLI_OK) {
        complain("the rotation is not finished, and the cluster keeps working: remove the cause, and " REPEAT);
        return rc;
    }
    printf("step %u of 3: all nodes %s\n", step, results[step - 1]);
    fflush(stdout);
    return survey(r);
}

/* ---- Words --------------------------------------------------------------------------------- */

static void say_tokens(const struct rotation *r)
{
    json_t *names = must(json_object()), *authority;
    const char *name;

    printf("All tokens and invitations of the old authority end with step 3.\nTokens that the cluster has recorded:");
    for (unsigned i = 0; i < r->t.n; i++) {
        json_object_foreach(json_at(r->f[i].json, "tokens"), name, authority)
        {
            if (fingerprint(json_at(r->f[i].json, "tokens"), name) != r->to && token_name_valid(name) &&
                strcmp(name, TOKEN_OWN_NAME) != 0 && strcmp(name, TOKEN_GROUP_NAME) != 0 &&
                json_object_get(names, name) == NULL) {
                printf(" %s", name);
                json_object_set(names, name, authority);
            }
        }
    }
    puts(json_object_size(names) > 0 ? "" : " none");
    fflush(stdout);
    json_decref(names);
}

static void say_next(const struct rotation *r, unsigned step)
{
    char *file = shell_word(r->authority_file);

    if (step == 2 || !r->args->step) {
        puts("Give clients over HTTP new tokens: see 'flotilla token'.");
    }
    if (step != 2) {
        say(stdout, "Give clients over HTTP the authority's public part:\n"
                    "  sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/p' %s > flotilla-ca.pem\n", file);
    }
    if (step < 3) {
        puts("Then " REPEAT " on this node. No machine can join meanwhile.");
    }
    free(file);
}

/* ---- The command --------------------------------------------------------------------------- */

static int take_steps(struct rotation *r)
{
    for (unsigned n = 0; n < STEPS_MAX; n++) {
        unsigned step = least_done(r) + 1;
        int rc = step <= 3 ? step_all(r, step) : CLI_OK;

        if (rc == CLI_OK && least_done(r) == 3 && r->members_index != members_index(r)) {
            puts("This rotation began elsewhere or with other members, so other machines may have its keys. Another follows.");
            rc = plan_anew(r);
        } else if (rc == CLI_OK && (least_done(r) == 3 || r->args->step)) {
            if (least_done(r) == 3) {
                (void)unlink(r->plan_file); /* a plan that is left over is ignored */
            }
            say_next(r, least_done(r));
            return CLI_OK;
        }
        if (rc != CLI_OK) {
            return rc;
        }
    }
    complain("the members keep changing, so the rotation is not finished: see 'flotilla member list', and " REPEAT);
    return CLI_REFUSED;
}

static int run(struct rotation *r)
{
    int rc = survey(r);

    if (rc == CLI_OK) {
        rc = find_unfinished(r);
    }
    if (rc > CLI_OK) {
        return rc;
    }
    say_tokens(r);
    if (!r->args->step && isatty(STDIN_FILENO) && !confirm(r->args, "Rotate now?")) {
        return CLI_REFUSED;
    }
    if (rc == -1) {
        rc = plan_anew(r);
    }
    return rc == CLI_OK ? take_steps(r) : rc;
}

int cert_rotate(const struct args *a)
{
    const char *dir = a->dir != NULL ? a->dir : INSTALLED_DIR;
    struct rotation r = {
        .args = a, .authority_file = format("%s/" AUTHORITY_FILE, dir), .plan_file = format("%s/" PLAN_FILE, dir)};
    int rc = CLI_USAGE;

    if (own_node_is(dir) && access(r.authority_file, R_OK) == 0) {
        rc = run(&r);
    } else {
        complain("%s is not a node's directory with an " AUTHORITY_FILE " that you may read. After init and join, run "
                 "this on a node with sudo or --dir; otherwise name the cluster's file with --authority", dir);
    }
    targets_forget(&r.t, r.f);
    targets_close(&r.t);
    issue_forget(r.authority);
    issue_forget(r.next);
    free(r.authority_file);
    free(r.plan_file);
    return rc;
}
