/* flotilla watch: the cluster live.
 *
 * On a terminal, a screen that is written over each interval, and the keys
 * q (quit) and Ctrl-C; otherwise, or with -o json, one line per interval.
 *
 * Each round asks all nodes for /status at the same time, with a limit below the
 * interval, so a node that does not answer keeps nothing waiting. What is shown
 * per second is the difference between two rounds.
 *
 * The screen is the terminal's alternate one; it is left, and the terminal set
 * as it was, on the way out, also on SIGINT, SIGTERM and SIGHUP: those are taken
 * from a signalfd, so that nothing runs in a handler. A frame is one write that
 * begins at the top and clears the rest of each line: it does not flicker. */
#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <sys/signalfd.h>
#include <termios.h>
#include <unistd.h>

#include "cli/base/login.h"
#include "cli/base/roster.h"
#include "cli/base/targets.h"
#include "cli/status/watch_text.h"
#include "lib/base/clock.h"

#define INTERVAL_MS 1000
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
    unsigned interval_ms;
    unsigned count; /* 0: until it is ended */
    bool json, screen;
    int input; /* epoll: keys and signals; -1 without a screen */
    struct snapshot before, now;
    bool have_before, have_now;
    struct watch_log log;
};

/* ---- The terminal -------------------------------------------------------- */

static struct
{
    bool taken;      /* the alternate screen is shown */
    bool has_keys;
    struct termios was;
} terminal;

static void write_out(const char *s, size_t n)
{
    while (n > 0) {
        ssize_t put = write(STDOUT_FILENO, s, n);

        if (put < 0 && errno != EINTR && errno != EAGAIN) {
            return; /* the terminal is gone; SIGHUP comes */
        }
        if (put > 0) {
            s += put;
            n -= (size_t)put;
        }
    }
}

/* Also atexit: must() may end the program. */
static void terminal_give_back(void)
{
    static const char leave[] = "\033[?25h\033[?1049l";

    if (terminal.taken) {
        write_out(leave, sizeof leave - 1);
        terminal.taken = false;
    }
    if (terminal.has_keys) {
        tcsetattr(STDIN_FILENO, TCSANOW, &terminal.was);
        terminal.has_keys = false;
    }
}

/* Keys at once and unseen; Ctrl-C stays a signal, Ctrl-Z would leave the screen
 * as it is. */
static void take_keys(void)
{
    struct termios t;

    if (!isatty(STDIN_FILENO) || tcgetattr(STDIN_FILENO, &terminal.was) != 0) {
        return;
    }
    t = terminal.was;
    t.c_lflag &= ~(tcflag_t)(ICANON | ECHO);
    t.c_cc[VSUSP] = _POSIX_VDISABLE;
    t.c_cc[VMIN] = 0;
    t.c_cc[VTIME] = 0;
    terminal.has_keys = tcsetattr(STDIN_FILENO, TCSANOW, &t) == 0;
}

static bool watch_fd(int epoll, int fd)
{
    struct epoll_event e = {.events = EPOLLIN, .data.fd = fd};

    return epoll_ctl(epoll, EPOLL_CTL_ADD, fd, &e) == 0;
}

/* CLI_OK, or CLI_REFUSED after a complaint. */
static int terminal_take(struct watch *w)
{
    static const char enter[] = "\033[?1049h\033[?25l\033[2J";
    sigset_t set;
    int signals;

    sigemptyset(&set);
    sigaddset(&set, SIGINT);
    sigaddset(&set, SIGTERM);
    sigaddset(&set, SIGHUP);
    sigaddset(&set, SIGWINCH);
    sigprocmask(SIG_BLOCK, &set, NULL);
    signals = signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
    w->input = epoll_create1(EPOLL_CLOEXEC);
    if (signals < 0 || w->input < 0 || !watch_fd(w->input, signals)) {
        complain("watch: %s", strerror(errno));
        return CLI_REFUSED;
    }
    atexit(terminal_give_back);
    take_keys();
    if (terminal.has_keys) {
        watch_fd(w->input, STDIN_FILENO);
    }
    terminal.taken = true;
    write_out(enter, sizeof enter - 1);
    return CLI_OK;
}

static void show_screen(const struct watch *w)
{
    struct winsize size = {0};
    char *text, *out = NULL, *line, *rest;
    size_t n = 0;
    FILE *f = must(open_memstream(&out, &n));

    if (ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) != 0 || size.ws_col == 0) {
        size = (struct winsize){.ws_col = 80, .ws_row = 24};
    }
    text = watch_screen(w->have_before ? &w->before : NULL, &w->now, &w->log,
                        size.ws_col, size.ws_row > 1 ? size.ws_row - 1u : 1,
                        use_colour(stdout));
    fputs("\033[H", f);
    rest = text;
    while ((line = strsep(&rest, "\n")) != NULL && rest != NULL) {
        fprintf(f, "%s\033[K\r\n", line);
    }
    fputs("\033[J", f);
    fclose(f);
    write_out(out, n);
    free(out);
    free(text);
}

/* ---- Keys and signals ---------------------------------------------------- */

enum input { INPUT_NONE, INPUT_QUIT, INPUT_RESIZED };

static enum input read_signal(int fd)
{
    struct signalfd_siginfo info;

    if (read(fd, &info, sizeof info) != sizeof info) {
        return INPUT_NONE;
    }
    return info.ssi_signo == SIGWINCH ? INPUT_RESIZED : INPUT_QUIT;
}

static enum input read_keys(void)
{
    char keys[64];
    ssize_t n = read(STDIN_FILENO, keys, sizeof keys);

    if (n <= 0) {
        return INPUT_QUIT; /* nobody is there any more */
    }
    return memchr(keys, 'q', (size_t)n) != NULL ||
                   memchr(keys, 'Q', (size_t)n) != NULL
               ? INPUT_QUIT
               : INPUT_NONE;
}

/* Wait so long for a key or a signal. */
static enum input wait_input(const struct watch *w, unsigned ms)
{
    struct epoll_event e;

    if (w->input < 0) {
        sleep_ms(ms);
        return INPUT_NONE;
    }
    if (epoll_wait(w->input, &e, 1, (int)ms) != 1) {
        return INPUT_NONE;
    }
    return e.data.fd == STDIN_FILENO ? read_keys() : read_signal(e.data.fd);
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
    long share = (long)w->interval_ms * 8 / 10, limit = share < ASK_MS_MAX ? share : ASK_MS_MAX;
    bool done;

    *s = (struct snapshot){0};
    for (unsigned i = 0; i < w->t.n; i++) {
        fetch_init(&f[i], w->t.http[i], "/status");
    }
    done = fetch_all_unless(f, w->t.n, limit, w->input);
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

    if (w->screen) {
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
        enum input in = wait_input(w, 0);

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
        enum input in = wait_input(w, (unsigned)(due - now));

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

    for (unsigned i = 0; w->count == 0 || i < w->count; i++) {
        if (pause_until(w, due) == INPUT_QUIT || one_round(w) == INPUT_QUIT) {
            return CLI_OK;
        }
        due += w->interval_ms;
        due = due > now_ms() ? due : now_ms();
        if (ferror(stdout)) {
            break; /* main says so */
        }
    }
    for (unsigned i = 0; i < w->now.n; i++) {
        n_reached += w->now.node[i].reachable;
    }
    if (n_reached == 0) {
        terminal_give_back();
        complain("%s: %s", w->now.node[0].http, w->now.node[0].error);
        targets_blame_source(&w->t);
    }
    return n_reached > 0 ? CLI_OK : CLI_UNREACHABLE;
}

/* ---- The command --------------------------------------------------------- */

static int read_options(struct watch *w, const struct args *a)
{
    double s;
    char *end;

    w->json = a->json;
    w->screen = !a->json && isatty(STDOUT_FILENO) &&
                strcmp(getenv("TERM") != NULL ? getenv("TERM") : "dumb",
                       "dumb") != 0;
    if (a->interval != NULL) {
        s = strtod(a->interval, &end);
        if (end == a->interval || *end != '\0' || !(s >= 0.1 && s <= 3600)) {
            complain("watch: --interval takes seconds, from 0.1 to 3600");
            return CLI_USAGE;
        }
        w->interval_ms = (unsigned)(s * 1000);
    }
    if (a->count != NULL && !parse_number(a->count, 1, 1000000000, &w->count)) {
        complain("watch: --count takes a number from 1");
        return CLI_USAGE;
    }
    login_only_monitors();
    return targets_find(&w->t, a);
}

int cmd_watch(int argc, char **argv)
{
    struct watch w = {.interval_ms = INTERVAL_MS, .input = -1};
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        ARG_WHERE | ARG_INTERVAL | ARG_COUNT |
                            ARG_OUTPUT,
                        "watch", usage);

    if (rc != -1) {
        return rc;
    }
    rc = read_options(&w, &a);
    if (rc == CLI_OK && w.screen) {
        rc = terminal_take(&w);
    }
    if (rc == CLI_OK) {
        rc = run(&w);
    }
    terminal_give_back();
    snapshot_close(&w.before);
    snapshot_close(&w.now);
    watch_log_close(&w.log);
    targets_close(&w.t);
    return rc;
}
