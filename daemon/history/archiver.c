/* See archiver.h. The lines that the two say to each other are listed in workers/archiver/main.c. */
#include "daemon/history/archiver.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <xxhash.h>

#include "lib/base/clock.h"
#include "lib/format/entry.h"
#include "lib/base/error.h"
#include "lib/base/plain_text.h"
#include "lib/base/sibling.h"
#include "lib/worker/log.h"
#include "daemon/base/node.h"
#include "daemon/base/shortage.h"
#include "daemon/history/history.h"
#include "daemon/members/members.h"
#include "daemon/members/peers.h"
#include "daemon/members/read_index.h"
#include "daemon/members/standing.h"
#include "daemon/members/voters.h"
#include "daemon/raft/raft_guard.h"
#include "daemon/status/notices.h"

#define NAME "flotilla-archiver"
#define RESTART_MS 2000
#define RESTART_MORE_MS 60000
#define LAST_WORDS_MS 2000
#define KILLED_MS 1000
#define LINE_BYTES 2048
#define UNREAD_MAX (256u << 20) /* then it hangs; a line for each of CATALOG_MAX databases fits */
#define GREETING_US (2 * SECOND_US) /* for the leader to send it */
#define LOSS_SHOWN_US (86400 * SECOND_US)
#define GENERATION_BITS 16 /* below the term, for the archivers of one leader */
#define TERMS_BYTES (LINEAGE_MAX * 42 + 1)

static struct node *node_of(const struct archiver *a)
{
    return a->history->node;
}

static void set_error(struct archiver *a, const char *text)
{
    if (text[0] != '\0' && a->error[0] == '\0') {
        log_error("archive_failing", "reason=%s hint=%s", log_quote(text),
                  log_quote("writes continue; the backlog is sent when the archive works again"));
    } else if (text[0] == '\0' && a->error[0] != '\0') {
        log_info("archive_ok", "archive=%s", log_quote(node_of(a)->settings.archive));
    }
    a->failing_us = a->error[0] == '\0' ? uptime_us() : a->failing_us;
    snprintf(a->error, sizeof a->error, "%.*s", (int)sizeof a->error - 1, text);
    plain_text(a->error, '?');
}

static void end(struct archiver *a)
{
    if (a->child != NULL) {
        subprocess_kill(a->child);
    }
}

/* ---- What the nodes tell each other -------------------------------------------------------- */

static uint64_t url_hash(const struct archiver *a)
{
    const char *url = node_of(a)->settings.archive;

    return XXH3_64bits(url, strlen(url));
}

static void tell_member(const struct archiver *a, const struct peer *p)
{
    struct wire_msg m = {.type = MSG_ARCHIVE};

    m.archive.cluster = a->history->memo.cluster;
    m.archive.used_url = a->history->memo.used_url;
    m.archive.has_setting = node_of(a)->settings.archive[0] != '\0';
    (void)peers_send(node_of(a)->peers, p->id, &m); /* else on its next link */
}

static void tell_all(const struct archiver *a)
{
    const struct peers *peers = node_of(a)->peers;

    for (unsigned i = 0; i < peers->n; i++) {
        tell_member(a, &peers->list[i]);
    }
}

static void remember(struct archiver *a, uint64_t *field, uint64_t value)
{
    if (*field != value) {
        *field = value;
        history_save_memo(a->history);
        tell_all(a);
    }
}

bool archiver_was_used(const struct archiver *a)
{
    return a->history->memo.cluster != 0;
}

void archiver_greet(struct archiver *a, uint32_t id)
{
    struct peer *p = a->history != NULL ? peers_find(node_of(a)->peers, id) : NULL;

    if (p != NULL) {
        p->has_archive = false;
        tell_member(a, p);
    }
}

static void learn_use(struct archiver *a, const struct peer *p)
{
    if (p->used_url == url_hash(a)) {
        remember(a, &a->history->memo.used_url, url_hash(a));
    }
}

void archiver_hear(struct archiver *a, uint32_t from, const struct wire_msg *m)
{
    struct peer *p = a->history != NULL ? peers_find(node_of(a)->peers, from) : NULL;

    if (p == NULL) {
        return;
    }
    p->has_archive = m->archive.has_setting != 0;
    if (m->archive.cluster != 0 && (a->history->memo.cluster == 0 || from == node_of(a)->view.id)) {
        remember(a, &a->history->memo.cluster, m->archive.cluster);
    }
    p->used_url = m->archive.used_url;
    learn_use(a, p);
}

/* From the log's random identity of the first member, so that any leader would choose the same. The
 * memos keep it when that member is replaced. */
static uint64_t new_cluster_id(const struct node *n)
{
    struct member_record first = {.id = n->settings.id, .identity = n->identity};
    uint8_t bytes[8];

    for (unsigned i = 0; i < n->members->n; i++) {
        const struct member_record *m = &n->members->list[i].rec;

        if (m->identity != 0 && m->id < first.id) {
            first = *m;
        }
    }
    store_u64(bytes, first.identity);
    return XXH3_64bits(bytes, sizeof bytes);
}

static void watch_leader(struct archiver *a)
{
    struct node *n = node_of(a);
    const struct peer *p = peers_find(n->peers, n->view.id);

    if (p == NULL || p->version == 0 || p->has_archive) {
        a->unserved_us = 0;
    } else if (a->unserved_us == 0) {
        a->unserved_us = uptime_us();
    }
}

/* ---- What it says -------------------------------------------------------------------------- */

/* An emptied archive has lost thousands at once, so only the first of a series is logged. */
static void note_loss(struct archiver *a, const char *db)
{
    if (a->n_losses++ == 0 || uptime_us() - a->lost_us > 60 * SECOND_US) {
        log_warn("archive_lost_files", "db=%s hint=%s", log_quote(db),
                 log_quote("resending what this node still has; check whether a lifecycle rule "
                           "deletes the archive's files"));
    }
    snprintf(a->lost, sizeof a->lost, "%s", db);
    a->lost_us = a->changed_us = uptime_us();
    a->behind_us = a->behind_us != 0 ? a->behind_us : a->lost_us;
}

static void take_line(struct archiver *a, char *line)
{
    char *rest = line + strcspn(line, " ");

    if (*rest != '\0') {
        *rest++ = '\0';
    }
    if (strcmp(line, "sent") == 0) {
        int64_t time_us = strtoll(rest, NULL, 10);

        a->sent_us = time_us;
        a->behind_us = time_us >= a->changed_us ? 0
                       : time_us > a->behind_us ? time_us
                                                : a->behind_us;
    } else if (strcmp(line, "error") == 0) {
        set_error(a, rest);
    } else if (strcmp(line, "damaged") == 0 && db_name_valid(rest)) {
        history_distrust(a->history, rest, 0);
    } else if (strcmp(line, "reached") == 0) {
        remember(a, &a->history->memo.used_url, url_hash(a));
    } else if (strcmp(line, "generation") == 0) {
        a->generation = strtoull(rest, NULL, 10);
        a->generation_at = uv_now(node_of(a)->loop);
    } else if (strcmp(line, "ahead") == 0) {
        snprintf(a->ahead, sizeof a->ahead, "%s", rest);
    } else if (strcmp(line, "others") == 0) {
        snprintf(a->others, sizeof a->others, "%s", rest);
    } else if (strcmp(line, "gap") == 0) {
        snprintf(a->gap, sizeof a->gap, "%s", rest);
    } else if (strcmp(line, "lost") == 0) {
        note_loss(a, rest);
    } else if (strcmp(line, "purged") == 0) {
        char *remains = strsep(&rest, "|");

        purges_hear(&a->history->purges, rest != NULL ? rest : "", remains);
    } else if (strcmp(line, "note") == 0) {
        log_warn("archive_begins_anew", "reason=%s", log_quote(rest));
    }
}

static void on_input(void *data)
{
    struct archiver *a = data;
    struct buf *in = &a->child->in;
    uint8_t *newline;

    while (!a->is_killed && (newline = memchr(in->data, '\n', in->len)) != NULL) {
        *newline = '\0';
        take_line(a, (char *)in->data);
        buf_consume(in, (size_t)(newline + 1 - in->data));
    }
}

/* Lines that were not delivered do no harm: the next archiver looks at all tracks. */
static void on_broken(void *data, int status)
{
    (void)status;
    end(data);
}

/* ---- What it is told ----------------------------------------------------------------------- */

static bool listens(const struct archiver *a)
{
    return a->child != NULL && !a->is_killed;
}

/* Takes the lines. */
static void send_lines(struct archiver *a, struct buf *lines, const char *last)
{
    if (buf_append(lines, last, strlen(last)) != FLO_OK ||
        uv_stream_get_write_queue_size((uv_stream_t *)&a->child->pipe) > UNREAD_MAX) {
        buf_close(lines);
        end(a);
        return;
    }
    subprocess_send(a->child, lines);
}

/* A round that began before the archiver may know less than the last leader has sent. */
void archiver_tell(struct archiver *a, struct round *round)
{
    const struct history *h = a->history;
    char mark[64];

    if (!listens(a) || h->n_done <= a->first_round) {
        return;
    }
    if (round->changed.len > 0) {
        a->changed_us = round->began_us;
    }
    if (round->changed.len > 0 && a->behind_us == 0) {
        a->behind_us = round->queued_us != 0 ? round->queued_us : round->began_us;
    }
    snprintf(mark, sizeof mark, "/%" PRId64 " %" PRId64 " %d %d\n", round->began_us,
             round->memo.archive.now_us, !h->needs_roll_call && !h->is_calling, !voters_read_joint(node_of(a)));
    send_lines(a, &round->changed, mark);
}

bool archiver_is_behind(const struct archiver *a)
{
    return listens(a) && a->behind_us != 0;
}

/* ---- Its life ------------------------------------------------------------------------------ */

static void on_timer_closed(uv_handle_t *timer)
{
    node_of(timer->data)->n_workers--;
}

static void forget(struct archiver *a)
{
    subprocess_close(a->child);
    a->child = NULL;
    if (a->timer.loop != NULL) { /* the node is stopping, and waits for this timer to close */
        uv_close((uv_handle_t *)&a->timer, on_timer_closed);
    }
}

/* Each start lists the archive, so starts get rarer while a failure lasts. */
static uint64_t restart_pause_ms(const struct archiver *a)
{
    uint64_t more_ms = (uint64_t)(uptime_us() - a->failing_us) / 1000 / 8;

    return RESTART_MS + (more_ms < RESTART_MORE_MS ? more_ms : RESTART_MORE_MS);
}

static void on_end(void *data, int code, int sig)
{
    struct archiver *a = data;
    char text[80];

    if (!a->is_killed && !a->history->is_closing && (a->error[0] == '\0' || sig != 0)) {
        snprintf(text, sizeof text, NAME " has ended with %s %d", sig != 0 ? "signal" : "exit code",
                 sig != 0 ? sig : code);
        set_error(a, text);
    }
    a->start_at = a->is_killed ? 0 : uv_now(node_of(a)->loop) + restart_pause_ms(a);
    forget(a);
}

/* A roster's generation begins with its leader's term, so a deposed leader's archiver finds a higher one, and
 * ends. To go beyond one that it has heard of, a node must be confirmed as leader afterwards: the term of a
 * cluster that came back from older copies may be the lower one. 0: not confirmed yet. */
static uint64_t next_generation(const struct archiver *a)
{
    const struct node *n = node_of(a);
    uint64_t first = n->view.term << GENERATION_BITS, index;

    if (a->generation < first) {
        return first;
    }
    return read_index_after(n->read_index, a->generation_at, &index) && n->read_index->term == n->view.term
               ? a->generation + 1
               : 0;
}

static void print_terms(struct node *n, char out[TERMS_BYTES])
{
    struct lineage l = n->guard->lineage;

    lineage_follow(&l, &n->raft, raft_last_applied(&n->raft));
    (void)lineage_add(&l, UINT64_MAX, n->view.term); /* no index is higher */
    for (unsigned i = 0; i < l.n; i++) {
        out += sprintf(out, "%" PRIu64 " %" PRIu64 " ", l.of[i].last, l.of[i].term);
    }
}

static void start(struct archiver *a)
{
    static const struct subprocess_kind kind = {STDIN_FILENO, LINE_BYTES, on_input, on_broken, on_end};
    struct node *n = node_of(a);
    struct settings *s = &n->settings;
    const struct memo *memo = &a->history->memo;
    const uint64_t generation = next_generation(a);
    const uint64_t numbers[] = {memo->cluster,     memo->used_url == url_hash(a),
                                s->archive_keep_s, s->archive_interval_ms,
                                s->min_free_bytes, generation};
    char digits[6][24], terms[TERMS_BYTES], text[STATUS_ERROR_BYTES];
    const char *args[15] = {NAME, s->dir, s->archive, s->archive_keys, s->archive_keys_command, s->archive_recipients,
                            s->cluster, [13] = terms};
    int rv;

    if (generation == 0) {
        return;
    }
    print_terms(n, terms);
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) {
        snprintf(digits[i], sizeof *digits, "%" PRIu64, numbers[i]);
        args[7 + i] = digits[i];
    }
    rv = subprocess_start(&a->child, n->loop, &kind, a->program, args, a);
    a->term = n->view.term;
    a->is_killed = false;
    a->first_round = a->history->n_begun;
    a->changed_us = uptime_us();
    a->behind_us = a->behind_us != 0 ? a->behind_us : a->changed_us;
    if (rv != 0) {
        shortage_explain(text, sizeof text, a->program, rv, 0, 0);
        set_error(a, text);
        a->start_at = uv_now(n->loop) + RESTART_MS;
        return;
    }
    history_roll_call(a->history);
}

static bool is_in_charge(const struct archiver *a)
{
    const struct node *n = node_of(a);

    return n->settings.archive[0] != '\0' && n->view.id == n->settings.id;
}

static void dismiss(struct archiver *a)
{
    end(a);
    a->is_killed = true;
    a->behind_us = a->sent_us = 0;
    a->error[0] = '\0';
}

void archiver_tick(struct archiver *a)
{
    struct node *n = node_of(a);

    if (is_in_charge(a) && n->refusals.is_copy) { /* the archive is the original's */
        end(a);
        set_error(a, STANDING_OF_COPY);
    } else if (is_in_charge(a) && n->view.ready && !members_are_relocated(n->members) && a->child == NULL &&
               uv_now(n->loop) >= a->start_at &&
               a->history->n_done > 0) { /* the first round makes the folder for its temporary files */
        if (a->history->memo.cluster == 0) {
            remember(a, &a->history->memo.cluster, new_cluster_id(n));
        }
        start(a);
    }
    watch_leader(a);
    /* Without any leader it goes on: what it has is committed, and may be all that is left. In a
     * later term, another node may have sent something meanwhile. */
    if (n->view.id != 0 && !a->is_killed &&
        (!is_in_charge(a) || (a->child != NULL && a->term != n->raft.current_term))) {
        dismiss(a);
    }
    if (n->settings.archive[0] != '\0' && !is_in_charge(a) && n->view.ready && a->history->n_done > 0 &&
        !n->refusals.is_copy && !members_are_relocated(n->members) && voters_role(n, n->settings.id) == RAFT_VOTER) {
        const struct memo *memo = &a->history->memo;

        archive_probe_tick(&a->probe, n, a->program, memo->used_url == url_hash(a) ? memo->cluster : 0);
    } else if (n->view.ready) {
        archive_probe_reset(&a->probe);
    }
}

/* Covers the settings that the archiver gets only when it starts. */
static uint64_t settings_hash(const struct archiver *a)
{
    const struct settings *s = &node_of(a)->settings;
    const uint64_t parts[] = {url_hash(a), XXH3_64bits(s->archive_keys, strlen(s->archive_keys)), s->archive_keep_s,
                              XXH3_64bits(s->archive_keys_command, strlen(s->archive_keys_command)),
                              XXH3_64bits(s->archive_recipients, strlen(s->archive_recipients)),
                              s->archive_interval_ms, s->min_free_bytes};

    return XXH3_64bits(parts, sizeof parts);
}

void archiver_follow_settings(struct archiver *a)
{
    const struct peers *peers = node_of(a)->peers;

    archive_probe_reset(&a->probe); /* the keys file may have changed even if no setting has */
    if (a->settings_hash == settings_hash(a)) {
        return;
    }
    a->settings_hash = settings_hash(a);
    dismiss(a);
    a->start_at = 0;
    a->unserved_us = 0;
    a->others[0] = a->gap[0] = a->ahead[0] = '\0';
    for (unsigned i = 0; i < peers->n; i++) {
        learn_use(a, &peers->list[i]);
    }
    tell_all(a);
}

/* Stop waiting for it, because even SIGKILL does not end a process that waits for a dead mount. */
static void abandon(uv_timer_t *timer)
{
    forget(timer->data);
}

static void on_time_up(uv_timer_t *timer)
{
    end(timer->data);
    uv_timer_start(timer, abandon, KILLED_MS, 0);
}

void archiver_close(struct archiver *a)
{
    struct buf lines;

    archive_probe_close(&a->probe);
    archive_probe_close(&a->trial);
    if (a->child == NULL) {
        return;
    }
    node_of(a)->n_workers++;
    uv_timer_init(node_of(a)->loop, &a->timer);
    a->timer.data = a;
    uv_timer_start(&a->timer, on_time_up, listens(a) && a->error[0] == '\0' ? LAST_WORDS_MS : 0, 0);
    if (listens(a)) {
        buf_init(&lines, 16);
        send_lines(a, &lines, "/end\n");
    }
}

void archiver_locate(char program[PATH_MAX])
{
    static const char *const folders[] = {"../workers/archiver", "../libexec/flotilla", NULL};

    snprintf(program, PATH_MAX, FLOTILLA_LIBEXECDIR "/" NAME);
    (void)sibling_find(NAME, folders, X_OK, program); /* if not found, the installed path stays */
}

void archiver_init(struct archiver *a, struct history *h)
{
    *a = (struct archiver){.history = h};
    a->settings_hash = settings_hash(a);
    archiver_locate(a->program);
}

/* ---- Its status ---------------------------------------------------------------------------- */

/* Never 0, which means that the archive lacks nothing. */
static void behind_since(struct archive_status *s, int64_t since_us)
{
    int64_t age_us = uptime_us() - since_us + 1;

    if (since_us != 0 && age_us > s->behind_us) {
        s->behind_us = age_us;
    }
}

static void add_notes(const struct archiver *a, struct archive_status *s)
{
    char span[MOMENT_TIME_BYTES];

    if (a->others[0] != '\0') {
        snprintf(s->notes[s->n_notes++], sizeof *s->notes,
                 "it also has the files of another cluster (%s), which this one (%016" PRIx64
                 ") leaves alone; unless that cluster is lost, give each an archive of its own",
                 a->others, s->cluster);
    }
    if (a->gap[0] != '\0') {
        snprintf(s->notes[s->n_notes++], sizeof *s->notes,
                 "it has a gap in %s, where a leader's history had one; 'flotilla history --from URL' "
                 "lists all gaps",
                 a->gap);
    }
    s->is_ahead = a->ahead[0] != '\0';
    if (s->is_ahead) {
        memcpy(s->notes[s->n_notes++], a->ahead, sizeof a->ahead);
    }
    if (a->n_losses > 0 && uptime_us() - a->lost_us < LOSS_SHOWN_US) {
        snprintf(s->notes[s->n_notes++], sizeof *s->notes,
                 "files of %s were found missing %s ago; the last state is sent again, but earlier "
                 "moments may be lost: does a lifecycle rule remove them?",
                 a->lost, moment_span(uptime_us() - a->lost_us, span));
    }
}

static void sender_status(const struct archiver *a, struct archive_status *s)
{
    const struct history *h = a->history;

    s->cluster = h->memo.cluster;
    s->sent_us = a->sent_us != 0 ? a->sent_us + h->boot_us : 0;
    behind_since(s, a->behind_us);
    behind_since(s, h->queued_us);
    behind_since(s, h->round.queued_us);
    if (a->error[0] != '\0') {
        behind_since(s, a->failing_us);
    }
    /* Only what is in the history gets to the archive. */
    if (h->status.n_too_large > 0) {
        snprintf(s->error, sizeof s->error, "it lacks %s, for which this node's history has no room",
                 h->status.too_large);
    } else {
        memcpy(s->error, h->status.error[0] != '\0' ? h->status.error : a->error, sizeof s->error);
    }
    add_notes(a, s);
}

static void report_absence(const struct archiver *a, struct node_status *s)
{
    const struct node *n = node_of(a);

    if (n->settings.archive[0] != '\0' || !n->replayed || voters_role(n, n->settings.id) != RAFT_VOTER) {
        return;
    }
    if (archiver_was_used(a) && !n->settings.archive_is_off) {
        notice_set(s, NOTICE_ARCHIVE_ABSENT, "the cluster had one, and nobody has turned it off");
    }
    for (const struct peer *p = n->peers->list; p < n->peers->list + n->peers->n; p++) {
        if (p->link != NULL && p->has_archive) {
            notice_set(s, NOTICE_ARCHIVE_ABSENT, "other nodes have the setting");
        }
    }
}

/* The cluster's setting is refused beside such a member, but a node's own cannot be. */
static void report_old_members(const struct node *n, struct node_status *s)
{
    for (const struct peer *p = n->peers->list; p < n->peers->list + n->peers->n; p++) {
        if (n->settings.archive[0] != '\0' && settings_encrypt(&n->settings) && !p->gone && p->format != 0 &&
            p->format < ENTRY_FORMAT_JOINT) {
            notice_set(s, NOTICE_ARCHIVE_CLEAR, "a member runs 0.5.0, which sends it in clear while it leads");
        }
    }
}

void archiver_status(const struct archiver *a, struct node_status *all)
{
    struct archive_status *s = &all->archive;
    const struct settings *settings = &node_of(a)->settings;

    *s = (struct archive_status){.url = settings->archive[0] != '\0' ? settings->archive : NULL,
                                 .keep_us = settings->archive_keep_s * SECOND_US,
                                 .interval_us = (int64_t)settings->archive_interval_ms * 1000,
                                 .is_sender = is_in_charge(a) || listens(a),
                                 .n_losses = a->n_losses};
    s->is_checked = s->is_sender ? a->sent_us != 0 || a->error[0] != '\0'
                                 : a->probe.has_result || voters_role(node_of(a), settings->id) != RAFT_VOTER;
    notice_set(all, NOTICE_ARCHIVE_UNWRITABLE, a->probe.error);
    report_absence(a, all);
    report_old_members(node_of(a), all);
    if (s->is_sender) {
        sender_status(a, s);
    } else if (s->url != NULL && a->unserved_us != 0 && uptime_us() - a->unserved_us > GREETING_US) {
        behind_since(s, a->unserved_us);
        snprintf(s->error, sizeof s->error,
                 "the leader, node %u, lacks the 'archive' setting: run 'flotilla config set archive URL'",
                 node_of(a)->view.id);
    }
}
