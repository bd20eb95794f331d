/* flotilla verify --integrity; see verify_integrity.h.
 *
 * Each replica in turn is fetched as a backup into a temporary file, and checked here. So the check
 * has no time limit, and holds no node's WAL while it runs. The file is deleted before it is
 * filled: an interrupted run leaves no data behind. */
#include "cli/verify/verify_integrity.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/backup/backup_copy.h"
#include "cli/base/databases.h"
#include "cli/base/files.h"
#include "cli/backup/integrity.h"
#include "cli/base/roster.h"
#include "cli/base/targets.h"
#include "lib/base/plain_text.h"
#include "lib/dialect/dialect.h"

#define TIMEOUT_S 30
#define PAUSE_MS 200
#define SHOWN_MAX 256 /* of more replicas, the table has only those that are not ok */

static const char *const results[] = {[INTEGRITY_OK] = "ok",
                                      [INTEGRITY_INCOMPLETE] = "incomplete",
                                      [INTEGRITY_UNCHECKED] = "unchecked",
                                      [INTEGRITY_DAMAGED] = "damaged"};

struct survey
{
    struct targets t;
    struct fetch status[MEMBERS_MAX];
    bool is_away[MEMBERS_MAX]; /* then it is not asked again */
    unsigned timeout_s;
    char *folder; /* private, so that nobody can plant a journal beside the copy; owned */
    enum integrity worst;
};

/* ---- One replica --------------------------------------------------------------------------- */

/* Takes the text. */
static void add_message(json_t *replica, char *text)
{
    plain_text(text, '?');
    json_array_append_new(json_at(replica, "messages"), must(json_string(text)));
    free(text);
}

static char *why_no_file(const char *path, const char *error)
{
    return format("%s: %s; set TMPDIR to a folder with room for the database", path, error);
}

static char *why_no_copy(const struct survey *s, const struct copy *c)
{
    json_t *answer;
    char *why;

    if (c->write_errno != 0) {
        return why_no_file(s->folder, strerror(c->write_errno));
    }
    if (c->code == 0 || c->code == 200) {
        return format("the copy ended after %llu bytes (%s); see that node's log",
                      (unsigned long long)c->n, c->error[0] != '\0' ? c->error : "not a backup");
    }
    answer = json_loads(c->refusal, 0, NULL);
    why = format("the node refused (HTTP %ld): %s", c->code,
                 json_text(answer, "error.message", "no reason given"));
    json_decref(answer);
    return why;
}

/* Waits while the node is busy with other backups, or opens or repairs the replica. */
static bool download(struct survey *s, unsigned node, json_t *database, int fd, json_t *replica)
{
    uint64_t deadline = now_ms() + 1000ull * s->timeout_s;
    char *name = database_exact(database);
    struct copy c;
    int rc;

    cli_quiet = true;
    for (;;) {
        c = (struct copy){.db = name, .http = s->t.http[node], .fd = fd, .stall_s = s->timeout_s};
        progress_begin(&c.progress, "verify");
        rc = backup_copy_transfer(&c);
        if (c.code != 503 || now_ms() >= deadline) {
            break;
        }
        sleep_ms(PAUSE_MS);
    }
    cli_quiet = false;
    s->is_away[node] = rc == CLI_UNREACHABLE || rc == CLI_TIMEOUT;
    if (rc == CLI_OK) {
        json_object_set_new(replica, "txid", must(json_sprintf("%llu", c.txid)));
    } else {
        add_message(replica, why_no_copy(s, &c));
    }
    free(name);
    return rc == CLI_OK;
}

static enum integrity check_copy(struct survey *s, unsigned node, json_t *database, json_t *replica)
{
    enum integrity result = INTEGRITY_UNCHECKED;
    char *path = format("%s/copy", s->folder);
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600), rc;
    sqlite3 *db = NULL;

    if (fd < 0) {
        add_message(replica, why_no_file(path, strerror(errno)));
        free(path);
        return result;
    }
    rc = sqlite3_open_v2(path, &db, SQLITE_OPEN_READWRITE, NULL);
    (void)unlink(path);
    if (rc != SQLITE_OK) {
        add_message(replica, why_no_file(path, sqlite3_errstr(rc)));
    } else if (download(s, node, database, fd, replica)) {
        result = integrity_check(db, false, json_at(replica, "messages"));
    }
    (void)sqlite3_close(db);
    close(fd);
    free(path);
    return result;
}

static json_t *check_replica(struct survey *s, unsigned node, json_t *database)
{
    json_int_t id = json_number(s->status[node].json, "node_id", s->t.id[node]);
    json_t *replica = must(json_pack(
        "{s:s, s:o, s:s, s:n, s:n, s:[]}", "database", json_text(database, "name", "?"), "node_id",
        id != 0 ? json_integer(id) : json_null(), "http", s->t.http[node], "txid", "result",
        "messages"));
    enum integrity result = INTEGRITY_UNCHECKED;

    if (s->is_away[node]) {
        add_message(replica, format("no usable answer from %s", s->t.http[node]));
    } else {
        result = check_copy(s, node, database, replica);
    }
    json_object_set_new(replica, "result", must(json_string(results[result])));
    if (result > s->worst) {
        s->worst = result;
    }
    return replica;
}

/* ---- All of them --------------------------------------------------------------------------- */

/* The databases that any node knows, by name; only the one that was typed, unless that is NULL. */
static json_t *list_databases(struct survey *s, const char *typed)
{
    const char *only = typed != NULL ? databases_find(s->status, s->t.n, typed) : NULL;
    json_t *all = must(json_object());

    for (unsigned i = 0; i < s->t.n; i++) {
        const struct fetch *f = &s->status[i];
        json_t *list;

        s->is_away[i] = f->code != 200 || !json_is_array(json_at(f->json, "databases")) ||
                        (typed == NULL && !databases_complete(f, 1));
        list = json_at(f->json, "databases");
        for (size_t k = 0; k < json_array_size(list); k++) {
            json_t *d = json_array_get(list, k);
            const char *name = json_text(d, "name", "");

            if (typed == NULL || (only != NULL && strcmp(name, only) == 0)) {
                json_object_set(all, name, d);
            }
        }
    }
    return all;
}

static int check_all(struct survey *s, const char *typed, json_t *replicas)
{
    json_t *all = list_databases(s, typed), *database;
    const char *name;

    json_object_foreach(all, name, database)
    {
        for (unsigned i = 0; i < s->t.n; i++) {
            json_array_append_new(replicas, check_replica(s, i, database));
        }
    }
    json_decref(all);
    if (s->worst == INTEGRITY_DAMAGED) {
        return CLI_REFUSED;
    }
    for (unsigned i = 0; i < s->t.n; i++) {
        if (s->is_away[i]) {
            return CLI_UNREACHABLE;
        }
    }
    if (typed != NULL && json_array_size(replicas) == 0) {
        complain("verify: no node knows a database %s", typed);
        return CLI_USAGE;
    }
    return s->worst == INTEGRITY_OK ? CLI_OK : CLI_TIMEOUT;
}

int verify_integrity(const struct args *a, json_t **replicas)
{
    const char *temporary = file_temporary_folder();
    struct survey s = {.timeout_s = TIMEOUT_S};
    int rc = CLI_TIMEOUT;

    s.folder = format("%s/flotilla-verify-XXXXXX", temporary);
    if (args_timeout(a, "verify", &s.timeout_s) != CLI_OK || targets_find(&s.t, a) != CLI_OK) {
        rc = CLI_USAGE;
    } else if (mkdtemp(s.folder) == NULL) {
        complain("verify: integrity was not checked: %s: %s; set TMPDIR to a folder with room for "
                 "the largest database", temporary, strerror(errno));
    } else {
        *replicas = must(json_array());
        targets_ask(&s.t, "/status", s.status);
        roster_complete(&s.t, s.status, FETCH_CONNECT_MS);
        rc = check_all(&s, a->database, *replicas);
        targets_forget(&s.t, s.status);
        (void)rmdir(s.folder);
    }
    targets_close(&s.t);
    free(s.folder);
    return rc;
}

/* ---- Showing it ---------------------------------------------------------------------------- */

static bool has_result(json_t *replica, enum integrity result)
{
    return strcmp(json_text(replica, "result", ""), results[result]) == 0;
}

static size_t count(json_t *replicas, enum integrity result)
{
    size_t n = 0;

    for (size_t i = 0; i < json_array_size(replicas); i++) {
        n += has_result(json_array_get(replicas, i), result);
    }
    return n;
}

static void add_row(struct table *t, json_t *replica)
{
    json_t *messages = json_at(replica, "messages");
    const char *first = json_string_value(json_array_get(messages, 0));
    long long id = json_number(replica, "node_id", 0);

    table_cell(t, COLOUR_NONE, "%s", json_text(replica, "database", "?"));
    table_cell(t, COLOUR_NONE, "%.0lld", id); /* empty for 0 */
    table_cell(t, COLOUR_NONE, "%s", json_text(replica, "txid", ""));
    table_cell(t, has_result(replica, INTEGRITY_OK) ? COLOUR_GOOD : COLOUR_BAD, "%s",
               json_text(replica, "result", "?"));
    if (json_array_size(messages) > 1) {
        table_cell(t, COLOUR_NONE, "%s (%zu more with -o json)", first, json_array_size(messages) - 1);
    } else {
        table_cell(t, COLOUR_NONE, "%s", first != NULL ? first : "");
    }
}

void verify_integrity_show(json_t *replicas)
{
    static const char *const headers[] = {"DATABASE", "NODE", "TXID", "INTEGRITY", "NOTE"};
    size_t n = json_array_size(replicas), n_ok = count(replicas, INTEGRITY_OK);
    struct table t;

    table_init(&t, 5, headers);
    for (size_t i = 0; i < n; i++) {
        if (n <= SHOWN_MAX || !has_result(json_array_get(replicas, i), INTEGRITY_OK)) {
            add_row(&t, json_array_get(replicas, i));
        }
    }
    if (n <= SHOWN_MAX || n_ok < n) {
        table_print(&t, stdout);
    }
    table_close(&t);
    printf("%zu of %zu replicas passed the integrity check of SQLite %s\n", n_ok, n,
           sqlite3_libversion());
    if (count(replicas, INTEGRITY_INCOMPLETE) > 0) {
        printf("incomplete: this SQLite cannot judge all that the schema uses; run PRAGMA integrity_check in the "
               "application, or " DIALECT_ADVICE_FOR_COMMANDS "\n");
    }
    if (count(replicas, INTEGRITY_DAMAGED) > 0) {
        say(stdout, "damaged: keep a copy ('%s backup --no-check'), then restore a moment before "
                    "the damage ('%s history' lists them)\n", cli_program, cli_program);
    }
}
