/* See archive_probe.h. */
#include "daemon/history/archive_probe.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/base/plain_text.h"
#include "daemon/base/shortage.h"

#define ANSWER_MS 30000
#define INTERVALS 30 /* archive intervals between two probes, because each request costs money */
#define PAUSE_MIN_MS 10000
#define PAUSE_MAX_MS 3600000
#define RETRY_MS 5000

static void stop(struct archive_probe *p)
{
    if (p->is_running) {
        p->is_running = false;
        subprocess_hang_up(p->child);
        subprocess_kill(p->child);
    }
}

static void conclude(struct archive_probe *p, const char *error)
{
    uint64_t pause_ms = (uint64_t)p->node->settings.archive_interval_ms * INTERVALS;

    if (error[0] != '\0' && p->error[0] == '\0' && p->url[0] == '\0') {
        log_warn("archive_unwritable", "reason=%s hint=%s", log_quote(error),
                 log_quote("backups would stop if this node were elected"));
    }
    snprintf(p->error, sizeof p->error, "%s", error);
    plain_text(p->error, '?');
    pause_ms = pause_ms < PAUSE_MIN_MS ? PAUSE_MIN_MS : pause_ms;
    pause_ms = pause_ms > PAUSE_MAX_MS ? PAUSE_MAX_MS : pause_ms;
    p->due_at = uv_now(p->node->loop) + (error[0] != '\0' ? RETRY_MS : pause_ms);
    p->has_result = true;
    stop(p);
}

static void on_answered(void *data, int status)
{
    static const char word[] = "error ";
    struct archive_probe *p = data;
    char answer[STATUS_ERROR_BYTES] = "";

    (void)status;
    if (p->child->in.len > 0) {
        memcpy(answer, p->child->in.data, p->child->in.len);
    }
    answer[strcspn(answer, "\n")] = '\0';
    conclude(p, p->url[0] != '\0'                          ? answer
                : strncmp(answer, word, strlen(word)) == 0 ? answer + strlen(word)
                                                           : "flotilla-archiver has ended without an answer");
}

static void start(struct archive_probe *p, char *program)
{
    static const struct subprocess_kind kind = {.input_max = STATUS_ERROR_BYTES - 1, .on_broken = on_answered};
    const struct settings *s = &p->node->settings;
    char cluster[24], node[24], why[STATUS_ERROR_BYTES];
    bool is_trial = p->url[0] != '\0';
    const char *args[] = {is_trial ? "flotilla-trial" : "flotilla-probe", s->dir, is_trial ? p->url : s->archive,
                          s->archive_keys, s->archive_keys_command, s->archive_recipients, node, cluster, NULL};
    int rv;

    snprintf(node, sizeof node, "%" PRIu32, s->id);
    snprintf(cluster, sizeof cluster, "%" PRIu64, p->cluster);
    rv = subprocess_start(&p->child, p->node->loop, &kind, program, args, p);
    p->is_running = rv == 0;
    p->due_at = uv_now(p->node->loop) + ANSWER_MS;
    if (rv != 0) {
        shortage_explain(why, sizeof why, program, rv, 0, 0);
        conclude(p, why);
    }
}

void archive_probe_tick(struct archive_probe *p, struct node *n, char *program, uint64_t cluster)
{
    /* Let a running probe finish: its file is named after the cluster, so no later probe would remove it. */
    if (p->cluster != cluster && !p->is_running) {
        archive_probe_reset(p);
        p->cluster = cluster;
    }
    p->node = n;
    if (uv_now(n->loop) < p->due_at) {
        return;
    }
    if (p->is_running) {
        conclude(p, "it does not answer");
    } else if (p->child == NULL || p->child->has_ended) { /* one at a time, or probes would pile up on a dead mount */
        archive_probe_close(p);
        start(p, program);
    }
}

int archive_probe_try(struct archive_probe *p, struct node *n, char *program, const char *url, bool *has_versions,
                      char why[SETTINGS_WHY_BYTES])
{
    static const char word[] = "refused ";
    bool is_refused;

    if (!p->is_running && (strcmp(p->url, url) != 0 || uv_now(n->loop) >= p->due_at)) {
        archive_probe_reset(p);
        snprintf(p->url, sizeof p->url, "%s", url);
    }
    archive_probe_tick(p, n, program, 0);
    if (!p->has_result || strcmp(p->url, url) != 0) {
        return FLO_BUSY;
    }
    *has_versions = strcmp(p->error, "versioned ") == 0;
    is_refused = strncmp(p->error, word, strlen(word)) == 0;
    if (is_refused) {
        snprintf(why, SETTINGS_WHY_BYTES,
                 "the bucket refuses to replace a file, which an archive needs: lift its lock or retention policy, or "
                 "use a bucket with versioning and S3's Object Lock (%.300s)", p->error + strlen(word));
    }
    archive_probe_reset(p);
    return is_refused ? FLO_INVALID : FLO_OK;
}

void archive_probe_reset(struct archive_probe *p)
{
    stop(p);
    p->has_result = false;
    p->error[0] = '\0';
    p->due_at = 0;
}

void archive_probe_close(struct archive_probe *p)
{
    stop(p);
    if (p->child != NULL) {
        subprocess_close(p->child);
        p->child = NULL;
    }
}
