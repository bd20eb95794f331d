/* A database with a random life, of which every state is remembered; and a node that records it as
 * the daemon would. For the tests of the history and of the archive. */
#ifndef FLOTILLA_TESTS_PAST_MODEL_H
#define FLOTILLA_TESTS_PAST_MODEL_H

#include "lib/archive/choice.h"
#include "workers/archiver/feed.h"
#include "daemon/history/recorder.h"
#include "lib/history/rewind.h"

#define PAST_DB "tenants/a 1~%.db"
#define PAST_PAGE 512
#define PAST_PAGES_MAX 48
#define PAST_STEPS_MAX 1200
#define SLICE_US (2 * SECOND_US)
#define PAST_CLUSTER 7
#define PAST_BEGIN_US (1800000000 * SECOND_US)

/* One entry of raft's log, and the database after it. */
struct past_step
{
    struct buf entry, parcel; /* the second is empty unless the entry names one */
    uint64_t commit_id, life;
    bool is_drop;
    bool is_moment; /* not in the middle of a transaction, and no drop */
    struct moment at;
    uint32_t n_pages;
    uint8_t pages[PAST_PAGES_MAX][PAST_PAGE];
};

struct past
{
    unsigned n;
    struct past_step steps[PAST_STEPS_MAX];
};

uint64_t past_random(void);

/* Empty; and the random numbers begin with this seed. */
struct past *past_new(uint64_t seed);
void past_free(struct past *p);

/* Up to n steps in all: single transactions, groups, fragments (also abandoned ones) and parcels
 * that make the database grow and shrink, up to pause_us apart. */
void past_live(struct past *p, unsigned n, int64_t pause_us);
void past_drop(struct past *p);

/* The last moment at or before this step; the step at which the database was at this position, or
 * -1. */
const struct past_step *past_moment(const struct past *p, unsigned i);
int past_find(const struct past *p, struct position position);

/* Is the draft, byte for byte, the database at the position that it claims? */
bool past_has(const struct past *p, const struct draft *d);

struct past_node
{
    char dir[64], temporary[128];
    const struct past *past;
    struct recorder recorder;
    struct history_status status;
    unsigned n_copies;
    unsigned step; /* the last one that it was told of */
    struct roster_name writer;
    struct feed_term terms[3];
};

/* In a new directory. It keeps everything for a day, unless recorder.policy is changed. */
void node_make(struct past_node *n, const struct past *p);
void node_remove(struct past_node *n);

/* A new process in the same directory, which knows nothing. */
void node_restart(struct past_node *n);

/* Give it steps [from, to), with a round after every few and after the last. */
void node_play(struct past_node *n, unsigned from, unsigned to, bool is_replayed);

/* The log is at this step: a roll call, or a round with the copy that it asks for. */
void node_show(struct past_node *n, unsigned i);
void node_round(struct past_node *n, unsigned i);

/* Ask for a moment. FLO_OK only with the right bytes; the test fails on wrong ones. */
int node_rewind(const struct past_node *n, struct moment_wanted w, uint64_t newest_txid,
                struct moment *out, char *why);

static inline struct moment_wanted by_txid(uint64_t txid)
{
    return (struct moment_wanted){.by_txid = true, .txid = txid};
}

static inline struct moment_wanted by_time(int64_t time_us)
{
    return (struct moment_wanted){.time_us = time_us, .now_us = 2 * PAST_BEGIN_US};
}

/* The feed of a new process on that node, which knows the lines' labels. */
struct feed node_feed(const struct past_node *n, struct store *s);
struct feed_turn node_turn(const struct past_node *n, struct store *s, int64_t mark_us);

/* Turns of a feed as the archiver gives them, until it has no more to send. */
int node_send(const struct past_node *n, struct feed *f, struct store *s, int64_t mark_us,
              int64_t keep_us);

/* An archive in this directory, and a moment from one of its lines, checked as by node_rewind. */
void archive_in(struct store *s, const char *dir);
int archive_rewind(struct store *s, const struct past *p, unsigned number, struct moment_wanted w,
                   struct moment *out);

/* How many faults `flotilla history --verify` would find in a line; the last one is in the store's
 * why. */
unsigned archive_faults(struct store *s, unsigned number);

void remove_tree(const char *dir);

#endif
