/* flotilla_committed() is right or NULL: on any node, on any database, and however late it is asked.
 *
 * An answer must agree with the write's fate. If that was unknown, the answer becomes the fate, and
 * the final checks compare it with what was committed. */
#include <stdio.h>
#include <string.h>

#include "tests/sim/app.h"

#define KEPT 32 /* for each fate, so that the many committed writes do not displace the others */

static struct kept
{
    struct commit_token token;
    struct intent *intent;
} kept[FATE_NOT + 1][KEPT];
static unsigned n_kept[FATE_NOT + 1];

struct commit_token tokens_last(sqlite3 *db)
{
    struct commit_token t = {""};
    sqlite3_stmt *s = NULL;

    if (sqlite3_prepare_v2(db, "SELECT flotilla_last_commit()", -1, &s, NULL) == SQLITE_OK &&
        sqlite3_step(s) == SQLITE_ROW && sqlite3_column_text(s, 0) != NULL) {
        snprintf(t.text, sizeof t.text, "%s", sqlite3_column_text(s, 0));
    }
    sqlite3_finalize(s);
    return t;
}

/* A write that was refused before its commit leaves the token of the write before it. */
void tokens_keep(sqlite3 *db, const struct commit_token *before, struct intent *it)
{
    struct commit_token t = tokens_last(db);

    if (it->fate != FATE_NOT || strcmp(t.text, before->text) != 0) {
        kept[it->fate][n_kept[it->fate]++ % KEPT] = (struct kept){t, it};
    }
}

void tokens_ask(sqlite3 *db, struct commit_token t, struct intent *it)
{
    char sql[sizeof t.text + 40];
    int64_t answer, none;
    enum fate fate;

    snprintf(sql, sizeof sql, "SELECT flotilla_committed('%s')", t.text);
    if (sql_ask(db, sql, &answer, &none) != SQLITE_OK || answer < 0) {
        return;
    }
    note("client %d.%d hears %d of token %s", sim.cur->node + 1, sim.cur->slot, (int)answer, t.text);
    fate = answer == 1 ? FATE_OK : FATE_NOT;
    sim.counters[fate == FATE_OK ? COUNT_token_committed : COUNT_token_lost]++;
    if (it->fate == FATE_UNKNOWN) {
        count(outcome_asked);
        it->fate = fate;
    } else if (it->fate != fate) {
        broken("node %d: flotilla_committed('%s') is %d for a write that was %s", sim.cur->node + 1, t.text,
               (int)answer, it->fate == FATE_OK ? "acknowledged" : "refused");
    }
    if (fate == FATE_OK) {
        write_acknowledge(it);
    }
}

void tokens_ask_any(sqlite3 *db)
{
    enum fate fate = (enum fate)rnd_between(FATE_UNKNOWN, FATE_NOT);
    const struct kept *k = &kept[fate][rnd_below(n_kept[fate] < KEPT ? n_kept[fate] : KEPT)];

    if (k->intent != NULL) {
        tokens_ask(db, k->token, k->intent);
    }
}
