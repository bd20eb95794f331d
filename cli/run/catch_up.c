/* See catch_up.h. Once the node has applied Raft's log, a healthy replica is up to date. So only the
 * others cost a round trip each. */
#include "cli/run/catch_up.h"

#include <stdlib.h>
#include <string.h>

#include "cli/base/cli.h"
#include "lib/base/error.h"

#define BARRIER_MS 500
#define STEP_MS 100
#define ONLY_THE_LOG "flotilla-start" /* no such database is expected */

enum { LABEL_COLUMN = 0, STATE_COLUMN = 6, HEALTH_COLUMN = 7, N_COLUMNS }; /* of TABLE_DATABASES */

/* One attempt for one database, which need not exist. A majority confirms the leader. */
static bool catch_up_barrier(struct client *c, const char *db)
{
    struct wire_msg m = {.type = MSG_READ, .read.timeout_ms = BARRIER_MS - 20}, answer;

    snprintf(m.read.db, sizeof m.read.db, "%s", db);
    return client_call(c, &m, &answer, uptime_ms() + BARRIER_MS) == FLO_OK && answer.type == MSG_RESULT &&
           (answer.result.code == FLO_OK || answer.result.code == FLO_NOTFOUND);
}

static bool is_broken(const char *state)
{
    return strcmp(state, "lost") == 0 || strcmp(state, "damaged") == 0 || strcmp(state, "undecided") == 0;
}

static void note_rows(struct catch_up *u, const struct wire_msg *m)
{
    struct cursor cells = cursor_of(m->rows.cells.data, m->rows.cells.len);
    wire_str row[N_COLUMNS + 1] = {""};

    u->behind = must(reallocarray(u->behind, u->n_behind + m->rows.n_rows + 1, sizeof *u->behind));
    for (uint32_t i = 0; i < m->rows.n_rows; i++) {
        for (uint32_t column = 0; column < m->rows.n_columns; column++) {
            wire_get_str(&cells, row[column < N_COLUMNS ? column : N_COLUMNS]);
        }
        if (strcmp(row[HEALTH_COLUMN], "healthy") != 0 && !(u->skips_broken && is_broken(row[STATE_COLUMN]))) {
            u->behind[u->n_behind++] = format("%s", row[LABEL_COLUMN]);
        }
    }
}

static bool list_behind(struct catch_up *u, struct client *c)
{
    struct wire_msg m = {.type = MSG_TABLE, .table.table = TABLE_DATABASES}, answer;

    if (!catch_up_barrier(c, ONLY_THE_LOG)) {
        return false;
    }
    catch_up_close(u);
    do {
        if (client_call(c, &m, &answer, uptime_ms() + BARRIER_MS) != FLO_OK || answer.type != MSG_ROWS) {
            return false;
        }
        note_rows(u, &answer);
        m.table.table = TABLE_MORE_DATABASES;
    } while (answer.rows.cells.len >= WIRE_ROWS_FULL);
    return true;
}

/* A label such as db.sqlite3 can mean several databases. */
static bool has_caught_up(struct client *c, const char *label)
{
    char names[DB_MEANINGS][DB_NAME_MAX + 1];
    unsigned n = db_name_meanings(label, names);

    while (n > 0 && catch_up_barrier(c, names[n - 1])) {
        n--;
    }
    return n == 0;
}

bool catch_up_step(struct catch_up *u, struct client *c)
{
    int64_t until = uptime_ms() + STEP_MS;

    u->is_listed = u->is_listed || list_behind(u, c);
    while (u->is_listed && u->n_behind > 0 && uptime_ms() < until) {
        if (has_caught_up(c, catch_up_awaited(u))) {
            free(u->behind[--u->n_behind]);
        } else {
            u->is_listed = false; /* it may turn out to be broken */
        }
    }
    return u->is_listed && u->n_behind == 0;
}

const char *catch_up_awaited(const struct catch_up *u)
{
    return u->n_behind > 0 ? u->behind[u->n_behind - 1] : NULL;
}

void catch_up_close(struct catch_up *u)
{
    while (u->n_behind > 0) {
        free(u->behind[--u->n_behind]);
    }
    free(u->behind);
    u->behind = NULL;
}
