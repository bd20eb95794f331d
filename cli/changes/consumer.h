/* Reading GET /_db/NAME/changes (doc/reference/changes.md) from whichever node answers.
 *
 * When a node fails or falls silent, the next one is asked with the last event's cursor, so the caller
 * sees each event once. Only one event is in memory at a time. */
#ifndef FLOTILLA_CLI_CONSUMER_H
#define FLOTILLA_CLI_CONSUMER_H

#include "cli/base/targets.h"
#include "lib/base/buf.h"

#define CONSUMER_TIMEOUT_S 30
#define CONSUMER_CURSOR_BYTES 128
#define CONSUMER_GO_ON (-1)

struct consumer
{
    const struct targets *nodes;
    unsigned node; /* which of them is asked next */
    const char *db;
    const char *const *tables;
    unsigned n_tables;         /* 0: all tables */
    const char *mode;          /* "snapshot", "summary" or NULL */
    char from[CONSUMER_CURSOR_BYTES]; /* "": now. Each event replaces it with its cursor */
    char to[24];                  /* "": no end */
    unsigned timeout_s;           /* how long to look for a node that can go on */

    /* Returns CONSUMER_GO_ON, or the result of consumer_read. The event and its line are borrowed. */
    int (*on_event)(void *data, json_t *event, const char *line);
    void *data;

    /* Only for POST /_db/NAME/follow, whose lines come without an event. on_tick returns as on_event does. */
    void (*make_request)(void *data, struct buf *out);
    int (*on_tick)(void *data, bool is_sending);
    bool is_denied; /* since the last line, a node has refused the caller or said "gone" */
};

/* The transactions after `from`, up to `to`. */
void consumer_set_range(struct consumer *c, uint64_t from, uint64_t to);

/* CLI_OK at the stream's end; CLI_REFUSED or CLI_UNREACHABLE after a complaint. */
int consumer_read(struct consumer *c);

/* The same for the number of the last transaction, which a majority confirms. */
int consumer_ask_newest(struct consumer *c, uint64_t *txid);

bool txid_parse(const char *text, uint64_t *txid);

/* 0 if there is none at that path. */
uint64_t txid_at(json_t *v, const char *path);

#endif
