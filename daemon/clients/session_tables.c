/* Rows for the extension's virtual tables, and the admin verbs. The columns are
 * those of ext/vtab.c, in the same order. */
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/status/status.h"
#include "daemon/clients/db_status.h"
#include "daemon/clients/node_status.h"
#include "daemon/clients/session_impl.h"
#include "daemon/db/files/db_perms.h"
#include "daemon/db/files/folders.h"
#include "daemon/history/purge.h"
#include "daemon/members/proposal.h"

/* ---- Tables and admin verbs --------------------------------------------------------------------------- */

static int put_u64(struct buf *b, uint64_t v)
{
    char text[32];

    snprintf(text, sizeof text, "%" PRIu64, v);
    return wire_put_str(b, text);
}

static void table_status(const struct node_status *st, struct buf *b)
{
    put_u64(b, st->id);
    wire_put_str(b, st->cluster);
    wire_put_str(b, st->raft_state);
    put_u64(b, st->leader_id);
    wire_put_str(b, st->leader_address);
    put_u64(b, st->term);
    put_u64(b, st->commit_index);
    put_u64(b, st->last_applied);
    put_u64(b, st->verdict.is_ready);
    wire_put_str(b, st->verdict.reason);
    wire_put_str(b, st->version);
    wire_put_str(b, st->lame_duck.on ? st->lame_duck.phase : "");
}

static void table_node(const struct member_status *ms, struct buf *b)
{
    put_u64(b, ms->id);
    wire_put_str(b, ms->address);
    wire_put_str(b, ms->role);
    put_u64(b, ms->leader);
    put_u64(b, ms->self);
    put_u64(b, ms->connected);
    wire_put_str(b, db_health_name(ms->health));
    put_u64(b, ms->applied_index);
    put_u64(b, ms->lag);
    if (ms->last_contact_ms == UINT64_MAX) {
        wire_put_str(b, ""); /* never: NULL */
    } else {
        put_u64(b, ms->last_contact_ms);
    }
    put_u64(b, ms->lame_duck);
}

static void table_database(const struct db_status *ds, struct buf *b)
{
    char sum[20];

    snprintf(sum, sizeof sum, "%016" PRIx64, ds->position.checksum);
    wire_put_str(b, ds->name);
    put_u64(b, ds->position.txid);
    wire_put_str(b, sum);
    put_u64(b, ds->page_size);
    put_u64(b, ds->n_pages);
    put_u64(b, ds->wal_frames);
    wire_put_str(b, ds->verdict.state);
    wire_put_str(b, db_health_name(ds->verdict.health));
}

static void fill_table(struct wire_msg *m, uint8_t table,
                       const struct node_status *st, struct buf *b)
{
    switch (table) {
        case TABLE_STATUS:
            m->rows.n_rows = 1;
            m->rows.n_columns = 12;
            table_status(st, b);
            break;
        case TABLE_NODES:
            m->rows.n_rows = st->n_members;
            m->rows.n_columns = 11;
            for (unsigned i = 0; i < st->n_members; i++) {
                table_node(&st->members[i], b);
            }
            break;
        default:
            break;
    }
}

static void fill_databases(struct session *s, struct wire_msg *m, bool from_start, struct buf *b)
{
    struct node *n = s->owner->node;
    const struct db_row *row;
    struct db_status d;

    if (from_start) {
        s->listed = (struct catalog_walk){0};
    }
    s->listed.looks = UINT_MAX;
    m->rows.n_columns = 8;
    while (b->len < WIRE_ROWS_FULL && (row = catalog_next(n->catalog, &s->listed)) != NULL) {
        db_status_of(n, row, &d);
        table_database(&d, b);
        m->rows.n_rows++;
    }
}

void session_table(struct session *s, const struct wire_msg *q)
{
    struct wire_msg m = {.type = MSG_ROWS, .request = q->request};
    struct node_status st;
    struct buf b;

    if (node_status_get(s->owner->node, &st) != FLO_OK) {
        session_result(s, q->request, FLO_NOMEM, 0, "");
        return;
    }
    buf_init(&b, WIRE_BODY_MAX);
    if (q->table.table == TABLE_DATABASES || q->table.table == TABLE_MORE_DATABASES) {
        fill_databases(s, &m, q->table.table == TABLE_DATABASES, &b);
    } else {
        fill_table(&m, q->table.table, &st, &b);
    }
    m.rows.cells = (struct wire_blob){.data = b.data, .len = (uint32_t)b.len};
    link_send(&s->link, &m);
    buf_close(&b);
    node_status_close(&st);
}

void session_admin(struct session *s, const struct wire_msg *m)
{
    char text[WIRE_STR_MAX + 1] = "";
    int rc = FLO_INVALID;

    if (strcmp(m->admin.verb, "drop") == 0) {
        session_drop(s, m);
        return;
    }
    if (strcmp(m->admin.verb, WIRE_VERB_CHECK) == 0) {
        session_check(s, m);
        return;
    }
    if (strcmp(m->admin.verb, WIRE_VERB_PAGE) == 0) {
        session_check_page(s, m);
        return;
    }
    if (strcmp(m->admin.verb, WIRE_VERB_KEEP) == 0) {
        session_keep(s, m);
        return;
    }
    if (strcmp(m->admin.verb, WIRE_VERB_REMOVE) == 0) {
        session_remove(s, m);
        return;
    }
    if (strcmp(m->admin.verb, WIRE_VERB_LEASE) == 0) {
        session_check_lease(s, m);
        return;
    }
    if (strcmp(m->admin.verb, WIRE_VERB_RMDIR) == 0) {
        folders_announce(s->owner->node, m->admin.arg);
        rc = FLO_OK;
    } else if (strcmp(m->admin.verb, WIRE_VERB_FIRST) == 0) {
        const char *name = catalog_first_in(s->owner->node->catalog, m->admin.arg);

        snprintf(text, sizeof text, "%s", name != NULL ? name : "");
        rc = FLO_OK;
    } else if (strncmp(m->admin.verb, WIRE_VERB_LIKE, strlen(WIRE_VERB_LIKE)) == 0) {
        const char *kind = m->admin.verb + strlen(WIRE_VERB_LIKE);

        if (kind[0] != '\0' && db_name_valid(kind + 1) && db_name_valid(m->admin.arg)) {
            bool is_moved = kind[0] == WIRE_LIKE_MOVED;

            rc = is_moved ? purge_note_former(s->owner->node, m->admin.arg, kind + 1) : FLO_OK;
            rc = rc != FLO_OK ? rc : db_perms_inherit(s->owner->node, m->admin.arg, is_moved ? WIRE_LIKE_PRESENT : kind[0],
                                                      kind + 1, session_role(s, "") == ROLE_ADMIN);
        }
    } else if (strcmp(m->admin.verb, "resync") == 0) {
        rc = node_force_resync(s->owner->node, m->admin.arg, text, sizeof text);
    } else {
        snprintf(text, sizeof text, "unknown verb");
    }
    session_result(s, m->request, rc, 0, text);
}

