/* See config.h. */
#include "daemon/config/config.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "daemon/base/descriptors.h"
#include "daemon/base/module.h"
#include "daemon/db/db.h"
#include "daemon/db/repair/scrub.h"
#include "daemon/db/upkeep.h"
#include "daemon/history/history.h"
#include "daemon/members/voters.h"
#include "daemon/status/notices.h"

#define SAVE_AGAIN_MS 1000

/* ---- Orders -------------------------------------------------------------------------------- */

static void proposed(struct raft_guard_apply *apply, int rc)
{
    struct node *n = apply->data;

    n->config->is_applying = false;
    if (rc == FLO_OK) {
        raft_guard_announce(n->guard);
    }
}

/* One change at a time, so that each is checked against all earlier ones. After a failure the caller asks again. */
static void propose(struct node *n, const char *change)
{
    struct config *c = n->config;
    struct buf record;
    void *entry;
    size_t entry_n;

    if (c->is_applying) {
        return;
    }
    buf_init(&record, WIRE_BODY_MAX);
    c->apply.data = n;
    c->is_applying = record_encode_setting(&record, change) == FLO_OK &&
                     entry_wrap(record.data, record.len, 1, voters_format(n), &entry, &entry_n) == FLO_OK &&
                     raft_guard_apply(n->guard, &c->apply, entry, entry_n, proposed) == FLO_OK;
    buf_close(&record);
}

static bool leads(const struct node *n)
{
    return !n->closing && n->view.ready && n->view.id == n->settings.id;
}

static bool has_own_archive(const struct config *c)
{
    struct settings own = c->wanted;
    char why[SETTINGS_WHY_BYTES];

    return settings_merge(&own, "", why) && own.archive[0] != '\0';
}

/* Removing the archive is stored as "off", so that it differs from a setting that got lost. */
static const char *value_to_store(const struct node *n, const char *key, const char *value)
{
    if (strcmp(key, "archive") != 0 || (value != NULL && value[0] != '\0' && strcmp(value, ARCHIVE_OFF) != 0)) {
        return value;
    }
    return archiver_was_used(&n->history->archiver) && !has_own_archive(n->config) ? ARCHIVE_OFF : NULL;
}

struct draft_change
{
    char change[SETTING_CHANGE_BYTES + 1]; /* one more byte, so that a truncated change is invalid */
    char lines[SETTING_LINES_BYTES];       /* with the change applied */
};

/* Nodes below min_free would even refuse the correction of a typo. */
static bool is_plausible(const struct node *n, const struct settings *after, char *why)
{
    if (after->min_free_bytes > n->config->wanted.min_free_bytes && after->min_free_bytes > n->upkeep->free_bytes / 4) {
        snprintf(why, SETTINGS_WHY_BYTES, "min_free may rise to at most %lluM, a quarter of this node's free space",
                 (unsigned long long)(n->upkeep->free_bytes / 4 >> 20));
        return false;
    }
    return true;
}

/* Without history_bytes, the history's share of this node's disk. */
static uint64_t history_limit(const struct node *n, const struct settings *s)
{
    return s->history_bytes != 0 ? s->history_bytes : (n->upkeep->free_bytes + n->history->status.bytes) / 2;
}

/* For a node without settings of its own, which may be one that is down. */
static void describe_loss(const struct node *n, const struct settings *after, char out[SETTINGS_WHY_BYTES])
{
    char from[UNITS_TEXT_BYTES], to[UNITS_TEXT_BYTES];
    struct settings before = {0};

    (void)settings_merge(&before, n->config->lines, out);
    out[0] = '\0';
    if (after->history_s < before.history_s || after->archive_keep_s < before.archive_keep_s) {
        bool is_history = after->history_s < before.history_s;
        uint32_t span_s = is_history ? after->history_s : after->archive_keep_s;

        snprintf(out, SETTINGS_WHY_BYTES, "This shortens the %s from %s to %s. It deletes all moments%s%s, and the "
                 "databases that were dropped %s.", is_history ? "history" : "archive",
                 units_print(UNITS_SECONDS, is_history ? before.history_s : before.archive_keep_s, from),
                 units_print(UNITS_SECONDS, span_s, to), span_s > 0 ? " older than " : "", span_s > 0 ? to : "",
                 span_s > 0 ? "before that" : "until now");
    } else if (history_limit(n, after) < history_limit(n, &before)) {
        snprintf(out, SETTINGS_WHY_BYTES, "This lowers the history's space to %s. Each node deletes its oldest moments "
                 "until the rest fits; node %u has %s now.", units_print(UNITS_BYTES, history_limit(n, after) >> 20 << 20, to),
                 n->settings.id, units_print(UNITS_BYTES, (n->history->status.bytes + 1023) >> 10 << 10, from));
    }
}

/* 0.5.0 ignores the setting. As leader it would take encrypted files for lost, and send them again in clear. */
static bool all_can_encrypt(const struct node *n, const char *key, const struct settings *after, char *why)
{
    if (strcmp(key, "archive_recipients") == 0 && settings_encrypt(after) && leads(n) && !voters_read_joint(n)) {
        snprintf(why, SETTINGS_WHY_BYTES, "a member may still run 0.5.0, which cannot encrypt: upgrade or remove it first");
        return false;
    }
    return true;
}

static bool prepare(struct draft_change *d, const struct node *n, const char *key, const char *value, char *why)
{
    struct settings own = n->config->wanted, bare = {0};
    char spelled[VALUE_BYTES];

    if (!settings_is_shared(key, why) || (value != NULL && !settings_spell_value(key, value, spelled, why))) {
        return false;
    }
    value = value_to_store(n, key, value != NULL ? spelled : NULL);
    memcpy(d->lines, n->config->lines, sizeof d->lines);
    if (snprintf(d->change, sizeof d->change, "%s%s%s", key, value != NULL ? "=" : "", value != NULL ? value : "") < 0 ||
        !setting_change_valid(d->change) || !setting_lines_change(d->lines, d->change)) {
        snprintf(why, SETTINGS_WHY_BYTES, "the value is too long, has control characters, or is not UTF-8");
        return false;
    }
    /* A conflict that this node has already must not block other changes. */
    if (!settings_merge(&bare, d->lines, why) ||
        (!settings_merge(&own, d->lines, why) && n->config->merge_error[0] == '\0') || !is_plausible(n, &own, why) ||
        !settings_may_archive(&n->config->wanted, &own, why) || !all_can_encrypt(n, key, &bare, why)) {
        return false;
    }
    describe_loss(n, &bare, why);
    return true;
}

int config_check(const struct node *n, const char *key, const char *value, char why[SETTINGS_WHY_BYTES])
{
    struct draft_change d;

    return prepare(&d, n, key, value, why) ? FLO_OK : FLO_INVALID;
}

int config_order(struct node *n, const char *key, const char *value, char why[SETTINGS_WHY_BYTES])
{
    struct draft_change d;

    if (!leads(n)) {
        return FLO_NOTLEADER;
    }
    if (!prepare(&d, n, key, value, why)) {
        return FLO_INVALID;
    }
    if (strcmp(d.lines, n->config->lines) == 0) {
        return n->config->is_applying ? FLO_BUSY : FLO_OK;
    }
    propose(n, d.change);
    return FLO_BUSY;
}

/* ---- The file ------------------------------------------------------------------------------ */

struct saving
{
    struct job job;
    struct node *node;
    int error;
    char lines[SETTING_LINES_BYTES];
};

static void save_run(struct job *job)
{
    struct saving *s = (struct saving *)job;

    errno = ENOSPC; /* a short write sets none */
    s->error = dirfile_write(s->node->settings.dir, SETTING_LINES_FILE, s->lines) == FLO_OK ? 0 : errno;
}

static void save_done(struct job *job)
{
    struct saving *s = (struct saving *)job;
    struct config *c = s->node->config;

    c->is_saving = false;
    c->save_error = s->error;
    if (s->error == 0) {
        memcpy(c->saved, s->lines, sizeof c->saved);
    } else {
        c->save_at = uv_now(s->node->loop) + SAVE_AGAIN_MS;
    }
    free(s);
}

static void save(struct node *n)
{
    struct saving *s = malloc(sizeof *s);

    if (s != NULL) {
        *s = (struct saving){.job = {.run = save_run, .done = save_done}, .node = n};
        memcpy(s->lines, n->config->lines, sizeof s->lines);
        n->config->is_saving = true;
        worker_post(&n->background, &s->job);
    }
}

/* ---- Taking effect ------------------------------------------------------------------------- */

static void merge(struct config *c, const char *lines)
{
    (void)settings_merge(&c->wanted, lines, c->merge_error);
    if (settings_unclear(&c->wanted, c->unclear)) {
        log_warn("settings_unclear", "reason=%s hint=%s", log_quote(c->unclear),
                 log_quote("everything is kept until the setting has a clear unit"));
    }
}

static void put_into_effect(struct node *n, const char *lines)
{
    uint32_t max_clients = n->settings.max_clients, scrub_interval_ms = n->settings.scrub_interval_ms;

    merge(n->config, lines);
    settings_adopt(&n->settings, &n->config->wanted);
    if (n->settings.max_clients != max_clients) {
        descriptors_raise(&n->settings);
    }
    if (n->settings.scrub_interval_ms != scrub_interval_ms) {
        for (size_t i = 0; i < n->catalog->rows.n; i++) { /* the next check may have been far away */
            struct db_row *row = catalog_at(n->catalog, i);

            scrub_db_init(row->db != NULL ? &row->db->scrub : &row->scrub, n, row->name);
        }
    }
    archiver_follow_settings(&n->history->archiver);
}

static int config_start(struct node *n)
{
    struct config *c = n->config;

    c->wanted = n->settings;
    memcpy(c->saved, n->settings.shared, sizeof c->saved);
    merge(c, c->saved);
    return FLO_OK;
}

void config_reload(struct node *n)
{
    struct config *c = n->config;
    char lines[SETTING_LINES_BYTES];

    memcpy(lines, c->wanted.shared, sizeof lines);
    if (settings_reload(&c->wanted, c->reload_error)) {
        put_into_effect(n, lines);
    } else {
        log_error("settings_refused", "reason=%s hint=%s", log_quote(c->reload_error),
                  log_quote("nothing was changed: correct the settings, and send SIGHUP again"));
    }
}

static void config_tick(struct node *n)
{
    struct config *c = n->config;
    char archive[SETTING_CHANGE_BYTES];

    if (!n->replayed) {
        return;
    }
    if (strcmp(c->lines, c->wanted.shared) != 0) {
        put_into_effect(n, c->lines);
    }
    if ((strcmp(c->lines, c->saved) != 0 || c->save_error != 0) && !c->is_saving && uv_now(n->loop) >= c->save_at) {
        save(n);
    }
    /* The leader's own settings have turned an archive on again, so its absence is to be reported again. */
    if (leads(n) && n->settings.archive[0] != '\0' && setting_lines_find(c->lines, "archive", archive) != NULL &&
        strcmp(archive, ARCHIVE_OFF) == 0) {
        propose(n, "archive");
    }
}

void config_status(const struct node *n, struct node_status *s)
{
    const struct config *c = n->config;

    notice_set(s, NOTICE_RELOAD, c->reload_error);
    notice_set(s, NOTICE_SETTINGS_IGNORED, c->merge_error);
    notice_set(s, NOTICE_SETTINGS_UNCLEAR, c->unclear);
    notice_set(s, NOTICE_SETTINGS_UNSAVED, c->save_error != 0 ? strerror(c->save_error) : "");
}

const struct module config_module = {MODULE_STATE(config), .start[START_STATE] = config_start, .tick = config_tick};
