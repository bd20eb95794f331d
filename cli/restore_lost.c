/* A database whose files were deleted on all nodes (daemon/db/db_missing.c).
 *
 * A transaction replaces pages that no node has any more, so it cannot bring the database back.
 * Its name is dropped instead, and the restore makes it anew. Its history stays. */
#include <stdio.h>
#include <sys/stat.h>

#include "cli/cli.h"
#include "cli/import.h"
#include "core/client.h"
#include "core/error.h"
#include "core/posfile.h"

#define SLACK_MS 2000

static int call(struct client *c, struct wire_msg *m, struct wire_msg *answer, unsigned timeout_s)
{
    int rc = client_call(c, m, answer, client_now() + (int64_t)timeout_s * 1000 + SLACK_MS);

    if (rc != FLO_OK) {
        return rc;
    }
    if (answer->type != MSG_RESULT) {
        return FLO_PROTOCOL;
    }
    snprintf(c->error, sizeof c->error, "%s", answer->result.text);
    return (int)answer->result.code;
}

/* Somebody may have copied a file to the place of a lost one. The drop keeps that. */
static bool may_be_lost(const char *path)
{
    char pos[DB_PATH_BYTES + 8];
    struct stat st;

    snprintf(pos, sizeof pos, "%s-pos", path);
    return stat(path, &st) != 0 || st.st_size == 0 || posfile_is_one(pos);
}

bool import_clear_lost(const struct import_order *o, const char *path)
{
    struct wire_msg ask = {.type = MSG_OPEN}, drop = {.type = MSG_ADMIN}, answer;
    struct client c;
    bool is_clear;

    if (!may_be_lost(path)) {
        return true;
    }
    snprintf(ask.open.db, sizeof ask.open.db, "%s", o->name);
    ask.open.timeout_ms = o->timeout_s * 1000;
    snprintf(drop.admin.verb, sizeof drop.admin.verb, "drop");
    (void)db_exact(o->name, drop.admin.arg);
    client_init(&c, o->dir);
    c.once = true;
    is_clear = call(&c, &ask, &answer, o->timeout_s) != FLO_DESYNCED;
    if (!is_clear && answer.result.txid == WIRE_ALL_LOST && o->ask != NULL && o->args->as == NULL) {
        is_clear = call(&c, &drop, &answer, o->timeout_s) == FLO_OK;
    }
    if (!is_clear) {
        complain("%s: %s", db_label(o->name), c.error);
    }
    client_close(&c);
    return is_clear;
}
