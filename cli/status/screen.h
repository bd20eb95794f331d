/* A view that is renewed at an interval, for `watch` and `top`.
 *
 * On a terminal it has the alternate screen, and ends with q or Ctrl-C. The terminal is set as it was on the way out, also
 * on SIGINT, SIGTERM and SIGHUP: those are taken from a signalfd, so that nothing runs in a handler. A frame is one
 * write that begins at the top and clears the rest of each line, so it does not flicker. */
#ifndef FLOTILLA_CLI_SCREEN_H
#define FLOTILLA_CLI_SCREEN_H

#include <sys/ioctl.h>

#include "cli/base/cli.h"

struct screen
{
    bool is_on; /* else the command prints lines */
    unsigned interval_ms;
    unsigned count; /* of rounds; 0: not given */
    int input;      /* epoll: keys and signals; -1 until the screen is taken */
};

enum input { INPUT_NONE, INPUT_QUIT, INPUT_RESIZED };

/* From --interval, --count and --output. Both return CLI_OK, or an exit code after a complaint. */
int screen_options(struct screen *s, const struct args *a, const char *command);
int screen_take(struct screen *s);
void screen_give_back(void);

/* The room that a frame has. */
struct winsize screen_size(void);

/* As much of the text as fits. The text is destroyed. */
void screen_show(char *text);

/* Wait so long for a key or a signal. */
enum input screen_wait(const struct screen *s, unsigned ms);

#endif
