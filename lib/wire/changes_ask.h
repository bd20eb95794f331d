/* Asking the daemon for a database's changed rows, piece by piece.
 *
 * Together the pieces are lines, one for each change, with these fields and a tab between them:
 *
 *   txid, first txid, time, op, the table's name in hexadecimal, rowid, key, before, after [, by [, label]]
 *
 * key, before and after are JSON, as in doc/reference/changes.md. An empty or missing field is NULL. For the op "schema", key is an
 * object with the event's other members, and before and after are JSON strings. A piece may end
 * anywhere in a line. */
#ifndef FLOTILLA_CHANGES_ASK_H
#define FLOTILLA_CHANGES_ASK_H

#include "lib/wire/changes_frame.h"
#include "lib/wire/client.h"

struct changes_ask
{
    struct client client; /* a connection of its own, so that it holds up no transaction */
    struct wire_msg request;
    struct cursor frames; /* the rest of the last answer */
    struct changes_place place;
    bool is_over;
    char why[MOMENT_WHY_BYTES]; /* after an error */
};

/* For the transactions after from_txid, up to to_txid or the newest. table is NULL for all tables.
 * dir and table are borrowed. */
void changes_ask_init(struct changes_ask *a, const char *dir, const char *db, const char *table,
                      uint64_t from_txid, uint64_t to_txid);
void changes_ask_close(struct changes_ask *a);

/* The next piece, valid until the next call; it is empty at the end. is_cancelled is asked ten times
 * a second, and ends the wait with FLO_TIMEOUT. FLO_NOTFOUND: no node's history reaches from_txid. */
int changes_ask_next(struct changes_ask *a, bool (*is_cancelled)(void *data), void *data,
                     struct wire_blob *piece);

#endif
