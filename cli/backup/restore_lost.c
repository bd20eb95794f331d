/* A database whose files were deleted on all nodes (daemon/db/repair/db_missing.c), or are corrupt on all
 * (daemon/db/repair/db_damage.h).
 *
 * A transaction replaces pages that no node has any more, so it cannot bring the database back.
 * Its name is dropped instead, and the restore makes it anew. Its history stays. */
#include <stdio.h>
#include <sys/stat.h>

#include "cli/base/cli.h"
#include "cli/backup/import.h"
#include "lib/wire/client.h"
#include "lib/base/error.h"
#include "lib/format/posfile.h"

#define SLACK_MS 2000
#define AGAIN_MS 20

static int call(struct client *c, struct wire_msg *m, struct wire_msg *answer, unsigned timeout_s)
{
    int rc = client_call(c, m, answer, uptime_ms() + (int64_t)timeout_s * 1000 + SLACK_MS);

    if (rc != FLO_OK) {
        return rc;
    }
    if (answer->type != MSG_RESULT) {
        return FLO_PROTOCOL;
    }
    snprintf(c->error, sizeof c->error, "%s", answer->result.text);
    return (int)answer->result.code;
}

static int drop(struct client *c, const struct import_order *o)
{
    struct wire_msg m = {.type = MSG_ADMIN, .admin.verb = "drop"}, answer;

    (void)db_exact(o->name, m.admin.arg);
    return call(c, &m, &answer, o->timeout_s);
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
    struct wire_msg ask = {.type = MSG_OPEN}, answer;
    struct client c;
    bool is_clear;

    if (!may_be_lost(path)) {
        return true;
    }
    snprintf(ask.open.db, sizeof ask.open.db, "%s", o->name);
    ask.open.timeout_ms = o->timeout_s * 1000;
    client_init(&c, o->dir);
    c.once = true;
    is_clear = call(&c, &ask, &answer, o->timeout_s) != FLO_DESYNCED;
    if (!is_clear && answer.result.txid == WIRE_ALL_LOST && o->ask != NULL && o->args->as == NULL) {
        is_clear = drop(&c, o) == FLO_OK;
    }
    if (!is_clear) {
        complain("%s: %s", db_label(o->name), c.error);
    }
    client_close(&c);
    return is_clear;
}

/* Returns as WIRE_VERB_CHECK does; FLO_BUSY only after timeout_s without progress. */
static int check(struct client *c, const char *name, unsigned timeout_s)
{
    struct wire_msg m = {.type = MSG_ADMIN, .admin.verb = WIRE_VERB_CHECK}, answer;
    int64_t progress_at = uptime_ms();

    snprintf(m.admin.arg, sizeof m.admin.arg, "%s", name);
    for (;;) {
        int rc = call(c, &m, &answer, timeout_s);

        if (rc == FLO_STALE) {
            progress_at = uptime_ms();
        } else if (rc == FLO_BUSY && uptime_ms() - progress_at < (int64_t)timeout_s * 1000) {
            sleep_ms(AGAIN_MS);
        } else {
            return rc;
        }
    }
}

bool import_needs_repair(const char *dir, const char *name, unsigned timeout_s)
{
    struct client c;
    int rc;

    client_init(&c, dir);
    c.once = true;
    rc = check(&c, name, timeout_s);
    client_close(&c);
    return rc == FLO_CORRUPT || rc == FLO_BUSY;
}

/* False with c->error. */
static bool drop_damaged(struct client *c, const struct import_order *o, struct import_into *into)
{
    int rc = check(c, o->name, o->timeout_s); /* the user may have taken long to answer */

    if (rc != FLO_CORRUPT) {
        return rc != FLO_BUSY;
    }
    if (drop(c, o) != FLO_OK) {
        return false;
    }
    into->had_content = false; /* no transaction of the new database undoes this */
    complain("note: %s was damaged on all nodes, so it is dropped and recreated. Each node keeps "
             "its file as %s%s.kept-TIME. Applications must reconnect",
             into->name, db_label(o->name), db_ending(o->name));
    return check(c, o->name, o->timeout_s) != FLO_BUSY; /* until the old files are gone */
}

bool import_clear_damaged(const struct import_order *o, struct import_into *into)
{
    struct client c;
    bool is_clear;
    int rc;

    client_init(&c, o->dir);
    c.once = true;
    rc = check(&c, o->name, o->timeout_s);
    into->is_damaged = rc == FLO_CORRUPT;
    is_clear = rc != FLO_CORRUPT && rc != FLO_BUSY;
    if (into->is_damaged && o->ask != NULL) {
        if (o->ask(into, o->args, o->what) != CLI_OK) {
            client_close(&c);
            return false;
        }
        is_clear = drop_damaged(&c, o, into);
    }
    if (!is_clear) {
        complain("%s: %s", into->name, c.error);
    }
    client_close(&c);
    return is_clear;
}
