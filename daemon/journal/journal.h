/* Raft's journal: all that a node must not forget of raft, in files that only grow at their
 * end. Entries, term and vote, and snapshots' manifests are one frame each (journal_bytes.h),
 * so that a crash leaves the state before or the state after.
 *
 * raft/journal-0000000000000001 and so on. A file begins with the whole state but the
 * entries; when it is full, the next one begins. The oldest ones go when none of their
 * entries is needed any more: at what moment does not matter.
 *
 * What is damaged and what was never finished: a frame is written when the one before it is
 * on the disk. So a broken frame at the very end was being written when the node died, and is
 * cut off; one with a whole frame behind it was acknowledged, and is damage. Zeros in a frame's
 * place are a broken frame like any other.
 *
 * FLO_FULL: the disk is, and nothing has changed; the same call may come again. Any other
 * error leaves what is on the disk unknown: the node has to end, and reads it when it starts.
 * One thread at a time. */
#ifndef FLOTILLA_JOURNAL_H
#define FLOTILLA_JOURNAL_H

#include "daemon/journal/journal_bytes.h"

#define JOURNAL_FILE_BYTES (8u << 20)
#define JOURNAL_BLOCK 4096

/* A file that is not the newest: entries from `end` on are not in it. */
struct journal_older
{
    uint64_t file, end;
};

/* Where the next frame goes. */
struct journal_end
{
    int fd;
    int direct;    /* the same file, past the system's cache; -1: it cannot do that */
    uint64_t file; /* its number; 0: it has no name yet */
    uint64_t salt, at;
    bool litter; /* a write that the disk had no room for may be behind that, and be whole */
    uint8_t tail[JOURNAL_BLOCK]; /* the block that `at` lies in, up to there */
};

/* Whole blocks, as O_DIRECT wants them. */
struct journal_write
{
    int fd;
    void *data;
    size_t n;
    uint64_t at;
};

struct journal
{
    int dir;
    struct journal_end end;
    uint64_t number;      /* the next frame's */
    uint64_t file_bytes;  /* then the next file begins; tests lower it */
    uint64_t room_for;    /* the file behind which room was made for the next */
    uint64_t fresh_file;  /* earlier ones are not reused: see journal_renew */
    uint64_t term, vote;
    uint64_t first, next; /* the entries that count: [first, next) */
    struct buf snapshot;  /* the newest one, as it is stored */
    struct buf out;       /* what is being written */
    uint8_t *blocks;      /* owned, aligned: the same, for journal_plan */
    uint64_t planned;     /* j->next after that */
    struct journal_older *older; /* owned */
    size_t n_older;
    char errmsg[400];
};

/* What raft starts from. Memory is raft_malloc's, and raft's. */
struct journal_content
{
    uint64_t term, vote;
    struct raft_snapshot *snapshot; /* NULL: none */
    uint64_t first;
    struct raft_entry *entries;
    size_t n;
};

void journal_content_free(struct journal_content *c);

/* dir exists. FLO_NOTFOUND: there is no journal in it yet; FLO_CORRUPT: damaged, errmsg says
 * where, and out is what was whole before that; FLO_IO, FLO_NOMEM, FLO_FULL. */
int journal_open(struct journal *j, const char *dir, struct journal_content *out);

/* The number of the newest file in dir, or 0. False: dir cannot be read, and *out is unchanged. Any thread. */
bool journal_newest_file(const char *dir, uint64_t *out);

/* The first one of a directory, which holds this. It is there whole, or not at all. */
int journal_create(struct journal *j, const char *dir, const struct journal_content *c);

/* When they return, it is on the disk. */
int journal_vote(struct journal *j, uint64_t term, uint64_t vote);

/* Nothing was written for a while: from now on, whatever happens to the newest frame is damage,
 * and not the end of a write that was never finished. */
int journal_seal(struct journal *j);

/* Entries that follow each other, from several places; they replace what is there from
 * `first` on. */
struct journal_run
{
    const struct raft_entry *entries;
    unsigned n;
};
int journal_append(struct journal *j, uint64_t first, const struct journal_run *runs,
                   unsigned n_runs);

/* A short journal_append for who cannot wait: write this, and call journal_planned with 0 when
 * it is on the disk, or with the write's errno, which makes an error of it. False: only
 * journal_append can do it. So it may also after a plan, if the disk has not failed. */
bool journal_plan(struct journal *j, uint64_t first, const struct journal_run *runs,
                  unsigned n_runs, struct journal_write *out);
int journal_planned(struct journal *j, int error);

/* The log begins at `first` from now on. Right behind the snapshot: nothing of it is left. */
int journal_snapshot(struct journal *j, const struct raft_snapshot *s, uint64_t first);

/* Begin a file without old bytes in it, as fresh_file; if space or a descriptor is short, end.file stays below that.
 * The earlier files are deleted, not reused, once the log begins at the present `next`. */
int journal_renew(struct journal *j);

void journal_close(struct journal *j);

/* Make room for the next file, so that nobody waits for that. On any one thread, also while
 * the journal is written to. An error, with errno, costs a little time later, nothing else. */
int journal_prepare(int dir, uint64_t bytes);

#endif
