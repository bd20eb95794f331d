/* flotilla-archiver: sends a node's history to the archive. The leader's flotillad starts it:
 *
 *   flotilla-archiver DIRECTORY URL KEYS-FILE KEYS-COMMAND RECIPIENTS CLUSTER-NAME NUMBER… TERMS    see enum argument
 *
 * Its standard input is a socket, on which both say lines. UPTIME is that of lib/base/clock.h.
 *
 *   flotillad   LIVE RECORDED LIFE TXID CHECKSUM NAME     a database's struct feed_goal
 *               /UPTIME AGING ALL OLD   a mark: the goals have all that was committed before. AGING is
 *                                   the time by which files expire. ALL: each database has been named.
 *                                   OLD: a member may run 0.5.0
 *               !LIFE TXID NAME     erase the name's past (lib/history/purge_point.h)
 *               /end                send what is left, and end
 *   archiver    reached             the archive has this cluster's roster
 *               generation NUMBER   the newest one that it has of that roster
 *               sent UPTIME         it has all that was committed before
 *               error TEXT          something cannot be sent; without a text: that is over
 *               others IDS          it has these clusters' rosters, too
 *               lost NAME           it has lost files of this database
 *               gap NAME            it has a gap in this database; without a name: in none
 *               ahead TEXT          it has commits that the cluster lacks; without a text: it has none
 *               damaged NAME        this track needs a new base
 *               purged TEXT|LIFE TXID NAME   that past is erased, but for what the text names
 *               note TEXT           for the log
 *
 * The other voters start it under another name, and get one line, "error" (probe.h):
 *
 *   flotilla-probe DIRECTORY URL KEYS-FILE KEYS-COMMAND RECIPIENTS NODE CLUSTER-ID PARENT-PID
 *
 * As flotilla-trial, it tries a bucket that is not the archive yet. The line is then "refused TEXT" if the
 * bucket can never be one, "versioned" if it keeps what is deleted, or else "error".
 *
 * --recover starts it likewise as flotilla-survey. Before its "error", it tells the end of each line:
 *
 *   line DROPPED LIFE TERM TXID CHECKSUM FOLDER/NAME */
#include <curl/curl.h>
#include <jansson.h>
#include <poll.h>
#include <signal.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/fsuid.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include "workers/archiver/probe.h"
#include "workers/archiver/tasks.h"
#include "lib/base/child.h"
#include "lib/base/clock.h"

#define NICE 10

enum argument {
    DIRECTORY = 1,
    URL,
    KEYS_FILE,
    KEYS_COMMAND,
    RECIPIENTS,
    CLUSTER_NAME,
    CLUSTER_ID,
    WAS_REACHED, /* so its folder must be there */
    KEEP_S,
    INTERVAL_MS,
    MIN_FREE_BYTES,
    GENERATION,
    TERMS, /* the numbers of each struct feed_term, with blanks */
    PARENT_PID,
    ARGUMENTS,
    PROBE_NODE = CLUSTER_NAME,
    PROBE_ARGUMENTS = CLUSTER_ID + 2
};

/* ---- What the daemon says ------------------------------------------------------------------ */

static void take_goal(char *line)
{
    struct feed_goal goal;
    struct task *t;

    goal.is_live = strtoull(line, &line, 10) != 0;
    goal.is_recorded = strtoull(line, &line, 10) != 0;
    goal.life = strtoull(line, &line, 10);
    goal.position.txid = strtoull(line, &line, 10);
    goal.position.checksum = strtoull(line, &line, 10);
    if (*line++ != ' ' || !db_name_valid(line)) {
        die("flotilla-archiver does not understand flotillad: restart the daemon");
    }
    t = task_of(line);
    t->is_active = t->is_told || all.is_called;
    if (!goal.is_live || goal.life != t->goal.life) {
        t->asleep_until_at = 0;
    }
    t->goal = goal;
    t->changed_at = all.mark_at;
    t->complete_at = t->is_pending ? t->complete_at : all.mark_at;
    t->is_told = t->is_pending = t->is_changed = true;
}

static void take_line(char *line)
{
    if (line[0] == '!') {
        tasks_take_purge(line + 1);
    } else if (strcmp(line, "/end") == 0) {
        all.is_ending = true;
        all.mark_at++;
    } else if (line[0] == '/') {
        int64_t mark_at = strtoll(line + 1, &line, 10);

        tasks_mark(mark_at, strtoll(line, &line, 10));
        all.is_called = strtoll(line, &line, 10) != 0;
        all.has_old_members = strtoll(line, NULL, 10) != 0;
    } else {
        take_goal(line);
    }
}

static void listen_to_daemon(void)
{
    struct pollfd fds[] = {{.fd = STDIN_FILENO, .events = POLLIN},
                           {.fd = all.wake_fd, .events = POLLIN}};
    char in[1 << 16], *line, *end;
    size_t n = 0;

    for (;;) {
        bool has_input = poll(fds, 2, 1000) > 0 && fds[0].revents != 0;
        ssize_t got = has_input ? read(STDIN_FILENO, in + n, sizeof in - n) : 0;
        eventfd_t count;

        if (has_input && got <= 0) {
            _exit(0);
        }
        eventfd_read(all.wake_fd, &count);
        n += (size_t)got;
        pthread_mutex_lock(&all.lock);
        for (line = in; (end = memchr(line, '\n', n)) != NULL; line = end + 1) {
            *end = '\0';
            n -= (size_t)(end + 1 - line);
            take_line(line);
        }
        memmove(in, line, n);
        if (all.mark_at != 0) {
            tasks_plan();
        }
        pthread_mutex_unlock(&all.lock);
    }
}

/* ---- The start ----------------------------------------------------------------------------- */

/* As the daemon does (lib/worker/owner.h). The keys may be root's alone, so they are read before. */
static void act_as_owner(pid_t parent)
{
    struct stat st;

    if (geteuid() == 0 && stat(all.dir, &st) == 0 && st.st_uid != 0) {
        setfsgid(st.st_gid);
        setfsuid(st.st_uid);
        child_die_with(parent);
    }
}

static void take_terms(char *text)
{
    for (struct feed_term *t = all.terms; t < all.terms + TERMS_MAX; t++) {
        t->last = strtoull(text, &text, 10);
        t->term = strtoull(text, &text, 10);
        if (t->last == UINT64_MAX) {
            return;
        }
    }
    die("flotilla-archiver does not understand flotillad: restart the daemon");
}

[[noreturn]] static void probe(const char *node, bool is_trial)
{
    struct store store;

    open_store(&store);
    store.temporary = is_trial ? all.dir : all.temporary; /* a node without a history lacks that folder */
    if (!is_trial) {
        bool ok = probe_store(&store, all.writer.cluster, node) == FLO_OK &&
                  (all.has_choice || all.writer.cluster == 0 || probe_is_in_clear(&store, all.writer.cluster, true) == FLO_OK);

        say("error", ok ? "" : store.why);
    } else if (probe_finds_lock(&store)) {
        say("refused", store.why);
    } else {
        say(store.has_versions ? "versioned" : "error", "");
    }
    _exit(0);
}

int main(int argc, char **argv)
{
    bool is_trial = strcmp(argv[0], "flotilla-trial") == 0, probes = is_trial || strcmp(argv[0], "flotilla-probe") == 0;
    bool surveys = strcmp(argv[0], "flotilla-survey") == 0;
    pid_t parent = (pid_t)strtol(argv[argc - 1], NULL, 10);
    char why[MOMENT_WHY_BYTES];

    if (argc != (probes || surveys ? PROBE_ARGUMENTS : ARGUMENTS) || archive_url_parse(argv[URL], &all.url) != NULL ||
        age_recipients_parse(argv[RECIPIENTS], &all.recipients) != NULL) {
        fputs("flotilla-archiver must be started by a flotillad of the same release; after an "
              "upgrade, restart the daemon\n",
              stderr);
        return 2;
    }
    child_leave_parent(argv[0], parent);
    closefrom(STDERR_FILENO + 1);
    setpriority(PRIO_PROCESS, 0, getpriority(PRIO_PROCESS, 0) + NICE);
    all.dir = argv[DIRECTORY];
    all.writer.cluster = strtoull(argv[CLUSTER_ID], NULL, 10);
    all.started_at = uptime_us();
    snprintf(all.temporary, sizeof all.temporary, "%s/" HISTORY_DIRECTORY, all.dir);
    all.wake_fd = eventfd(0, EFD_NONBLOCK);
    json_object_seed(0);
    if (all.wake_fd < 0 || sodium_init() < 0 || curl_global_init(CURL_GLOBAL_DEFAULT) != CURLE_OK) {
        die("flotilla-archiver cannot initialise its libraries");
    }
    all.has_choice = argv[RECIPIENTS][0] != '\0';
    snprintf(all.keys.command, sizeof all.keys.command, "%s", argv[KEYS_COMMAND]);
    if (all.url.is_s3 && all.keys.command[0] == '\0' && archive_keys_read(&all.keys, argv[KEYS_FILE], why) != FLO_OK) {
        die(why);
    }
    act_as_owner(parent);
    if (probes) {
        probe(argv[PROBE_NODE], is_trial);
    }
    if (surveys) {
        tasks_survey();
    }
    all.keep_us = strtoll(argv[KEEP_S], NULL, 10) * SECOND_US;
    all.interval_us = strtoll(argv[INTERVAL_MS], NULL, 10) * 1000;
    all.min_free_bytes = strtoull(argv[MIN_FREE_BYTES], NULL, 10);
    all.writer.generation = strtoull(argv[GENERATION], NULL, 10);
    take_terms(argv[TERMS]);
    tasks_open_archive(argv[CLUSTER_NAME], argv[WAS_REACHED][0] == '0');
    tasks_start();
    listen_to_daemon();
}
