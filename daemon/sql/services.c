/* The services (service.h) that a node has. */
#include <stdio.h>

#include "lib/base/error.h"
#include "lib/directory/db_place.h"
#include "lib/worker/start.h"
#include "daemon/base/module.h"
#include "daemon/base/worker_program.h"
#include "daemon/sql/service.h"

#define SQL_QUEUE_MAX 160 /* a large pool of connections may ask all at once */
#define SQL_BODY_MAX (4u << 20)

static int start_kv(struct node *n)
{
    const struct settings *s = &n->settings;
    char path[DB_PATH_BYTES];
    struct sql_options o = {.program = worker_program(),
                           .path = path,
                           .name = s->kv,
                           .node = s->id,
                           .log_level = s->log_level,
                           .timeout_ms = s->kv_timeout_ms,
                           .queue_max = s->kv_queue,
                           .body_max = s->kv_max_body_bytes};

    if (s->kv[0] == '\0') {
        return 0;
    }
    db_path(path, s->dir, s->kv, "");
    if (sql_start(&n->kv, n->loop, &o) != FLO_OK) {
        return node_fail(n, FLO_NOMEM, "key-value API", "out of memory");
    }
    return 0;
}

/* SQL over HTTP, for all databases. Workers are started when somebody asks. */
static int start_sql(struct node *n)
{
    const struct settings *s = &n->settings;
    char path[sizeof s->dir + 8];
    struct sql_options o = {.program = worker_program(),
                           .path = path,
                           .name = SQL_ANY_DATABASE,
                           .sql = true,
                           .node = s->id,
                           .log_level = s->log_level,
                           .queue_max = SQL_QUEUE_MAX,
                           .body_max = SQL_BODY_MAX,
                           .node_shortage = &n->shortage};

    snprintf(path, sizeof path, "%s/" SQL_ANY_DATABASE, s->dir);
    for (enum role r = ROLE_READ; r <= ROLE_ADMIN; r++) {
        if (sql_start(&n->sql[r], n->loop, &o) != FLO_OK) {
            return node_fail(n, FLO_NOMEM, "SQL over HTTP", "out of memory");
        }
    }
    return start_kv(n);
}

static void tick(struct node *n)
{
    n->start_shortage = sql_shortage(n->kv);
    for (enum role r = ROLE_READ; r <= ROLE_ADMIN && n->start_shortage == SHORTAGE_NONE; r++) {
        n->start_shortage = sql_shortage(n->sql[r]);
    }
}

static void stop(struct node *n)
{
    if (n->kv != NULL) {
        sql_close(n->kv, NULL, NULL);
        n->kv = NULL;
    }
    for (enum role r = ROLE_READ; r <= ROLE_ADMIN; r++) {
        if (n->sql[r] != NULL) {
            sql_close(n->sql[r], NULL, NULL);
            n->sql[r] = NULL;
        }
    }
}

const struct module sql_module = {.start[START_CLIENTS] = start_sql, .stop[STOP_SERVICES] = stop, .tick = tick};
