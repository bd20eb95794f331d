/* See older_leader.h. */
#include "runner/older_leader.h"

#include <stdlib.h>
#include <string.h>

#include "core/error.h"
#include "ext/run.h"
#include "runner/catch_up.h"

enum { STATE_COLUMN = 2, TERM_COLUMN = 5 }; /* of TABLE_STATUS */

static uint64_t term_as_leader(struct client *c)
{
    struct wire_msg m = {.type = MSG_TABLE, .table.table = TABLE_STATUS}, answer;
    wire_str row[TERM_COLUMN + 1];
    struct cursor cells;

    if (client_call(c, &m, &answer, uptime_ms()) != FLO_OK || answer.type != MSG_ROWS) {
        return 0;
    }
    cells = cursor_of(answer.rows.cells.data, answer.rows.cells.len);
    for (int i = 0; i <= TERM_COLUMN; i++) {
        wire_get_str(&cells, row[i]);
    }
    return strcmp(row[STATE_COLUMN], "leader") == 0 ? strtoull(row[TERM_COLUMN], NULL, 10) : 0;
}

/* The barrier counts if the node led in one term before it and after it. */
bool older_leader_has_led(struct older_leader *l, struct client *c, uint32_t ms)
{
    bool is_confirmed = l->term != 0 && catch_up_barrier(c, WIRE_READ_NOTHING);
    uint64_t term = term_as_leader(c);

    if (term != l->term) {
        *l = (struct older_leader){.term = term};
        return false;
    }
    if (is_confirmed && l->since == 0) {
        l->since = run_now();
    }
    return is_confirmed && run_now() - l->since >= ms;
}
