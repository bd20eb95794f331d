/* flotilla changes: print the rows that transactions have changed. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "cli/changes/consumer.h"
#include "cli/changes/show.h"
#include "cli/base/databases.h"

static const char usage[] =
    "usage: flotilla changes DB [--from TXID] [--to TXID] [--table NAME] [--follow]\n"
    "                        [--snapshot] [--dir D | --nodes HOST:PORT,…]\n"
    "                        [--timeout S] [-o table|json]\n"
    "\n"
    "Show the rows that transactions have changed. Without --from, --follow or\n"
    "--snapshot, that is one transaction: the last one, or that of --to. If a node\n"
    "fails, another one continues, without a gap or a repeat.\n"
    "\n"
    "  --from TXID      begin after this transaction, or after an event's cursor\n"
    "  --to TXID        end after this transaction (default: the last one)\n"
    "  --table NAME     only this table; up to 16 times\n"
    "  --follow         wait for new transactions; without --from, begin now\n"
    "  --snapshot       begin with the schema and all rows as of --from\n"
    "  --timeout S      give up if no node can continue for S seconds (default 30)\n"
    "  -o, --output F   table (default), which cuts long values short; or json: the\n"
    "                   stream's lines, as changes.md describes them\n"
    "\n"
    "Exit code 0; 1 if the history does not have these transactions; 3 if no node\n"
    "answers.\n";

struct printer
{
    bool as_json, has_changes;
    enum { AT_START, IN_TRANSACTION, AFTER_TRANSACTION } place;
};

static void print_rows(const struct printer *p, json_t *event)
{
    json_t *changes = json_at(event, "changes"), *change;
    size_t i;

    if (p->place != IN_TRANSACTION && json_array_size(changes) > 0) {
        char *txids = format_txids(event), *time = format_event_time(event), *author = format_author(event);

        say(stdout, "%s  %s UTC%s%s%s\n", txids, time, json_flag(event, "snapshot") ? "  snapshot" : "",
            author[0] != '\0' ? "  " : "", author);
        free(author);
        free(txids);
        free(time);
    }
    json_array_foreach(changes, i, change) {
        show_change(stdout, change);
    }
}

static int print_event(void *data, json_t *event, const char *line)
{
    json_t *unknown = json_at(event, "unknown_tables");
    struct printer *p = data;

    for (size_t i = 0; i < json_array_size(unknown); i++) {
        show_unknown_table(json_string_value(json_array_get(unknown, i)));
    }
    if (!p->as_json) {
        print_rows(p, event);
    } else if (json_ascii() != 0) {
        char *ascii = must(json_dumps(event, JSON_COMPACT | JSON_ENSURE_ASCII));

        say(stdout, "%s\n", ascii);
        free(ascii);
    } else {
        puts(line);
    }
    p->has_changes |= json_array_size(json_at(event, "changes")) > 0;
    p->place = json_flag(event, "more") ? IN_TRANSACTION : AFTER_TRANSACTION;
    return fflush(stdout) == 0 ? CONSUMER_GO_ON : CLI_REFUSED; /* main complains */
}

/* Without --follow, the end is fixed first, so that every node that continues has the same one. `to` is
 * UINT64_MAX for the last transaction. */
static int fix_range(struct consumer *c, const struct args *a, uint64_t to)
{
    uint64_t last = 0, from = a->after != NULL ? strtoull(a->after, NULL, 10) : 0;
    int rc = consumer_ask_newest(c, &last);

    if (rc != CLI_OK) {
        return rc;
    }
    if (to == UINT64_MAX) {
        to = last;
    }
    if (to > last || from > last) {
        complain("%s has no transaction %" PRIu64 ": its last one is %" PRIu64, c->db,
                 to > last ? to : from, last);
        return CLI_REFUSED;
    }
    consumer_set_range(c, a->snapshot || to == 0 ? to : to - 1, to);
    return CLI_OK;
}

static int print_changes(struct consumer *c, const struct args *a, uint64_t to)
{
    struct printer p = {.as_json = a->json};
    int rc = a->follow ? CLI_OK : fix_range(c, a, to);

    if (rc != CLI_OK) {
        return rc;
    }
    if (a->follow && a->to != NULL) {
        snprintf(c->to, sizeof c->to, "%s", a->to);
    }
    if (a->after != NULL) {
        snprintf(c->from, sizeof c->from, "%s", a->after);
    }
    c->tables = a->tables;
    c->n_tables = a->n_tables;
    c->mode = a->snapshot ? "snapshot" : NULL;
    c->on_event = print_event;
    c->data = &p;
    rc = consumer_read(c);
    if (rc == CLI_UNREACHABLE && p.place != AT_START) {
        complain("to continue, run this again with --from %s", c->from);
    } else if (rc == CLI_OK && !p.has_changes && !a->json) {
        complain("no changes in that range; --from names the transaction before the first one shown");
    }
    return rc;
}

/* NULL, or what is wrong. */
static const char *check_range(const struct args *a, uint64_t *to)
{
    char *rest;

    if (a->to != NULL && strcmp(a->to, "now") != 0 && !txid_parse(a->to, to)) {
        return "--to takes the number of a transaction";
    }
    if (a->after == NULL) {
        return a->follow && *to != UINT64_MAX ? "--follow with --to needs --from" : NULL;
    }
    if (strtoull(a->after, &rest, 10) > *to) {
        return "--from is after --to";
    }
    if (strspn(a->after, "0123456789") == 0 || (*rest != '\0' && *rest != '-') ||
        strpbrk(rest, " :") != NULL || strlen(a->after) >= CONSUMER_CURSOR_BYTES) {
        return "--from takes the number of a transaction, or a cursor";
    }
    return NULL;
}

int cmd_changes(int argc, char **argv)
{
    struct targets nodes;
    struct consumer c = {.nodes = &nodes, .timeout_s = CONSUMER_TIMEOUT_S};
    uint64_t to = UINT64_MAX;
    const char *wrong;
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        ARG_ONE_WORD | ARG_DATABASE | ARG_AFTER | ARG_TO | ARG_TABLE | ARG_FOLLOW |
                            ARG_SNAPSHOT | ARG_WHERE | ARG_TIMEOUT | ARG_OUTPUT,
                        "changes", usage);

    if (rc != -1) {
        return rc;
    }
    args_place_database(&a, 0);
    c.db = a.words[0];
    wrong = check_range(&a, &to);
    if (wrong != NULL) {
        complain("changes: %s; '%s history DB' lists transactions", wrong, cli_program);
        return CLI_USAGE;
    }
    if (!databases_check_text("changes", c.db) || args_timeout(&a, "changes", &c.timeout_s) != CLI_OK) {
        return CLI_USAGE;
    }
    rc = targets_find(&nodes, &a);
    if (rc == CLI_OK) {
        rc = print_changes(&c, &a, to);
    }
    targets_close(&nodes);
    return rc;
}
