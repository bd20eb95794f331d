/* The statements that an ORM sends, as text and one at a time; see -w in client.c. */
#include <inttypes.h>
#include <string.h>

#include "tests/bench/peers/client.h"

#define ACCOUNTS 100000

static struct text sql;

static enum outcome insert(const struct dialect *d, void *connection, const char *body,
                           const char *end)
{
    text_clear(&sql);
    text_print(&sql, "INSERT INTO load(body) VALUES ('");
    text_add(&sql, body, strlen(body));
    text_print(&sql, "')%s", end);
    return d->execute(connection, sql.base);
}

static enum outcome on_account(const struct dialect *d, void *connection, const char *begin,
                               uint64_t id, const char *end)
{
    text_clear(&sql);
    text_print(&sql, "%s WHERE id = %" PRIu64 "%s", begin, id, end);
    return d->execute(connection, sql.base);
}

enum outcome orm_write(const struct dialect *d, void *connection, const char *work,
                       const char *body, uint64_t random)
{
    uint64_t id = 1 + random % ACCOUNTS;
    enum outcome outcome;

    if (strcmp(work, "insert") == 0) {
        return insert(d, connection, body, "");
    }
    if (strcmp(work, "returning") == 0) {
        return insert(d, connection, body, " RETURNING id");
    }
    if (strcmp(work, "transfer") != 0) {
        return client_failure(FAILED, "-w is insert, returning or transfer");
    }
    outcome = d->execute(connection, d->begin);
    if (outcome == DONE) {
        outcome = on_account(d, connection, "SELECT balance FROM account", id, d->for_update);
    }
    if (outcome == DONE) {
        outcome = on_account(d, connection, "UPDATE account SET balance = balance + 1", id, "");
    }
    if (outcome == DONE) {
        outcome = insert(d, connection, body, "");
    }
    return outcome == DONE ? d->execute(connection, "COMMIT") : outcome;
}
