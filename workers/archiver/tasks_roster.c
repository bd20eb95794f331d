/* The archiver's roster (roster.h): read at the start, written when lines begin and end, and looked at
 * now and then, which shows that the archive is still there. See tasks.h. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "workers/archiver/probe.h"
#include "lib/archive/retrieve.h"
#include "workers/archiver/tasks.h"
#include "lib/base/clock.h"
#include "lib/base/error.h"

#define CHECKS_TO_A_LISTING 6
#define RETRY_US SECOND_US
#define US_PER_BYTE 1        /* between two writes, so that a long roster takes 1 MB/s at most */
#define TXID_US_PER_BYTE 100 /* the same, if only txids have changed */
#define SAVE_AGING_US (3600 * SECOND_US)
#define RENEW_US (60 * SECOND_US + written_bytes * TXID_US_PER_BYTE) /* of an idle cluster's roster */

static struct store store;
static int64_t written_at, written_bytes;
static uint64_t written_serial;

/* All of the following have the lock, and give it up between these two. */
static void begin_request(void)
{
    all.asked_at = uptime_us();
    pthread_mutex_unlock(&all.lock);
}

static int end_request(int rc)
{
    pthread_mutex_lock(&all.lock);
    all.asked_at = NEVER;
    return rc;
}

/* ---- Writing ------------------------------------------------------------------------------- */

/* f NULL: only count them. */
static bool print_lines(FILE *f)
{
    all.roster.n_lines = 0;
    for (size_t i = 0; i < all.tasks.n; i++) {
        const struct task *t = all.tasks.items[i];

        for (unsigned k = 0; k < t->n_lines; k++) {
            bool is_own = t->lines[k].cluster == all.writer.cluster;

            all.roster.n_lines += is_own;
            if (is_own && f != NULL && !label_print(f, t->name, &t->lines[k], NULL)) {
                return false;
            }
        }
    }
    return true;
}

/* By then, a cluster that goes on sending has replaced the roster. This time goes back with the clock:
 * otherwise, after one jump forward, the roster would claim moments that were never sent. */
static int64_t next_until_us(void)
{
    int64_t until_us = wall_us() - (uptime_us() - all.sent_at) + 2 * RENEW_US + all.interval_us;

    return all.sent_at > 0 ? until_us : all.roster.until_us;
}

static int write_roster(void)
{
    struct store_key key = roster_key(all.writer);
    int fd = open_temporary(all.temporary), rc;
    FILE *f = fd >= 0 ? fdopen(fd, "w") : NULL;
    int64_t reach_us = aging_reach(&all.roster.aging);

    all.stored_reach_us = reach_us > all.stored_reach_us ? reach_us : all.stored_reach_us;
    all.listing_at = earlier(all.unlisted_at, all.mark_at);
    all.unlisted_at = NEVER;
    all.has_new_txids = all.doubts_keys = false;
    all.roster.serial++;
    all.roster.until_us = next_until_us();
    print_lines(NULL);
    if (f != NULL && roster_print(f, &all.roster) && print_lines(f) && fflush(f) == 0) {
        written_bytes = ftell(f);
        begin_request();
        rc = end_request(store.methods->put(&store, &key, fd, wall_us()));
    } else {
        rc = fail_at(store.why, all.temporary);
    }
    if (f != NULL) {
        fclose(f);
    } else if (fd >= 0) {
        close(fd);
    }
    if (rc != FLO_OK) {
        all.unlisted_at = earlier(all.unlisted_at, all.listing_at);
    } else {
        written_serial = all.roster.serial;
        all.stored_reach_us = reach_us;
    }
    all.listing_at = NEVER;
    written_at = uptime_us();
    return rc;
}

/* Keys that one database's files refuse may be good for the others. The roster decides. */
static bool is_write_due(int64_t now_at)
{
    int64_t age_us = now_at - written_at;

    if (all.unlisted_at != NEVER || is_set_back() || (all.is_ending && all.has_new_txids)) {
        return age_us >= written_bytes * US_PER_BYTE;
    }
    if (all.doubts_keys && age_us >= check_every_us() / 2 + written_bytes * US_PER_BYTE) {
        return true;
    }
    return llabs(next_until_us() - all.roster.until_us) >= RENEW_US ||
           (all.has_new_txids && age_us >= CHECKS_TO_A_LISTING * check_every_us() &&
            age_us >= written_bytes * TXID_US_PER_BYTE);
}

/* The next archiver loses the time since the last write, and keeps files so much longer. */
void tasks_mark(int64_t mark_at, int64_t aging_us)
{
    aging_advance(&all.roster.aging, all.mark_at != 0 ? mark_at - all.mark_at : 0, aging_us, all.keep_us);
    all.mark_at = mark_at;
    all.aging_us = aging_us;
    all.has_new_txids |= aging_reach(&all.roster.aging) - all.stored_reach_us >= earlier(all.keep_us / 8, SAVE_AGING_US);
}

/* ---- Checking ------------------------------------------------------------------------------ */

static void meet_clusters(const struct roster_names *names)
{
    char ids[MOMENT_WHY_BYTES] = "";
    struct roster was = all.roster;

    all.roster.n_seen = 0;
    for (unsigned i = 0; i < names->n; i++) {
        uint64_t cluster = names->of[i].cluster;

        if (cluster == all.writer.cluster) {
            continue;
        }
        if (!roster_has_seen(&was, cluster)) {
            all.unlisted_at = earlier(all.unlisted_at, all.mark_at);
        }
        if (all.roster.n_seen <= 3) {
            add_reason(ids, FLO_OK, all.roster.n_seen < 3 ? "%s%016" PRIx64 : "%sand more",
                       ids[0] != '\0' ? ", " : "", cluster);
        }
        all.roster.seen[all.roster.n_seen++] = cluster;
    }
    say("others", ids);
}

/* FLO_NOTFOUND: the stored roster is missing, damaged, or older than the last one written, as after
 * the archive was put back to an older copy. */
static int find_roster(void)
{
    struct store_key key = roster_key(all.writer);
    char record[RECORD_MAX] = "", *newline;
    struct roster found;
    int rc;

    begin_request();
    rc = end_request(store.methods->peek(&store, &key, record, &(size_t){sizeof record - 1}));
    if (rc != FLO_OK) {
        return rc;
    }
    if ((newline = strchr(record, '\n')) != NULL) {
        newline[1] = '\0';
    }
    return roster_parse(record, &found) && found.serial >= written_serial ? FLO_OK : FLO_NOTFOUND;
}

static int check_archive(bool lists)
{
    struct roster_names names;
    int rc = find_roster();
    bool is_lost = line_is_fault(rc);

    if (!is_lost && (rc != FLO_OK || !lists)) {
        return rc;
    }
    begin_request();
    rc = end_request(rosters_list(&store, &names));
    if (rc != FLO_OK) {
        return rc;
    }
    if (rosters_find(&names, all.writer.cluster).generation > all.writer.generation) {
        die(ROSTER_SUPERSEDED);
    }
    meet_clusters(&names);
    if (is_lost) {
        all.suspect_at = uptime_us();
        return write_roster();
    }
    return FLO_OK;
}

/* If the keys are refused, the process ends, and the next one reads them anew. */
static void *keep_roster(void *unused)
{
    int64_t check_at = uptime_us() + check_every_us(), suspect_at = 0;
    unsigned n_checks = 0;
    int rc = FLO_OK;

    (void)unused;
    pthread_mutex_lock(&all.lock);
    for (;;) {
        int64_t now_at = uptime_us();

        if (now_at >= check_at || suspect_at != all.suspect_at) {
            rc = check_archive(++n_checks % CHECKS_TO_A_LISTING == 0 || !all.url.is_s3);
            suspect_at = all.suspect_at;
            check_at = now_at + check_every_us();
        } else if (rc != FLO_OK || !is_write_due(now_at)) {
            pthread_cond_wait(&all.planned, &all.lock);
            continue;
        }
        if (rc == FLO_OK && is_write_due(now_at)) {
            rc = write_roster();
        }
        if (rc == FLO_IDENTITY) {
            die(store.why);
        }
        if (rc != FLO_OK) {
            check_at = uptime_us() + RETRY_US;
        }
        snprintf(all.roster_error, sizeof all.roster_error, "%s", rc != FLO_OK ? store.why : "");
        eventfd_write(all.wake_fd, 1);
    }
    return NULL;
}

/* ---- The start ----------------------------------------------------------------------------- */

static int found_folder(void *data, const char *db, struct line_id id)
{
    (void)data;
    task_put_line(task_of(db), &(struct label){.id = id, .cluster = CLUSTER_UNREAD});
    return FLO_OK;
}

static void found_label(void *data, const char *db, const struct label *label)
{
    (void)data;
    task_put_line(task_of(db), label);
}

/* What a damaged roster lacks is read from the labels. */
static void read_roster(struct roster_name name, struct roster *out)
{
    int rc = name.generation > 0 ? roster_read(&store, name, out, found_label, NULL) : FLO_OK;

    if (rc != FLO_OK && !line_is_fault(rc)) {
        die(store.why);
    }
    out->is_complete = out->is_complete && rc == FLO_OK;
}

static void tell_generation(struct roster_name name)
{
    char digits[24];

    snprintf(digits, sizeof digits, "%" PRIu64, name.generation);
    say("generation", digits);
}

void tasks_open_archive(const char *cluster_name, bool may_make)
{
    struct roster_names names;
    struct roster other = {.n_seen = 0};
    struct roster_name last;

    open_store(&store);
    pthread_mutex_lock(&all.lock);
    if (store.methods->prepare(&store, may_make) != FLO_OK ||
        (!all.has_choice && probe_is_in_clear(&store, all.writer.cluster, !may_make) != FLO_OK) ||
        rosters_list(&store, &names) != FLO_OK || lines_list(&store, found_folder, NULL) != FLO_OK) {
        die(store.why);
    }
    last = rosters_find(&names, all.writer.cluster);
    if (last.generation >= all.writer.generation) {
        tell_generation(last);
        die(ROSTER_SUPERSEDED);
    }
    for (unsigned i = 0; i < names.n; i++) {
        if (names.of[i].cluster != all.writer.cluster) {
            read_roster(names.of[i], &other);
        }
    }
    read_roster(last, &all.roster);
    if (last.generation == 0 && !may_make) {
        say("lost", "this cluster");
    }
    all.roster.keep_us = all.keep_us;
    snprintf(all.roster.name, sizeof all.roster.name, "%s", cluster_name);
    for (char *c = all.roster.name; *c != '\0'; c++) {
        if ((unsigned char)*c > '~') {
            *c = '?';
        }
    }
    all.roster.is_encrypted = all.recipients.n > 0;
    meet_clusters(&names);
    if (write_roster() != FLO_OK) {
        die(store.why);
    }
    tell_generation(all.writer);
    say("reached", "");
    if (rosters_prune(&store, all.writer) != FLO_OK) { /* no reason to send nothing */
        say("note", store.why);
    }
    pthread_mutex_unlock(&all.lock);
    start_thread(keep_roster, NULL);
}

/* ---- A survey ------------------------------------------------------------------------------ */

/* A diverged line has commits that the cluster lost, so it is reported until its last state has been restored. */
static void survey_line(const struct task *t, const struct label *listed)
{
    bool is_restored = listed < &t->lines[t->n_lines - 1] && listed[1].lost_us == 0;
    struct inventory inv = {.label = listed->cluster != CLUSTER_UNREAD ? *listed : (struct label){}};
    const struct label *l = &inv.label;
    char text[MOMENT_WHY_BYTES];

    line_init(&inv.line, &store, t->name, listed->id);
    if (inventory_take(&inv) != FLO_OK) {
        die(store.why);
    }
    inventory_close(&inv);
    if ((l->cluster == all.writer.cluster || all.writer.cluster == 0) && l->txid > 0 &&
        !(l->state == LINE_DIVERGED && is_restored)) {
        snprintf(text, sizeof text, "%d %" PRIu64 " %" PRIu64 " %" PRIu64 " %" PRIu64 " %s/%s", label_is_dropped(l),
                 l->life != LIFE_ANCIENT ? l->life : 0, l->term, l->txid, inv.to.position.checksum, inv.line.name, t->name);
        say("line", text);
    }
}

void tasks_survey(void)
{
    struct roster_names names;

    store_init(&store, &all.url, &all.keys, all.temporary);
    if (rosters_list(&store, &names) != FLO_OK || lines_list(&store, found_folder, nullptr) != FLO_OK) {
        die(store.why);
    }
    if (all.writer.cluster != 0 ? rosters_find(&names, all.writer.cluster).generation == 0 : names.n + all.tasks.n == 0) {
        die("it has no list of this cluster's databases: is its disk mounted?");
    }
    read_roster(rosters_find(&names, all.writer.cluster), &all.roster);
    for (size_t i = 0; i < all.tasks.n; i++) {
        const struct task *t = all.tasks.items[i];

        for (unsigned k = 0; k < t->n_lines; k++) {
            survey_line(t, &t->lines[k]);
        }
    }
    die("");
}
