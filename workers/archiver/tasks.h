/* What the threads of flotilla-archiver share: a task for each name.
 *
 *   main.c          hears the daemon, and has the next turns planned
 *   tasks.c         plans. Its senders run the feeds (feed.h); its keepers do what takes long: whole
 *                   copies, and pruning
 *   purge.c         erases a name's past, in a keeper's turn
 *   tasks_roster.c  writes the cluster's roster, and checks that the archive is still there
 *
 * Whatever fails is tried again. Times that end in _at are uptimes, so no clock's jump stops work. */
#ifndef FLOTILLA_ARCHIVE_TASKS_H
#define FLOTILLA_ARCHIVE_TASKS_H

#include <pthread.h>

#include "workers/archiver/feed.h"
#include "lib/base/name_list.h"

#define NEVER INT64_MAX
#define TERMS_MAX 256
#define CLUSTER_UNREAD UINT64_MAX /* in a task's line that no roster has */

enum work { SENDING, KEEPING, WORKS };

struct task
{
    const char *key;  /* first, for the list of tasks: its name */
    struct feed feed; /* its sender's while it is sending */
    bool is_at[WORKS];
    int64_t due_at[WORKS];
    int64_t failing_at[WORKS]; /* since when, if there is an error */
    char *error[WORKS]; /* owned; NULL: the last attempt has worked */

    struct label *lines; /* owned; of all clusters, by number */
    unsigned n_lines;
    bool is_met; /* the feed knows them */
    bool has_twin; /* another task's name differs only in case */

    struct feed_goal goal;
    bool is_told;        /* the daemon has named it */
    bool is_pending;     /* the archive may lack something of it */
    bool is_changed;     /* since its last turn began */
    bool is_active;      /* it has changed since this process began */
    bool is_repairing;   /* the archive has lost something of it */
    int64_t complete_at; /* while pending: it lacks nothing from before; 0: not looked at yet */
    int64_t turn_at, changed_at;   /* the marks of its last turn and of its last change */
    int64_t asleep_until_at;       /* no turn before this mark, because none would send anything */
    int64_t checked_at, listed_at; /* its last check, and its last CHECK_ALL */

    int64_t prune_us;       /* the horizon at which something expires */
    struct track_file copy; /* to be sent; serial 0: none */
    struct line_id copy_line;
    struct purge_point purge;
    bool is_purging;
    char name[];
};

extern struct tasks
{
    const char *dir;
    char temporary[TRACK_PATH_BYTES];
    struct archive_url url;
    struct archive_keys keys;
    struct age_recipients recipients;
    bool has_choice; /* of recipients, or of none */
    struct roster_name writer;
    int64_t keep_us, interval_us;
    uint64_t min_free_bytes;
    struct feed_term terms[TERMS_MAX];
    int64_t started_at;
    int wake_fd; /* makes the main thread plan */

    pthread_mutex_t lock; /* of all below, of the tasks, and of what is said */
    pthread_cond_t news, planned;
    struct name_list tasks;
    struct buf ready[WORKS]; /* pointers to tasks; the last one is next */
    unsigned n_busy, n_awake;
    int64_t mark_at, aging_us; /* the daemon's last mark */
    int64_t sent_at;           /* the archive has all that was committed before; 0: not known yet */
    int64_t suspect_at;        /* files were lost: lines that were listed before are listed again */
    bool is_called;            /* the daemon has named all databases */
    bool has_old_members;      /* of the cluster: they may run 0.5.0 */
    bool is_ending;
    bool is_heir; /* the lines of ffbe68a seem to be all this cluster's */

    struct roster roster;
    int64_t unlisted_at; /* the stored roster lacks no line or drop from before; NEVER: none at all */
    int64_t listing_at;  /* the same, for what is being written */
    int64_t asked_at;    /* since when its thread waits for the archive; NEVER: it does not */
    int64_t stored_reach_us; /* of the aging in the stored roster, at most */
    bool has_new_txids, doubts_keys;
    char roster_error[MOMENT_WHY_BYTES];
} all;

/* How often the archive is checked. */
static inline int64_t check_every_us(void)
{
    return all.interval_us < 12 * SECOND_US ? 5 * all.interval_us : 60 * SECOND_US;
}

/* A file may now get a time that the next archiver would take for expired. So nothing is sent until
 * the roster is written. */
static inline bool is_set_back(void)
{
    return aging_reach(&all.roster.aging) < all.stored_reach_us;
}

/* ---- tasks.c; with the lock, once there are threads ---- */

void say(const char *word, const char *text);
[[noreturn]] void die(const char *why);
void start_thread(void *(*run)(void *arg), void *arg);
void open_store(struct store *s);

struct task *task_of(const char *db);
void task_put_line(struct task *t, const struct label *label);
void tasks_start(void);
void tasks_plan(void);
bool task_may_prune(const struct label *l);

/* ---- purge.c; with the lock, which task_purge gives up meanwhile ---- */

void tasks_take_purge(char *line);

/* FLO_BUSY: the feed or the history is not far enough yet. */
int task_purge(struct task *t, struct store *s);

/* ---- tasks_roster.c ---- */

/* The daemon has sent a mark. With the lock. */
void tasks_mark(int64_t mark_at, int64_t aging_us);

/* Learn the archive's lines, write this generation of the roster, and start its thread. */
void tasks_open_archive(const char *cluster_name, bool may_make);

/* Tell where each of the cluster's lines ends, or of any cluster's if its id is 0. Writes nothing. */
[[noreturn]] void tasks_survey(void);

#endif
