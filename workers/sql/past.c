/* See past.h. */
#include "workers/sql/past.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "workers/sql/limits.h"
#include "workers/sql/worker.h"
#include "lib/history/versions.h"

struct sql_past
{
    char dir[DIRFILE_PATH_BYTES];
    wire_str db;
    struct versions *versions;
    struct page_source source;
    int rc; /* the first failure */
    char why[MOMENT_WHY_BYTES];
};

bool sql_past_is_wanted(const struct sql_request *r)
{
    return r->has_key && r->key.len > 0 && r->key.data[0] == SQL_PAST_MARK[0];
}

static int read_page(void *past, uint32_t pgno, uint8_t *page)
{
    struct sql_past *p = past;

    if (p->rc == FLO_OK) {
        p->rc = p->source.read(p->source.data, pgno, page);
    }
    return p->rc;
}

static int open_versions(struct sql_past *p, struct wire_blob key)
{
    char text[KV_KEY_MAX], *next = text;
    uint64_t numbers[3] = {0};
    struct position wanted;
    int rc;

    snprintf(text, sizeof text, "%.*s", (int)key.len, (const char *)key.data);
    for (unsigned i = 0; i < 3 && *next != '\0'; i++) {
        numbers[i] = strtoull(next + 1, &next, 10);
    }
    wanted = (struct position){numbers[1], numbers[2]};
    rc = versions_open_in(&p->versions, p->dir, p->db, (uint32_t)numbers[0], wanted.txid, p->why);
    if (rc == FLO_OK && !position_equal(versions_moment(p->versions).position, wanted)) {
        return fail_with(p->why, FLO_NOTFOUND, "this node's history no longer has that moment");
    }
    return rc;
}

int sql_past_open(struct sql_slot *k, sqlite3 **db)
{
    struct sql_past *p = calloc(1, sizeof *p);

    if (p == NULL) {
        return SQLITE_NOMEM;
    }
    k->connection.past = p;
    snprintf(p->dir, sizeof p->dir, "%.*s", (int)(strlen(k->path) - strlen("/" SQL_ANY_DATABASE)), k->path);
    memcpy(p->db, k->run.r->id, sizeof p->db);
    p->rc = open_versions(p, k->run.r->key);
    if (p->rc != FLO_OK) {
        return SQLITE_IOERR_READ;
    }
    p->source = versions_source(p->versions);
    return sql_limits_connect(&(struct page_source){read_page, p, p->source.page_size, p->source.n_pages},
                              db);
}

void sql_past_close(struct sql_past *p)
{
    if (p != NULL) {
        versions_close(p->versions);
        free(p);
    }
}

void sql_past_check(struct sql_slot *k, struct sql_answer *a)
{
    const struct sql_past *p = k->connection.past;

    if (p == NULL || p->rc == FLO_OK) {
        return;
    }
    *a = (struct sql_answer){.slot = k->slot};
    k->body.len = 0;
    if (p->rc == FLO_CORRUPT || p->rc == FLO_IO) {
        sql_answer_error(a, 500, SQL_PAST_DAMAGED, "", p->why);
    } else {
        sql_answer_error(a, 404, SQL_PAST_LOST, "", p->why);
    }
}
