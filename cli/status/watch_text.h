/* How flotilla watch shows a moment of a cluster: a screen, a line, a JSON
 * document. Logic only, no I/O. */
#ifndef FLOTILLA_CLI_WATCH_TEXT_H
#define FLOTILLA_CLI_WATCH_TEXT_H

#include "cli/status/snapshot.h"

#define WATCH_EVENTS_MAX 100 /* are remembered */

/* What happened, newest last. */
struct watch_log
{
    unsigned n;
    char *line[WATCH_EVENTS_MAX]; /* owned */
};

/* Add the events of a moment, with its time. */
void watch_log_add(struct watch_log *log, int64_t wall_ms, json_t *events);
void watch_log_close(struct watch_log *log);

/* "2026-11-21T17:05:01Z"; malloc'd. */
char *watch_time(int64_t wall_ms);

/* The screen: at most height lines of at most width columns, each with '\n'.
 * before: the moment before, or NULL. Malloc'd. */
char *watch_screen(const struct snapshot *before, const struct snapshot *now,
                   const struct watch_log *log, unsigned width,
                   unsigned height, bool coloured);

/* One line in logfmt, without '\n'; malloc'd. */
char *watch_line(const struct snapshot *before, const struct snapshot *now,
                 json_t *events);

json_t *watch_json(const struct snapshot *before, const struct snapshot *now,
                   json_t *events);

/* The first width columns of a line with colours, which are switched off at its
 * end; malloc'd. */
char *watch_clip(const char *line, unsigned width);

#endif
