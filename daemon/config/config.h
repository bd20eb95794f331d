/* The settings of a running node: its own, which SIGHUP reloads, and the cluster's, which are in Raft's log.
 *
 *   the log --> lines --once it is replayed--> wanted --what needs no restart--> node.settings
 *                                                '----> SETTING_LINES_FILE, for the next start
 *
 * A replay passes through outdated values, which must not take effect: a short history would delete data.
 * Loop thread only. */
#ifndef FLOTILLA_CONFIG_H
#define FLOTILLA_CONFIG_H

#include "daemon/base/node.h"
#include "daemon/raft/raft_guard.h"

struct config
{
    char lines[SETTING_LINES_BYTES];
    struct settings wanted;
    char reload_error[SETTINGS_WHY_BYTES], merge_error[SETTINGS_WHY_BYTES], unclear[SETTINGS_WHY_BYTES]; /* "": none */

    struct raft_guard_apply apply;
    bool is_applying;

    char saved[SETTING_LINES_BYTES]; /* in the file */
    bool is_saving;
    int save_error;   /* errno */
    uint64_t save_at; /* uv_now(): not before */
};

void config_reload(struct node *n);
void config_status(const struct node *n, struct node_status *s);

/* For Raft's state machine. False: the record's body, or the end of the manifest, is damaged. */
bool config_apply(struct node *n, struct cursor body);
bool config_decode(struct node *n, struct cursor *c);
int config_encode(const struct node *n, struct buf *out);

/* Could this node, and one without settings of its own, run with the change? value NULL: unset it.
 * FLO_INVALID, or FLO_OK: then why says what the change would delete, or is "". */
int config_check(const struct node *n, const char *key, const char *value, char why[SETTINGS_WHY_BYTES]);

/* FLO_OK: the log has it. FLO_BUSY: it is on its way, so ask again. FLO_NOTLEADER, FLO_INVALID. */
int config_order(struct node *n, const char *key, const char *value, char why[SETTINGS_WHY_BYTES]);

#endif
