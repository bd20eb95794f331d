/* flotilla follow: keep a read-only copy of a database, from whichever node answers (lib/wire/follow.h). */
#include <inttypes.h>
#include <signal.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "cli/base/databases.h"
#include "cli/changes/consumer.h"
#include "cli/follow/copy.h"
#include "lib/base/error.h"

static const char usage[] =
    "usage: flotilla follow DB FILE [--dir D | --nodes HOST:PORT,…] [-o table|json]\n"
    "\n"
    "Keep FILE a read-only copy of a database, and print its lag, until you stop this\n"
    "command. It needs only the role read. Plain SQLite can read FILE meanwhile. After\n"
    "a restart or a node's failure, only what differs is fetched.\n"
    "\n"
    "  -o, --output F   table (default); or json: one line each second\n"
    "\n"
    "Exit code 1 if the database was dropped, the token is refused, or FILE is not its\n"
    "copy: FILE then stays as it is. 3 if no node answers before there is a copy.\n";

enum { TICK_MS = 1000, LATE_MS = 5000, PATIENCE_S = 5, AGAIN_TICKS = 3, STOP = -2 };

struct follower
{
    struct copy copy;
    bool as_json, has_database, has_proof; /* the last two are about the present request */
    int64_t began_at;                      /* its boot_ms(), not after its arrival at the node */
    uint64_t kept_up_at, shown_at;
};

static volatile sig_atomic_t is_stopping;

static void on_signal(int)
{
    is_stopping = 1;
}

/* A log gets a line only now and then. */
static void show(struct follower *f)
{
    int64_t lag_ms = MAX(wall_ms() - f->copy.current_at, 0);
    bool is_live = !f->as_json && isatty(STDOUT_FILENO) && isatty(STDERR_FILENO);
    uint64_t ticks = is_live || f->as_json ? 1 : lag_ms > LATE_MS ? 10 : 60, txid = f->copy.replica.position.txid;
    char lag[32] = "";

    if (f->shown_at != 0 && now_ms() - f->shown_at < ticks * TICK_MS) {
        return;
    }
    if (f->as_json) {
        snprintf(lag, sizeof lag, "%" PRId64, lag_ms);
        printf("{\"txid\":\"%" PRIu64 "\",\"lag_ms\":%s}\n", txid, f->copy.current_at != 0 ? lag : "null");
    } else {
        snprintf(lag, sizeof lag, "%.1f s", (double)lag_ms / 1000);
        say(stdout, "transaction %" PRIu64 ", lag %s%s", txid, f->copy.current_at != 0 ? lag : "unknown",
            is_live ? "" : "\n");
    }
    fflush(stdout);
    cli_shows_progress = is_live;
    f->shown_at = now_ms();
}

static int on_tick(void *data, bool is_sending)
{
    struct follower *f = data;

    f->began_at = is_sending ? boot_ms() : f->began_at;
    if (!f->copy.is_in_transaction && now_ms() - f->kept_up_at >= TICK_MS) {
        if (!copy_keep_up(&f->copy)) {
            return STOP;
        }
        f->kept_up_at = now_ms();
        f->began_at += f->has_proof; /* or the lag would grow for ever if this clock runs faster */
    }
    show(f);
    return is_stopping ? STOP : CONSUMER_GO_ON;
}

static void make_request(void *data, struct buf *out)
{
    struct follower *f = data;

    copy_make_request(&f->copy, out);
    f->has_database = f->has_proof = false;
    f->began_at = boot_ms();
}

static int on_line(void *data, json_t *, const char *line)
{
    struct follower *f = data;
    int64_t span_ms, now = boot_ms();
    int rc = FLO_OK;

    if (!f->has_database && strncmp(line, "database ", 9) == 0) {
        f->has_database = true;
        rc = copy_take_database(&f->copy, line) ? FLO_OK : FLO_IDENTITY;
    } else if (f->has_database && sscanf(line, "proof %15" SCNd64, &span_ms) == 1) {
        /* The node tells only a span, so the clocks need not agree, and a proof that has waited in a buffer counts as
         * old. If the node's clock runs faster, the beginning moves back. */
        f->began_at = MIN(f->began_at, now - span_ms);
        f->copy.current_at = wall_ms() - (now - span_ms - f->began_at);
        if (!f->has_proof) {
            f->kept_up_at = f->shown_at = 0;
        }
        f->has_proof = true;
    } else {
        rc = f->has_database ? copy_take_change(&f->copy, line) : FLO_MISMATCH;
    }
    if (rc == FLO_MISMATCH) {
        complain("what a node has sent does not give its checksum, and was discarded");
        return CLI_UNREACHABLE;
    }
    return rc == FLO_OK ? on_tick(f, false) : STOP;
}

/* Once there is a copy, only a drop or a denial ends the command: all else may pass. */
static int follow(struct follower *f, struct consumer *c)
{
    int rc;

    while ((rc = consumer_read(c)) != STOP && !c->is_denied &&
           (f->copy.replica.state != REPLICA_PRISTINE || f->copy.current_at != 0)) {
        c->node = (c->node + 1) % c->nodes->n;
        for (int i = 0; i < AGAIN_TICKS; i++, sleep_ms(TICK_MS)) {
            if (on_tick(f, false) == STOP) {
                return is_stopping ? CLI_OK : CLI_REFUSED;
            }
        }
    }
    if (c->is_denied && f->copy.replica.state != REPLICA_PRISTINE) {
        complain("%s stays as it is, at transaction %" PRIu64, f->copy.path, f->copy.txid);
    }
    return is_stopping ? CLI_OK : rc == STOP || c->is_denied ? CLI_REFUSED : rc;
}

int cmd_follow(int argc, char **argv)
{
    static struct follower f;
    struct targets nodes;
    struct args a;
    int rc = args_parse(&a, argc, argv, ARG_TWO_WORDS | ARG_DATABASE | ARG_WHERE | ARG_OUTPUT, "follow", usage);

    if (rc != -1) {
        return rc;
    }
    args_place_database(&a, 0);
    if (!databases_check_text("follow", a.words[0]) || targets_find(&nodes, &a) != CLI_OK) {
        return CLI_USAGE;
    }
    struct consumer c = {.nodes = &nodes, .db = a.words[0], .timeout_s = PATIENCE_S, .on_event = on_line, .data = &f,
                         .make_request = make_request, .on_tick = on_tick};

    f = (struct follower){.as_json = a.json, .shown_at = now_ms()};
    if (signal(SIGHUP, on_signal) == SIG_IGN) { /* nohup */
        signal(SIGHUP, SIG_IGN);
    }
    signal(SIGINT, on_signal);
    signal(SIGTERM, on_signal);
    rc = copy_open(&f.copy, a.words[1]) ? follow(&f, &c) : CLI_REFUSED;
    erase_progress();
    replica_close(&f.copy.replica);
    targets_close(&nodes);
    return rc;
}
