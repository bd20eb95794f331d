/* The node's status as Prometheus text (version 0.0.4 of the format).
 *
 * Names follow etcd's with our prefix; base units only (seconds, bytes); what
 * a node does not know is left out rather than given as 0. */
#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "daemon/http/status_json.h"
#include "daemon/status/notices.h"
#include "daemon/status/writes.h"

static void head(FILE *f, const char *name, const char *type, const char *help)
{
    fprintf(f, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, type);
}

static void gauge(FILE *f, const char *name, uint64_t v, const char *help)
{
    head(f, name, "gauge", help);
    fprintf(f, "%s %" PRIu64 "\n", name, v);
}

static void counter(FILE *f, const char *name, uint64_t v, const char *help)
{
    head(f, name, "counter", help);
    fprintf(f, "%s %" PRIu64 "\n", name, v);
}

/* One sample with one label; the value of the label is escaped. */
static void labelled(FILE *f, const char *name, const char *label,
                     const char *value, uint64_t v)
{
    fprintf(f, "%s{%s=\"", name, label);
    for (const char *p = value; *p != '\0'; p++) {
        if (*p == '\n') {
            fputs("\\n", f);
            continue;
        }
        if (*p == '\\' || *p == '"') {
            fputc('\\', f);
        }
        fputc(*p, f);
    }
    fprintf(f, "\"} %" PRIu64 "\n", v);
}

static void raft_metrics(FILE *f, const struct node_status *s)
{
    const struct node_counters *c = &s->counters;

    gauge(f, "flotilla_has_leader", s->leader_id != 0,
          "Whether this node knows a leader.");
    gauge(f, "flotilla_is_leader", s->is_leader, "Whether this node leads.");
    gauge(f, "flotilla_raft_term", s->term, "The current raft term.");
    gauge(f, "flotilla_raft_commit_index", s->commit_index,
          "The highest raft index known to be committed.");
    gauge(f, "flotilla_raft_applied_index", s->last_applied,
          "The highest raft index applied here.");
    counter(f, "flotilla_elections_seen_total", c->elections,
            "Elections seen by this node, also those that nobody won.");
    counter(f, "flotilla_leader_changes_seen_total", c->leader_changes,
            "Leader changes seen by this node.");
    counter(f, "flotilla_early_commits_total", c->early_commits,
            "Times that this follower saw a commit without waiting for the leader's verdict.");
    counter(f, "flotilla_early_grants_total", c->early_grants,
            "Write locks that this leader passed on while the previous commit was under way.");
    counter(f, "flotilla_lease_renewals_total", c->lease_renewals,
            "Commits after which this follower kept the write lock for its next transaction.");
    counter(f, "flotilla_overlapping_commits_total", c->overlapping_commits,
            "Groups of transactions that this leader sent before the previous one was committed.");
    counter(f, "flotilla_forwarded_writes_total", c->forwarded_writes,
            "Writes over HTTP that this follower passed to the leader.");
    counter(f, "flotilla_proposals_committed_total", c->proposals_committed,
            "Entries proposed by this node that were committed.");
    counter(f, "flotilla_proposals_failed_total", c->proposals_failed,
            "Entries proposed by this node that were not committed.");
    counter(f, "flotilla_snapshots_total", c->snapshots,
            "Raft snapshots taken.");
    counter(f, "flotilla_checkpoints_total", c->checkpoints,
            "Checkpoints of replicas.");
    counter(f, "flotilla_record_bytes_total", c->record_bytes,
            "Bytes of transactions that were committed, as seen by this node.");
}

static void txn_metrics(FILE *f, const struct node_counters *c)
{
    static const char name[] = "flotilla_commit_seconds";

    head(f, "flotilla_txn_total", "counter",
         "Write transactions of this node's clients, by outcome.");
    labelled(f, "flotilla_txn_total", "result", "committed",
             c->txn_committed);
    labelled(f, "flotilla_txn_total", "result", "rejected", c->txn_rejected);
    labelled(f, "flotilla_txn_total", "result", "unknown", c->txn_unknown);
    head(f, name, "histogram", "Time from COMMIT to its answer.");
    for (unsigned i = 0; i < COMMIT_BUCKETS; i++) {
        char le[32] = "+Inf";

        if (isfinite(commit_bounds_ms[i])) {
            snprintf(le, sizeof le, "%g", commit_bounds_ms[i] / 1000);
        }
        fprintf(f, "%s_bucket{le=\"%s\"} %" PRIu64 "\n", name, le,
                c->commit_ms_bucket[i]);
    }
    fprintf(f, "%s_sum %.9g\n", name, c->commit_seconds_sum);
    fprintf(f, "%s_count %" PRIu64 "\n", name,
            c->commit_ms_bucket[COMMIT_BUCKETS - 1]);
}

static void summary_metrics(FILE *f, const struct db_summary *d)
{
    gauge(f, "flotilla_databases", d->total, "Databases of the cluster.");
    gauge(f, "flotilla_databases_open", d->open, "Databases that this node has open.");
    gauge(f, "flotilla_databases_unchecked", d->unchecked,
          "Databases whose files this node has not looked at yet.");
    gauge(f, "flotilla_databases_sick", d->sick + d->behind,
          "Databases that are being repaired here, or are held up.");
    gauge(f, "flotilla_databases_unguarded", d->unguarded,
          "Closed databases that programs without the extension could write to.");
    gauge(f, "flotilla_databases_size_bytes", d->bytes, "Size of all databases.");
}

/* One gauge per database that status lists; Prometheus wants the samples of a name together. */
static void database_metrics(FILE *f, const struct node_status *s)
{
    head(f, "flotilla_db_txid", "gauge", "Last transaction in the replica.");
    for (unsigned i = 0; i < s->n_databases; i++) {
        labelled(f, "flotilla_db_txid", "db", s->databases[i].name,
                 s->databases[i].position.txid);
    }
    head(f, "flotilla_db_pages", "gauge", "Size of the database in pages.");
    for (unsigned i = 0; i < s->n_databases; i++) {
        labelled(f, "flotilla_db_pages", "db", s->databases[i].name,
                 s->databases[i].n_pages);
    }
    head(f, "flotilla_db_size_bytes", "gauge", "Size of the database.");
    for (unsigned i = 0; i < s->n_databases; i++) {
        labelled(f, "flotilla_db_size_bytes", "db", s->databases[i].name,
                 (uint64_t)s->databases[i].n_pages *
                     s->databases[i].page_size);
    }
    head(f, "flotilla_db_wal_frames", "gauge", "Committed frames in the WAL.");
    for (unsigned i = 0; i < s->n_databases; i++) {
        labelled(f, "flotilla_db_wal_frames", "db", s->databases[i].name,
                 s->databases[i].wal_frames);
    }
    head(f, "flotilla_db_desynced", "gauge",
         "Whether the replica is being repaired.");
    for (unsigned i = 0; i < s->n_databases; i++) {
        labelled(f, "flotilla_db_desynced", "db", s->databases[i].name,
                 s->databases[i].verdict.health == DB_DESYNCED);
    }
    head(f, "flotilla_replica_queue_bytes", "gauge",
         "Committed bytes that wait to be applied.");
    for (unsigned i = 0; i < s->n_databases; i++) {
        labelled(f, "flotilla_replica_queue_bytes", "db",
                 s->databases[i].name, s->databases[i].queued_bytes);
    }
}

/* Without a whole check yet, its time is left out. */
static void scrub_metrics(FILE *f, const struct node_status *s)
{
    counter(f, "flotilla_corrupt_pages_total", s->counters.corrupt_pages,
            "Corrupt pages found in all replicas, also those that are closed or not listed.");
    head(f, "flotilla_scrub_pages_total", "counter",
         "Pages compared with their hashes in the background.");
    for (unsigned i = 0; i < s->n_databases; i++) {
        labelled(f, "flotilla_scrub_pages_total", "db", s->databases[i].name,
                 s->databases[i].scrub_pages);
    }
    head(f, "flotilla_scrub_corrupt_total", "counter",
         "Corrupt pages found in the replica.");
    for (unsigned i = 0; i < s->n_databases; i++) {
        labelled(f, "flotilla_scrub_corrupt_total", "db",
                 s->databases[i].name, s->databases[i].corrupt_pages);
    }
    head(f, "flotilla_scrub_last_seconds", "gauge",
         "When all pages had been compared, since unix epoch in seconds.");
    for (unsigned i = 0; i < s->n_databases; i++) {
        if (s->databases[i].scrub_last_ms != 0) {
            labelled(f, "flotilla_scrub_last_seconds", "db",
                     s->databases[i].name,
                     (uint64_t)s->databases[i].scrub_last_ms / 1000);
        }
    }
}

/* Only the leader knows how far the others are. */
static void follower_metrics(FILE *f, const struct node_status *s)
{
    char id[16];

    if (!s->is_leader) {
        return;
    }
    head(f, "flotilla_follower_lag", "gauge",
         "Raft entries that a follower has not applied yet.");
    for (unsigned i = 0; i < s->n_members; i++) {
        if (!s->members[i].self) {
            snprintf(id, sizeof id, "%" PRIu32, s->members[i].id);
            labelled(f, "flotilla_follower_lag", "id", id, s->members[i].lag);
        }
    }
    head(f, "flotilla_follower_healthy", "gauge",
         "Whether a follower is connected and healthy.");
    for (unsigned i = 0; i < s->n_members; i++) {
        const struct member_status *m = &s->members[i];

        if (!m->self) {
            snprintf(id, sizeof id, "%" PRIu32, m->id);
            labelled(f, "flotilla_follower_healthy", "id", id,
                     m->connected && m->health == DB_HEALTHY);
        }
    }
}

static void sickness_metric(void *f, const struct problem *p)
{
    fprintf(f, "flotilla_sick{cause=\"%s\",id=\"%" PRIu32 "\"", p->cause, p->node);
    if (p->peer != 0) {
        fprintf(f, ",peer=\"%" PRIu32 "\"", p->peer);
    }
    fputs("} 1\n", f);
}

static void verdict_metrics(FILE *f, const struct node_status *s)
{
    struct writes_verdict v;

    judge_writes(s, &v);
    gauge(f, "flotilla_writes_work", v.state == WRITES_WORK,
          "Whether this node's clients can write to all databases.");
    gauge(f, "flotilla_voters_able", v.able, "Voters that have lately stored what they were sent.");
    if (v.may_fail >= 0) {
        gauge(f, "flotilla_nodes_may_fail", (uint64_t)v.may_fail, "How many more nodes may fail.");
    }
    head(f, "flotilla_sick", "gauge", "1 for each node or link that runs but is sick, by cause.");
    sickness_each(s, sickness_metric, f);
    notices_each(s, sickness_metric, f);
}

static void resync_metrics(FILE *f, const struct resync_stats *r)
{
    head(f, "flotilla_resyncs_total", "counter", "Resyncs, by outcome.");
    labelled(f, "flotilla_resyncs_total", "result", "finished", r->finished);
    labelled(f, "flotilla_resyncs_total", "result", "failed", r->failed);
    counter(f, "flotilla_resync_pages_sent_total", r->pages_sent,
            "Pages sent by resyncs.");
    counter(f, "flotilla_resync_bytes_sent_total", r->bytes_sent,
            "Bytes sent by resyncs.");
}

static void kv_metrics(FILE *f, const struct kv_status *k)
{
    static const char name[] = "flotilla_kv_requests_total";

    if (!k->enabled) {
        return;
    }
    gauge(f, "flotilla_kv_ready", k->ready,
          "Whether the key-value worker has its table open.");
    counter(f, "flotilla_kv_worker_restarts_total", k->restarts,
            "Key-value workers that ended and were replaced.");
    head(f, name, "counter", "Answers of the key-value API, by kind.");
    labelled(f, name, "result", "served", k->served);
    labelled(f, name, "result", "refused", k->refused);
    labelled(f, name, "result", "unknown", k->unknown);
    labelled(f, name, "result", "failed", k->failed);
    gauge(f, "flotilla_kv_queued", k->queued,
          "Key-value requests that wait for a connection.");
    gauge(f, "flotilla_kv_running", k->running,
          "Key-value requests that are running.");
}

static void history_metrics(FILE *f, const struct node_status *s)
{
    const struct history_status *h = &s->history;
    const struct archive_status *a = &s->archive;

    if (h->is_on) {
        gauge(f, "flotilla_history_bytes", h->bytes, "Size of the history on this node.");
        gauge(f, "flotilla_history_share_bytes", h->share_bytes,
              "Size above which the oldest history is deleted.");
        gauge(f, "flotilla_history_since_timestamp_seconds", (uint64_t)h->since_us / 1000000,
              "How far back databases can be restored; 0: there is no history yet.");
        gauge(f, "flotilla_history_databases_without", h->n_without,
              "Databases that have no history here.");
        gauge(f, "flotilla_history_databases_with_gaps", h->n_with_gap,
              "Databases whose history has a gap here.");
        gauge(f, "flotilla_history_databases_shortened", h->n_shortened,
              "Databases whose history is shorter than configured here.");
    }
    if (a->url != NULL) {
        gauge(f, "flotilla_archive_sender", a->is_sender, "1 if this node sends to the archive.");
        gauge(f, "flotilla_archive_failing", a->error[0] != '\0', "1 if something cannot be sent.");
        gauge(f, "flotilla_archive_behind_seconds", (uint64_t)a->behind_us / 1000000,
              "Age of the oldest transaction that the archive may lack.");
        counter(f, "flotilla_archive_losses_total", a->n_losses,
                "How often this node has found files of a database missing from the archive.");
    }
}

static void program_metrics(FILE *f, const struct node_status *s)
{
    static const struct
    {
        const char *name, *help;
    } gauges[] = {
        {"flotilla_program_running", "Whether the program runs on some node."},
        {"flotilla_program_node", "The node that has the program's lease; 0: none."},
        {"flotilla_program_standbys", "Nodes that stand by for the program."},
        {"flotilla_program_failed_standbys", "Nodes that stand by, and on which the program has failed."},
        {"flotilla_program_stopped", "Whether an administrator has stopped the program."},
    };

    counter(f, "flotilla_late_commits_total", s->counters.late_commits,
            "Commits that this leader refused because their program's lease had ended.");
    for (size_t k = 0; k < sizeof gauges / sizeof gauges[0]; k++) {
        head(f, gauges[k].name, "gauge", gauges[k].help);
        for (unsigned i = 0; i < s->n_programs; i++) {
            const struct program_status *p = &s->programs[i];
            const uint64_t values[] = {p->state == PROGRAM_RUNNING, p->node, p->standby.n, p->failed.n, p->stop_ordered};

            if (p->state != PROGRAM_UNKNOWN) {
                labelled(f, gauges[k].name, "program", p->name, values[k]);
            }
        }
    }
}

static void drain_metrics(FILE *f, const struct node_status *s)
{
    const struct buffer_status *b = &s->buffer;

    gauge(f, "flotilla_lame_duck", s->lame_duck.on,
          "Whether this node is a lame duck.");
    gauge(f, "flotilla_drain_phase", s->lame_duck.number,
          "0 off, 1 grace, 2 finishing, 3 letting go, 4 drained, 5 returning.");
    gauge(f, "flotilla_waiting", b->waiting,
          "Clients of this node that wait for a write lock.");
    head(f, "flotilla_waited_longest_seconds", "gauge",
         "The longest wait of a client for a write lock, current waits included.");
    fprintf(f, "flotilla_waited_longest_seconds %.3f\n",
            (double)b->longest_ms / 1000);
    counter(f, "flotilla_buffer_refused_total", b->refused,
            "Requests for a write lock refused because too many waited.");
}

static void encryption_metrics(FILE *f, const struct encryption_status *e)
{
    gauge(f, "flotilla_open_to_network", e->open,
          "Whether strangers can reach this node without encryption and a token.");
    gauge(f, "flotilla_encryption_required", e->required,
          "Whether this node refuses unencrypted connections.");
    if (e->certificate) {
        gauge(f, "flotilla_certificate_expires_seconds", (uint64_t)(e->expires_ms / 1000),
              "When this node's certificate or its authority expires: a Unix timestamp, not the time left.");
        gauge(f, "flotilla_authority_expires_seconds", (uint64_t)(e->authority_expires_ms / 1000),
              "When the cluster's authority expires: a Unix timestamp, not the time left.");
    }
}

static void process_metrics(FILE *f, const struct node_status *s,
                            const struct process_usage *u)
{
    gauge(f, "flotilla_free_bytes", s->free_bytes,
          "Free space where this node keeps its data.");
    gauge(f, "flotilla_disk_low", s->disk_low,
          "Whether writes are refused for lack of space.");
    gauge(f, "flotilla_ready", s->verdict.is_ready, "Whether /readyz answers 200.");
    gauge(f, "flotilla_well", s->verdict.is_well, "Whether this node is ready, and knows of no problem.");
    gauge(f, "flotilla_clients", s->n_clients,
          "Connected applications of this node.");
    counter(f, "flotilla_clients_accepted_total",
            s->counters.clients_accepted, "Connections from applications.");
    gauge(f, "flotilla_guest_links", s->n_guests,
          "Clients of other nodes that are connected directly to this node.");
    counter(f, "flotilla_guest_commits_total", s->counters.guest_commits,
            "Transactions committed for guest links.");
    counter(f, "flotilla_guest_refused_total", s->counters.guest_refused,
            "Guest links refused.");
    counter(f, "flotilla_protocol_errors_total", s->counters.protocol_errors,
            "Connections closed because of protocol errors.");
    gauge(f, "process_resident_memory_bytes", u->resident_bytes,
          "Resident memory size in bytes.");
    gauge(f, "process_open_fds", u->open_fds,
          "Number of open file descriptors.");
    head(f, "process_cpu_seconds_total", "counter",
         "Total user and system CPU time spent in seconds.");
    fprintf(f, "process_cpu_seconds_total %.6f\n", u->cpu_seconds);
    head(f, "process_start_time_seconds", "gauge",
         "Start time of the process since unix epoch in seconds.");
    fprintf(f, "process_start_time_seconds %.3f\n",
            (double)s->started_ms / 1000);
}

char *status_metrics_text(const struct node_status *s,
                          const struct process_usage *u)
{
    char *out = NULL;
    size_t n;
    FILE *f = open_memstream(&out, &n);

    if (f == NULL) {
        return NULL;
    }
    head(f, "flotilla_build_info", "gauge", "Which build this is.");
    labelled(f, "flotilla_build_info", "version",
             s->version != NULL ? s->version : "", 1);
    raft_metrics(f, s);
    txn_metrics(f, &s->counters);
    summary_metrics(f, &s->summary);
    database_metrics(f, s);
    scrub_metrics(f, s);
    follower_metrics(f, s);
    verdict_metrics(f, s);
    resync_metrics(f, &s->resync);
    kv_metrics(f, &s->kv);
    history_metrics(f, s);
    program_metrics(f, s);
    drain_metrics(f, s);
    encryption_metrics(f, &s->encryption);
    process_metrics(f, s, u);
    if (fclose(f) != 0) {
        free(out);
        return NULL;
    }
    return out;
}
