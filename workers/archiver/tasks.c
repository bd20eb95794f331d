/* Whose turn it is, and the threads that take these turns; see tasks.h. */
#include "workers/archiver/tasks.h"

#include <inttypes.h>
#include <search.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "lib/base/clock.h"
#include "lib/base/error.h"
#include "lib/base/plain_text.h"

#define SENDERS 8
#define KEEPERS 2
#define AWAKE_MAX 128          /* feeds that keep their drafts although they are small */
#define SMALL_BYTES (4u << 20) /* of a track that is soon read again */
#define REST_AFTER_US (600 * SECOND_US)
#define RETRY_US SECOND_US
#define PATIENCE_US (60 * SECOND_US) /* for a parcel, a copy, or the archive's answer */
#define KEEPER_RETRY_US (10 * SECOND_US)
#define FAILED_PAUSE_MS 100 /* so that thousands of databases do not fail at full speed */
#define CHECKS_TO_A_LISTING 60
#define FEW_FILES 1000 /* in a directory, so many are listed at each check */
#define DAY_US (86400 * SECOND_US)

struct tasks all = {.lock = PTHREAD_MUTEX_INITIALIZER,
                    .news = PTHREAD_COND_INITIALIZER,
                    .planned = PTHREAD_COND_INITIALIZER};

void say(const char *word, const char *text)
{
    char line[MOMENT_WHY_BYTES];

    snprintf(line, sizeof line, "%s", text);
    plain_text(line, '?');
    if (dprintf(STDIN_FILENO, "%s %s\n", word, line) < 0) {
        _exit(1);
    }
}

void die(const char *why)
{
    say("error", why);
    _exit(1);
}

static void *must(void *p)
{
    if (p == NULL) {
        die("flotilla-archiver is out of memory");
    }
    return p;
}

void start_thread(void *(*run)(void *arg), void *arg)
{
    pthread_t thread;

    if (pthread_create(&thread, NULL, run, arg) != 0) {
        die("flotilla-archiver cannot start its threads: raise the limit on processes, or free some memory");
    }
}

void open_store(struct store *s)
{
    store_init(s, &all.url, &all.keys, all.temporary);
    s->is_writer = true;
    s->recipients = all.recipients;
    s->min_free_bytes = all.min_free_bytes;
}

/* Moments before this time have expired. */
static int64_t horizon_us(int64_t now_at)
{
    return all.roster.aging.now_us + (now_at - all.mark_at) - all.keep_us;
}

/* ---- Tasks and their lines ----------------------------------------------------------------- */

static int compare_without_case(const void *a, const void *b)
{
    char x[DB_EXACT_MAX + 1], y[DB_EXACT_MAX + 1];

    return strcasecmp(db_exact(((const struct task *)a)->name, x), db_exact(((const struct task *)b)->name, y));
}

struct task *task_of(const char *db)
{
    static void *without_case; /* a tree of tasks */
    struct task *t = name_list_find(&all.tasks, db), *twin;

    if (t == NULL) {
        t = must(calloc(1, sizeof *t + strlen(db) + 1));
        t->key = t->feed.db = memcpy(t->name, db, strlen(db) + 1);
        t->due_at[SENDING] = t->due_at[KEEPING] = NEVER;
        t->checked_at = t->listed_at = uptime_us();
        t->complete_at = all.is_called ? all.mark_at : 0;
        t->is_pending = true;
        must(name_list_add(&all.tasks, t) ? t : NULL);
        twin = *(struct task **)must(tsearch(t, &without_case, compare_without_case));
        twin->has_twin = t->has_twin = twin != t;
    }
    return t;
}

void task_put_line(struct task *t, const struct label *label)
{
    struct label *l;
    unsigned i = 0;

    while (i < t->n_lines && line_id_order(t->lines[i].id, label->id) < 0) {
        i++;
    }
    if (i == t->n_lines || line_id_order(t->lines[i].id, label->id) != 0) {
        t->lines = must(realloc(t->lines, (t->n_lines + 1) * sizeof *l));
        memmove(t->lines + i + 1, t->lines + i, (t->n_lines++ - i) * sizeof *l);
        t->lines[i] = (struct label){0};
    }
    l = &t->lines[i];
    if ((l->cluster == all.writer.cluster || label->cluster == all.writer.cluster) &&
        (l->cluster != label->cluster || l->state != label->state ||
         l->is_written != label->is_written || l->gap_us != label->gap_us || l->lost_us != label->lost_us)) {
        all.unlisted_at = earlier(all.unlisted_at, t->complete_at);
    }
    all.has_new_txids |= l->txid != label->txid || l->seen_term != label->seen_term;
    *l = *label;
}

static void labelled(void *task, const struct label *label)
{
    pthread_mutex_lock(&all.lock);
    task_put_line(task, label);
    pthread_mutex_unlock(&all.lock);
}

/* Without the lock: no keeper changes the lines of a task that is not met. */
static int meet_lines(struct task *t, struct store *s)
{
    for (unsigned i = 0; i < t->n_lines; i++) {
        struct label label = {.id = t->lines[i].id};
        struct line l;
        int rc;

        if (t->lines[i].cluster == CLUSTER_UNREAD) {
            line_init(&l, s, t->name, label.id);
            rc = label_read(&l, &label, NULL);
            if (rc == FLO_OK || line_is_fault(rc)) {
                rc = label_read_drop(&l, &label);
            }
            if (rc != FLO_OK) {
                return rc;
            }
            labelled(t, &label);
        }
        feed_meet(&t->feed, &t->lines[i], all.writer.cluster);
    }
    return FLO_OK;
}

/* ---- Sending; with the lock, which is given up meanwhile ----------------------------------- */

/* Requests cost money, so many databases take turns. A copy that is on its way would seem to be
 * missing, and be sent twice. */
static enum feed_check check_due(const struct task *t, int64_t now_at)
{
    int64_t every_us = check_every_us() / 10 * (int64_t)(all.tasks.n > 10 ? all.tasks.n : 10);

    if (!feed_has_line(&t->feed) || (t->is_at[KEEPING] && t->copy.serial != 0)) {
        return CHECK_NOTHING;
    }
    if (t->listed_at < all.suspect_at ||
        now_at - t->listed_at >= earlier(CHECKS_TO_A_LISTING * every_us, DAY_US)) {
        return CHECK_ALL;
    }
    if (now_at - t->checked_at < every_us) {
        return CHECK_NOTHING;
    }
    return !all.url.is_s3 && t->feed.n_listed < FEW_FILES ? CHECK_ALL : CHECK_COPY;
}

static struct feed_turn begin_turn(struct task *t, struct store *s)
{
    int64_t now_at = uptime_us();
    struct feed_turn turn = {.store = s,
                             .dir = all.dir,
                             .writer = all.writer,
                             .terms = all.terms,
                             .goal = t->goal,
                             .purge = t->purge,
                             .check = check_due(t, now_at),
                             .mark_us = wall_us() - (now_at - all.mark_at),
                             .horizon_us = all.aging_us + (now_at - all.mark_at) - all.keep_us,
                             .interval_us = all.interval_us,
                             .copy_every_us = earlier(all.keep_us, DAY_US),
                             .min_free_bytes = all.min_free_bytes,
                             .expired_life = all.roster.expired_life,
                             .spelling = line_spelling(s, t->name, t->has_twin, all.has_old_members),
                             .is_last = all.is_ending,
                             .labelled = labelled,
                             .data = t};

    t->checked_at = turn.check != CHECK_NOTHING ? now_at : t->checked_at;
    t->listed_at = turn.check == CHECK_ALL ? now_at : t->listed_at;
    t->complete_at = t->is_pending ? t->complete_at : all.mark_at;
    t->turn_at = all.mark_at;
    t->is_changed = false;
    return turn;
}

static void end_turn(struct task *t, const struct feed_turn *turn, int rc)
{
    if (turn->note[0] != '\0') {
        say("note", turn->note);
    }
    if (turn->is_damaged) {
        say("damaged", t->name);
    }
    if (turn->has_lost && !t->is_repairing) {
        say("lost", db_label(t->name));
    }
    if (t->feed.is_known || rc == FLO_OK) {
        t->is_repairing = feed_is_repairing(&t->feed);
    }
    if (turn->copy.serial != 0) {
        t->copy = turn->copy;
        t->copy_line = t->feed.label.id;
    }
    if (turn->needs_pruning || turn->copy.serial != 0) {
        t->due_at[KEEPING] = 0;
    }
    t->due_at[SENDING] = turn->has_more ? 0 : NEVER;
    t->asleep_until_at = 0;
    if (rc == FLO_OK && turn->unsent_us != 0 && t->feed.work == NULL && !t->is_changed) {
        t->asleep_until_at = t->turn_at + earlier(turn->due_us - turn->mark_us, all.interval_us);
    }
    t->is_pending = rc != FLO_OK || t->is_changed || turn->unsent_us != 0 || turn->has_more;
    if (rc == FLO_OK && (turn->unsent_us != 0 || !turn->has_more)) {
        int64_t at = t->turn_at;

        if (turn->unsent_us != 0) {
            at += earlier(turn->unsent_us - turn->mark_us, 0) - 1;
        }
        t->complete_at = at > t->complete_at ? at : t->complete_at;
    }
}

static int send_task(struct task *t, struct store *s)
{
    bool may_stay = t->feed.work != NULL || all.n_awake < AWAKE_MAX, is_met = t->is_met;
    bool was_suspect = t->listed_at < all.suspect_at;
    struct feed_turn turn = begin_turn(t, s);
    int rc;

    all.n_awake -= t->feed.work != NULL;
    pthread_mutex_unlock(&all.lock);
    rc = is_met ? FLO_OK : meet_lines(t, s);
    is_met = rc == FLO_OK;
    if (is_met) {
        rc = feed_send(&t->feed, &turn);
    }
    if (!may_stay && feed_waking_bytes(&t->feed) < SMALL_BYTES) {
        feed_rest(&t->feed);
    }
    pthread_mutex_lock(&all.lock);
    all.n_awake += t->feed.work != NULL;
    if (turn.has_lost && !was_suspect && !t->is_repairing && t->is_met) {
        t->listed_at = all.suspect_at = uptime_us(); /* a loss seldom comes alone */
    }
    t->is_met = is_met;
    end_turn(t, &turn, rc);
    return rc;
}

/* ---- Keeping; likewise --------------------------------------------------------------------- */

static void note_expiry(const struct label *label)
{
    struct roster *r = &all.roster;

    r->expired_life = label->life > r->expired_life ? label->life : r->expired_life;
    r->expired_us = label->dropped_us > r->expired_us ? label->dropped_us : r->expired_us;
    all.has_new_txids = true;
}

/* While the name has an earlier line, the label stays: else that line would count as the newest. */
static int prune_line(struct task *t, struct store *s, unsigned i, bool *is_gone)
{
    struct label label = t->lines[i];
    int64_t before_us = horizon_us(uptime_us()), next_us = NEVER;
    bool has_expired = label_is_dropped(&label) && (label.dropped_us <= before_us || label.life < t->purge.life);
    struct label found = {0};
    struct line l;
    int rc;

    line_init(&l, s, t->name, label.id);
    pthread_mutex_unlock(&all.lock);
    rc = label_read(&l, &found, NULL);
    if ((rc == FLO_OK && (found.cluster == 0 || label_matches(&found, &label))) ||
        line_is_fault(rc)) {
        rc = has_expired ? line_remove(&l, i > 0) : line_prune(&l, before_us, &next_us);
    }
    pthread_mutex_lock(&all.lock);
    *is_gone = rc == FLO_OK && has_expired && i == 0;
    if (has_expired && label.dropped_us <= before_us) {
        note_expiry(&label);
    } else if (label_is_dropped(&label)) {
        next_us = earlier(next_us, label.dropped_us);
    }
    t->prune_us = earlier(t->prune_us, next_us);
    return rc;
}

static void forget_first_line(struct task *t)
{
    memmove(t->lines, t->lines + 1, --t->n_lines * sizeof *t->lines);
    all.unlisted_at = earlier(all.unlisted_at, all.mark_at);
}

bool task_may_prune(const struct label *l)
{
    return l->cluster == 0 ? all.is_heir && label_is_dropped(l)
                           : l->cluster == all.writer.cluster && l->state != LINE_DIVERGED;
}

static int send_copy(struct task *t, struct store *s)
{
    struct track_file copy = t->copy;
    struct ltx_head head;
    struct line l;
    int rc;

    line_init(&l, s, t->name, t->copy_line);
    pthread_mutex_unlock(&all.lock);
    rc = feed_send_copy(&l, all.dir, &copy, &head);
    pthread_mutex_lock(&all.lock);
    if (rc == FLO_CORRUPT) {
        say("damaged", t->name);
    }
    if (rc != FLO_OK && !line_is_fault(rc)) { /* else the next one will do */
        return rc;
    }
    if (t->copy.serial == copy.serial) {
        t->copy.serial = 0;
    }
    return FLO_OK;
}

static int keep_task(struct task *t, struct store *s)
{
    int rc;

    t->due_at[KEEPING] = t->prune_us = NEVER;
    rc = t->copy.serial != 0 ? send_copy(t, s) : FLO_OK;
    rc = rc == FLO_OK && t->is_purging ? task_purge(t, s) : rc;
    for (unsigned i = 0; i < t->n_lines && rc == FLO_OK;) {
        bool is_gone = false;

        if (task_may_prune(&t->lines[i])) {
            rc = prune_line(t, s, i, &is_gone);
        }
        if (is_gone) {
            forget_first_line(t);
        } else {
            i++;
        }
    }
    return rc;
}

/* ---- The threads --------------------------------------------------------------------------- */

/* Other nodes may commit a large transaction before this one has all of it. */
static bool is_only_waiting(const struct task *t, int rc)
{
    return rc == FLO_BUSY &&
           uptime_us() - (t->complete_at != 0 ? t->complete_at : all.started_at) < PATIENCE_US;
}

/* Each try costs requests, so they get rarer while a failure lasts. */
static int64_t retry_at(const struct task *t, enum work kind)
{
    int64_t now_at = uptime_us();

    return now_at + (kind == SENDING || t->is_purging ? RETRY_US : KEEPER_RETRY_US) +
           earlier((now_at - t->failing_at[kind]) / 8, PATIENCE_US);
}

static void *work(void *arg)
{
    enum work kind = *(const enum work *)arg;
    struct buf *ready = &all.ready[kind];
    struct store s;

    open_store(&s);
    pthread_mutex_lock(&all.lock);
    for (;;) {
        struct task *t;
        int rc;

        while (ready->len == 0) {
            pthread_cond_wait(&all.news, &all.lock);
        }
        ready->len -= sizeof(void *);
        memcpy(&t, ready->data + ready->len, sizeof(void *));
        t->is_at[kind] = true;
        all.n_busy += kind == SENDING;
        rc = kind == SENDING ? send_task(t, &s) : keep_task(t, &s);
        all.n_busy -= kind == SENDING;
        t->is_at[kind] = false;
        t->failing_at[kind] = t->error[kind] != NULL ? t->failing_at[kind] : uptime_us();
        free(t->error[kind]);
        t->error[kind] = rc != FLO_OK && !is_only_waiting(t, rc) ? must(strdup(s.why)) : NULL;
        all.doubts_keys |= rc == FLO_IDENTITY;
        if (rc == FLO_NOTLEADER) {
            die(s.why);
        }
        if (ready->len == 0 && all.n_busy == 0) {
            eventfd_write(all.wake_fd, 1);
        }
        if (rc != FLO_OK) {
            t->due_at[kind] = retry_at(t, kind);
        }
        if (rc != FLO_OK && rc != FLO_BUSY) {
            pthread_mutex_unlock(&all.lock);
            sleep_ms(FAILED_PAUSE_MS);
            pthread_mutex_lock(&all.lock);
        }
    }
    return NULL;
}

void tasks_start(void)
{
    static enum work kinds[] = {SENDING, KEEPING};

    buf_init(&all.ready[SENDING], SIZE_MAX);
    buf_init(&all.ready[KEEPING], SIZE_MAX);
    for (unsigned i = 0; i < SENDERS + KEEPERS; i++) {
        start_thread(work, &kinds[i >= SENDERS]);
    }
}

/* ---- Whose turn it is ---------------------------------------------------------------------- */

static bool is_due(const struct task *t, enum work kind, int64_t now_at)
{
    if (t->is_at[kind] || !(kind == SENDING ? t->is_told || all.is_called : t->is_met) || is_set_back()) {
        return false;
    }
    if (now_at >= t->due_at[kind] || t->error[kind] != NULL) {
        return now_at >= t->due_at[kind];
    }
    if (kind == KEEPING) {
        return t->prune_us <= horizon_us(now_at);
    }
    if (!t->is_pending) {
        return check_due(t, now_at) != CHECK_NOTHING;
    }
    return t->turn_at < all.mark_at && (t->is_changed || t->due_at[kind] == NEVER) &&
           (all.mark_at >= t->asleep_until_at || all.is_ending);
}

/* What has changed comes before what is only to be looked at, and what fails comes last. */
static int urgency(const struct task *t)
{
    return t->error[SENDING] != NULL ? 0 : 1 + (t->is_pending && t->is_active);
}

static int least_urgent_first(const void *a, const void *b)
{
    const struct task *x = *(struct task *const *)a, *y = *(struct task *const *)b;

    return urgency(x) != urgency(y) ? urgency(x) - urgency(y)
                                    : (x->turn_at < y->turn_at) - (x->turn_at > y->turn_at);
}

static void queue_tasks(int64_t now_at)
{
    all.ready[SENDING].len = all.ready[KEEPING].len = 0;
    for (size_t i = 0; i < all.tasks.n; i++) {
        struct task *t = all.tasks.items[i];

        for (enum work kind = SENDING; kind < WORKS; kind++) {
            if (is_due(t, kind, now_at) &&
                buf_append(&all.ready[kind], &t, sizeof(void *)) != FLO_OK) {
                must(NULL);
            }
        }
        if (!t->is_pending && !t->is_at[SENDING] && t->feed.work != NULL &&
            now_at - t->changed_at > REST_AFTER_US) {
            feed_rest(&t->feed);
            all.n_awake--;
        }
    }
    if (all.ready[SENDING].len > 0) {
        qsort(all.ready[SENDING].data, all.ready[SENDING].len / sizeof(void *), sizeof(void *),
              least_urgent_first);
    }
    if (all.ready[SENDING].len + all.ready[KEEPING].len > 0) {
        pthread_cond_broadcast(&all.news);
    }
}

/* ---- How things stand ---------------------------------------------------------------------- */

/* Has each live database a line, and whose are the lines of ffbe68a? */
static void review_lines(void)
{
    bool is_complete = all.is_called || all.roster.is_complete;
    bool has_inherited = false, has_strangers = false;

    for (size_t i = 0; i < all.tasks.n; i++) {
        const struct task *t = all.tasks.items[i];
        bool has_line = false, is_strange = !t->is_met;

        for (unsigned k = 0; k < t->n_lines && t->is_met; k++) {
            const struct label *l = &t->lines[k];
            bool is_own = l->cluster == all.writer.cluster;

            has_line |= is_own && l->state == LINE_OPEN;
            has_inherited |= is_own && l->is_inherited;
            is_strange = l->cluster == 0 && l->state == LINE_OPEN;
        }
        has_strangers |= is_strange;
        /* A new database gets its line within moments, like any other change. */
        if (t->goal.is_live && !has_line && (!all.roster.is_complete || t->error[SENDING] != NULL)) {
            is_complete = false;
        }
    }
    if (is_complete != all.roster.is_complete) {
        all.roster.is_complete = is_complete;
        all.unlisted_at = 0;
    }
    if (!all.is_heir && has_inherited && !has_strangers) {
        all.is_heir = true;
        for (size_t i = 0; i < all.tasks.n; i++) {
            ((struct task *)all.tasks.items[i])->due_at[KEEPING] = 0;
        }
    }
}

static void tell_news(const char *word, const char *text, char said[MOMENT_WHY_BYTES])
{
    char line[MOMENT_WHY_BYTES];

    snprintf(line, sizeof line, "%s%.900s", word, text); /* so even an empty text is said at first */
    if (strcmp(line, said) != 0) {
        strcpy(said, line);
        say(word, text);
    }
}

/* Commits that are never restored are named as long as moments are kept; a whole database until its name is back. */
static void describe_loss(const struct task *t, const struct label *l, int64_t now_at, char text[MOMENT_WHY_BYTES])
{
    char db[DB_ARGUMENT_BYTES], folder[SHELL_BYTES(LINE_NAME_BYTES)];
    struct line line;

    if (all.is_called && t->is_met && l->cluster == all.writer.cluster && l->state == LINE_DIVERGED && l->is_written &&
        (l == &t->lines[t->n_lines - 1] ||
         (l[1].state == LINE_OPEN && l[1].lost_us != 0 && l[1].lost_us > horizon_us(now_at)))) {
        line_init(&line, nullptr, t->name, l->id);
        fail_with(text, FLO_OK,
                  "it keeps %s up to transaction %" PRIu64 ", and the cluster went on without that state. To get it "
                  "back: flotilla restore %s --from URL --folder %s ('flotilla history --from URL' marks all such folders)",
                  db_label(t->name), l->txid, db_argument(t->name, db), shell_quote(line.name, folder));
    }
}

/* Tell the daemon which database has the newest gap that has not expired, and one of which only the archive has commits. */
static void tell_names(int64_t now_at)
{
    static char said_gap[MOMENT_WHY_BYTES], said_ahead[MOMENT_WHY_BYTES];
    const char *gap = "";
    char ahead[MOMENT_WHY_BYTES] = "";
    int64_t newest_us = horizon_us(now_at);

    for (size_t i = 0; i < all.tasks.n; i++) {
        const struct task *t = all.tasks.items[i];

        for (unsigned k = 0; k < t->n_lines; k++) {
            const struct label *l = &t->lines[k];

            describe_loss(t, l, now_at, ahead);
            if (l->cluster == all.writer.cluster && l->gap_us != 0 && l->gap_us > newest_us &&
                !is_purged(t->purge, l->life, l->n_skips > 0 ? l->skips[l->n_skips - 1].from_txid : 0)) {
                gap = db_label(t->name);
                newest_us = l->gap_us;
            }
        }
    }
    tell_news("gap", gap, said_gap);
    tell_news("ahead", ahead, said_ahead);
}

/* The first report also ends the error with which the last process has ended. */
static void tell(int64_t complete_at, const char *error)
{
    static bool said_error = true;
    char time[24];

    if (error != NULL || (said_error && complete_at > 0)) {
        said_error = error != NULL;
        say("error", error != NULL ? error : "");
    }
    if (complete_at > all.sent_at) {
        all.sent_at = complete_at;
        snprintf(time, sizeof time, "%" PRId64, complete_at);
        say("sent", time);
    }
}

void tasks_plan(void)
{
    const char *error = all.roster_error[0] != '\0' ? all.roster_error : NULL;
    int64_t now_at = uptime_us(), pending_at;

    queue_tasks(now_at);
    review_lines();
    tell_names(now_at);
    pending_at = all.is_called ? earlier(all.unlisted_at, all.listing_at) : 0;
    if (all.asked_at < now_at - PATIENCE_US) {
        error = "it does not answer: check its disk and its network";
    }
    for (size_t i = 0; i < all.tasks.n; i++) {
        const struct task *t = all.tasks.items[i];

        for (enum work kind = SENDING; kind < WORKS && error == NULL; kind++) {
            error = t->error[kind];
        }
        if (error == NULL && t->is_repairing) {
            error = "it has lost files, which are being sent again";
        }
        if (t->is_pending) {
            pending_at = earlier(pending_at, t->complete_at);
        }
    }
    tell(earlier(pending_at, all.mark_at), error);
    if (all.is_ending && pending_at == NEVER && !all.has_new_txids) {
        _exit(0);
    }
    pthread_cond_signal(&all.planned);
}
