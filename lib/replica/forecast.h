/* Will a transaction that begins with a read go on to write? No I/O and no clock.
 *
 * Its *kind* is a hash of its first statement, without comments and values. A node's processes share one table
 * per database, in the fence file. It has only kinds that have written, each in one atomic word:
 *
 *   bit 0     32                 48       56              64
 *   +---------+------------------+--------+---------------+
 *   | kind    | share that wrote | n_runs | think_ms / 4  |
 *   +---------+------------------+--------+---------------+
 *
 * The share is a moving mean over about 16 runs. Any content is valid, and concurrent updates may overwrite
 * each other: a wrong forecast only costs time. */
#ifndef FLOTILLA_FORECAST_H
#define FLOTILLA_FORECAST_H

#include <stdatomic.h>
#include <stdint.h>

#define FORECAST_SETS 56
#define FORECAST_WAYS 8
#define FORECAST_MEMOS 64

struct forecasts
{
    _Atomic uint64_t slots[FORECAST_SETS][FORECAST_WAYS];
};

struct forecast
{
    enum { WRITES_NEVER, WRITES_RARELY, WRITES_OFTEN, WRITES_ALWAYS } writes;
    unsigned think_ms; /* the longest recent time from the first read to the first write */
};

/* The kinds of a connection's recent statements: scanning one takes half as long as a short read. Begins as zeros. */
struct forecast_memos
{
    uint32_t texts[FORECAST_MEMOS], kinds[FORECAST_MEMOS];
};

/* Never 0. */
uint32_t forecast_kind(const char *sql);
uint32_t forecast_recall_kind(struct forecast_memos *m, const char *sql);

struct forecast forecast_of(struct forecasts *f, uint32_t kind);

/* How a transaction of this kind has ended. dice: any number that varies, to choose whose place a new kind takes. */
void forecast_wrote(struct forecasts *f, uint32_t kind, unsigned think_ms, unsigned dice);
void forecast_only_read(struct forecasts *f, uint32_t kind);

/* It has only read, after a long wait for the lock. That counts for much more. */
void forecast_waited_in_vain(struct forecasts *f, uint32_t kind);

#endif
