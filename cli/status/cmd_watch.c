/* flotilla watch: the cluster live.
 *
 * On a terminal, a screen that is written over each interval, and the keys
 * q (quit) and Ctrl-C; otherwise, or with -o json, one line per interval.
 *
 * Each round asks all nodes for /status at the same time, with a limit below the
 * interval, so a node that does not answer keeps nothing waiting. What is shown
 * per second is the difference between two rounds. */
#include <stdlib.h>
#include <string.h>

#include "cli/base/login.h"
#include "cli/base/roster.h"
#include "cli/base/targets.h"
#include "cli/status/screen.h"
#include "cli/status/watch_text.h"
#include "lib/base/clock.h"

#define ASK_MS_MAX 1000

static const char usage[] =
    "usage: flotilla watch [--dir D | --nodes HOST:PORT,…] [--interval S]\n"
    "                      [--count N] [-o table|json]\n"
    "\n"
    "Show the cluster live: roles, positions, lag, throughput, latency, and what\n"
    "happens. Press q to quit. Without a terminal, print one line per interval.\n"
    "\n"
    "  --interval S     seconds between two rounds, from 0.1 (default 1)\n"
    "  --count N        end after N rounds\n"
    "  -o, --output F   table (default), or json: one document per line\n"
    "\n"
    "Exit code 0, or 3 if no node answered in the last round.\n";

struct watch
{
    struct targets t;
    struct screen screen;
    bool json;
    struct snapshot before, now;
    bool have_before, have_now;
    struct watch_log log;
};

static void show_screen(const struct watch *w)
{
    struct winsize size = screen_size();
    char *text = watch_screen(w->have_before ? &w->before : NULL, &w->now, &w->log, size.ws_col, size.ws_row,
                              use_colour(stdout));

    screen_show(text);
    free(text);
}

/* ---- Rounds -------------------------------------------------------------- */

static void fill_node(struct snapshot_node *n, const struct fetch *f)
{
    n->reachable = f->code == 200 && json_is_object(f->json);
    n->status = n->reachable ? json_incref(f->json) : NULL;
    snprintf(n->error, sizeof n->error, "%.*s", (int)sizeof n->error - 1,
             f->code != 0 ? json_text(f->json, "error.message", "it does not answer like a node") : f->error);
}

/* False: a key or a signal came first. */
static bool ask(struct watch *w, struct snapshot *s)
{
    struct fetch f[MEMBERS_MAX];
    long share = (long)w->screen.interval_ms * 8 / 10, limit = share < ASK_MS_MAX ? share : ASK_MS_MAX;
    bool done;

    *s = (struct snapshot){0};
    for (unsigned i = 0; i < w->t.n; i++) {
        fetch_init(&f[i], w->t.http[i], "/status");
    }
    done = fetch_all_unless(f, w->t.n, limit, w->screen.input);
    s->at_ms = now_ms();
    s->wall_ms = wall_ms();
    roster_complete(&w->t, f, limit);
    s->n = w->t.n;
    for (unsigned i = 0; i < w->t.n; i++) {
        snprintf(s->node[i].http, sizeof s->node[i].http, "%s", w->t.http[i]);
        s->node[i].id = w->t.id[i];
        fill_node(&s->node[i], &f[i]);
        fetch_close(&f[i]);
    }
    if (!done) {
        snapshot_close(s);
    }
    return done;
}

static void accept_snapshot(struct watch *w, const struct snapshot *s)
{
    if (w->have_before) {
        snapshot_close(&w->before);
    }
    w->before = w->now;
    w->have_before = w->have_now;
    w->now = *s;
    w->have_now = true;
}

static void show_line(const struct watch *w, json_t *events)
{
    const struct snapshot *before = w->have_before ? &w->before : NULL;

    if (w->json) {
        json_t *v = watch_json(before, &w->now, events);

        json_dumpf(v, stdout, JSON_COMPACT | JSON_REAL_PRECISION(6) | json_ascii());
        putchar('\n');
        json_decref(v);
    } else {
        char *line = watch_line(before, &w->now, events);

        puts(line);
        free(line);
    }
    fflush(stdout);
}

static void show(struct watch *w)
{
    json_t *events = w->have_before ? snapshot_events(&w->before, &w->now)
                                    : must(json_array());

    if (w->screen.is_on) {
        watch_log_add(&w->log, w->now.wall_ms, events);
        show_screen(w);
    } else {
        show_line(w, events);
    }
    json_decref(events);
}

static enum input one_round(struct watch *w)
{
    struct snapshot s;

    while (!ask(w, &s)) {
        enum input in = screen_wait(&w->screen, 0);

        if (in == INPUT_QUIT) {
            return in;
        }
        if (in == INPUT_RESIZED && w->have_now) {
            show_screen(w);
        }
    }
    snapshot_inherit(&s, w->have_now ? &w->now : NULL);
    accept_snapshot(w, &s);
    show(w);
    return INPUT_NONE;
}

/* Until the next round is due. */
static enum input pause_until(struct watch *w, uint64_t due)
{
    uint64_t now;

    while ((now = now_ms()) < due) {
        enum input in = screen_wait(&w->screen, (unsigned)(due - now));

        if (in == INPUT_QUIT) {
            return in;
        }
        if (in == INPUT_RESIZED && w->have_now) {
            show_screen(w);
        }
    }
    return INPUT_NONE;
}

static int run(struct watch *w)
{
    uint64_t due = now_ms();
    unsigned n_reached = 0;

    for (unsigned i = 0; w->screen.count == 0 || i < w->screen.count; i++) {
        if (pause_until(w, due) == INPUT_QUIT || one_round(w) == INPUT_QUIT) {
            return CLI_OK;
        }
        due += w->screen.interval_ms;
        due = due > now_ms() ? due : now_ms();
        if (ferror(stdout)) {
            break; /* main says so */
        }
    }
    for (unsigned i = 0; i < w->now.n; i++) {
        n_reached += w->now.node[i].reachable;
    }
    if (n_reached == 0) {
        screen_give_back();
        complain("%s: %s", w->now.node[0].http, w->now.node[0].error);
        targets_blame_source(&w->t);
    }
    return n_reached > 0 ? CLI_OK : CLI_UNREACHABLE;
}

/* ---- The command --------------------------------------------------------- */

int cmd_watch(int argc, char **argv)
{
    struct watch w = {0};
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        ARG_WHERE | ARG_INTERVAL | ARG_COUNT |
                            ARG_OUTPUT,
                        "watch", usage);

    if (rc != -1) {
        return rc;
    }
    w.json = a.json;
    login_only_monitors();
    rc = screen_options(&w.screen, &a, "watch");
    rc = rc == CLI_OK ? targets_find(&w.t, &a) : rc;
    if (rc == CLI_OK && w.screen.is_on) {
        rc = screen_take(&w.screen);
    }
    if (rc == CLI_OK) {
        rc = run(&w);
    }
    screen_give_back();
    snapshot_close(&w.before);
    snapshot_close(&w.now);
    watch_log_close(&w.log);
    targets_close(&w.t);
    return rc;
}
