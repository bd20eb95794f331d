/* See screen.h. */
#include "cli/status/screen.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/signalfd.h>
#include <termios.h>
#include <unistd.h>

#include "cli/status/watch_text.h"

#define INTERVAL_MS 1000

int screen_options(struct screen *s, const struct args *a, const char *command)
{
    const char *term = getenv("TERM");
    char *end = NULL;
    double seconds = a->interval != NULL ? strtod(a->interval, &end) : INTERVAL_MS / 1000.0;

    *s = (struct screen){.is_on = !a->json && isatty(STDOUT_FILENO) && term != NULL && strcmp(term, "dumb") != 0,
                         .input = -1};
    if ((end != NULL && *end != '\0') || !(seconds >= 0.1 && seconds <= 3600)) {
        complain("%s: --interval takes seconds, from 0.1 to 3600", command);
        return CLI_USAGE;
    }
    s->interval_ms = (unsigned)(seconds * 1000);
    if (a->count != NULL && !parse_number(a->count, 1, 1000000000, &s->count)) {
        complain("%s: --count takes a number from 1", command);
        return CLI_USAGE;
    }
    return CLI_OK;
}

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
void screen_give_back(void)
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

int screen_take(struct screen *s)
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
    s->input = epoll_create1(EPOLL_CLOEXEC);
    if (signals < 0 || s->input < 0 || !watch_fd(s->input, signals)) {
        complain("cannot watch the terminal: %s", strerror(errno));
        return CLI_REFUSED;
    }
    atexit(screen_give_back);
    take_keys();
    if (terminal.has_keys) {
        watch_fd(s->input, STDIN_FILENO);
    }
    terminal.taken = true;
    write_out(enter, sizeof enter - 1);
    return CLI_OK;
}

struct winsize screen_size(void)
{
    struct winsize size = {0};

    if (ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) != 0 || size.ws_col == 0) {
        size = (struct winsize){.ws_col = 80, .ws_row = 24};
    }
    size.ws_row = size.ws_row > 1 ? size.ws_row - 1 : 1;
    return size;
}

void screen_show(char *text)
{
    struct winsize size = screen_size();
    char *out = NULL, *line;
    size_t n = 0;
    FILE *f = must(open_memstream(&out, &n));

    fputs("\033[H", f);
    for (unsigned i = 0; i < size.ws_row && (line = strsep(&text, "\n")) != NULL && text != NULL; i++) {
        char *clipped = watch_clip(line, size.ws_col);

        fprintf(f, "%s\033[K\r\n", clipped);
        free(clipped);
    }
    fputs("\033[J", f);
    fclose(f);
    write_out(out, n);
    free(out);
}

/* ---- Keys and signals ---------------------------------------------------- */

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

enum input screen_wait(const struct screen *s, unsigned ms)
{
    struct epoll_event e;

    if (s->input < 0) {
        sleep_ms(ms);
        return INPUT_NONE;
    }
    if (epoll_wait(s->input, &e, 1, (int)ms) != 1) {
        return INPUT_NONE;
    }
    return e.data.fd == STDIN_FILENO ? read_keys() : read_signal(e.data.fd);
}
