/* The options of a replicated database, by PRAGMA and in its URI; and PRAGMAs that
 * would make it something else, which change nothing. */
#include "ext/lock/lock_impl.h"

#include <stdlib.h>
#include <string.h>

#include "lib/directory/home_record.h"
#include "ext/lock/wait_limit.h"

/* ---- Options ------------------------------------------------------------------------ */

#define TIMEOUT_MAX_MS 3600000
#define SETTING_MS 100 /* between two looks at the node's file */

/* The value of a number, or *error. Not atoi(): "5s" is no 5 ms. */
static int take_number(const char *name, const char *value, int most, int *n,
                       char **error)
{
    char *end = NULL;
    long v = strtol(value, &end, 10);

    if (end == value || *end != '\0' || v < 1 || v > most) {
        *error = sqlite3_mprintf("%s must be 1 to %d%s, not \"%s\"", name, most,
                                 most == TIMEOUT_MAX_MS ? " (milliseconds)" : "",
                                 value);
        return SQLITE_ERROR;
    }
    *n = (int)v;
    return SQLITE_OK;
}

static int option_read(struct replicated *r, const char *value, char **text)
{
    if (value != NULL && !read_level_parse(value, &r->level)) {
        *text = sqlite3_mprintf("flotilla_read must be \"fresh\", \"local\" or \"linearizable\", not \"%s\"", value);
        return SQLITE_ERROR;
    }
    if (r->level == READ_AS_NODE) {
        read_view_update(&r->reads, r->dir, r->db, true);
    }
    *text = sqlite3_mprintf("%s", read_level_name(fresh_level(r)));
    return SQLITE_OK;
}

/* One that is a number: *n. */
static int option_number(const char *name, const char *value, int most, int *n,
                         char **text)
{
    int rc = value != NULL ? take_number(name, value, most, n, text)
                           : SQLITE_OK;

    if (rc == SQLITE_OK) {
        *text = sqlite3_mprintf("%d", *n);
    }
    return rc;
}

static int option_buffer_size(const char *name, const char *value, char **text)
{
    int n = (int)wait_limit_size();
    int rc = option_number(name, value, BUFFER_SIZE_MAX, &n, text);

    if (rc == SQLITE_OK && value != NULL) {
        wait_limit_set_size((unsigned)n);
    }
    return rc;
}

bool options_pipelines(const struct replicated *r)
{
    return r->pipeline == PIPELINE_AS_NODE ? r->client.pipelines : r->pipeline == PIPELINE_ON;
}

/* The node's setting comes before the answer to any request. A transaction does not ask: a late
 * answer would cost it the connection. */
static void learn_node_pipeline(struct replicated *r)
{
    struct wire_msg m = {.type = MSG_TABLE, .table.table = TABLE_STATUS}, answer;

    if (r->write == WRITE_NONE && r->txn.state != TXN_PENDING) {
        sqlite3_mutex_enter(r->mutex);
        (void)client_call(&r->client, &m, &answer, uptime_ms());
        sqlite3_mutex_leave(r->mutex);
    }
}

/* 1 for on, 0 for off, -1 for anything else. */
static int switch_of(const char *value)
{
    static const char *const words[] = {"off", "on", "0", "1", "no", "yes", "false", "true"};

    for (size_t i = 0; i < sizeof words / sizeof *words; i++) {
        if (sqlite3_stricmp(value, words[i]) == 0) {
            return (int)(i % 2);
        }
    }
    return -1;
}

static int option_pipeline(struct replicated *r, const char *value, char **text)
{
    if (value != NULL && switch_of(value) < 0) {
        *text = sqlite3_mprintf("flotilla_pipeline must be \"on\" or \"off\", not \"%s\"", value);
        return SQLITE_ERROR;
    }
    if (value != NULL) {
        r->pipeline = switch_of(value) == 1 ? PIPELINE_ON : PIPELINE_OFF;
    } else if (r->pipeline == PIPELINE_AS_NODE) {
        learn_node_pipeline(r);
    }
    *text = sqlite3_mprintf("%s", options_pipelines(r) ? "on" : "off");
    return SQLITE_OK;
}

/* A copy of a node's directory gets no lock, and must stay readable. */
enum reserve_mode options_reserve(struct replicated *r)
{
    int64_t now = uptime_ms();

    if (now >= r->reserve_until) {
        enum reserve_mode mode = reserve_mode_load(r->dir);

        r->reserve = mode == RESERVE_ALWAYS && home_is_copy(r->dir) ? RESERVE_AUTO : mode;
        r->reserve_until = now + SETTING_MS;
    }
    return r->reserve;
}

static int option_reserve(struct replicated *r, const char *value, char **text)
{
    if (value != NULL && !reserve_mode_parse(value, &r->reserve)) {
        *text = sqlite3_mprintf("flotilla_reserve must be \"auto\", \"always\" or \"off\", not \"%s\"", value);
        return SQLITE_ERROR;
    }
    if (value != NULL) {
        r->reserve_until = INT64_MAX;
    }
    *text = sqlite3_mprintf("%s", reserve_mode_name(options_reserve(r)));
    return SQLITE_OK;
}

static int option(struct replicated *r, const char *name, const char *value,
                  char **text)
{
    int rc = SQLITE_OK;

    *text = NULL;
    if (sqlite3_stricmp(name, "flotilla_read") == 0) {
        rc = option_read(r, value, text);
    } else if (sqlite3_stricmp(name, "flotilla_pipeline") == 0) {
        rc = option_pipeline(r, value, text);
    } else if (sqlite3_stricmp(name, "flotilla_reserve") == 0) {
        rc = option_reserve(r, value, text);
    } else if (sqlite3_stricmp(name, "flotilla_commit_timeout") == 0) {
        rc = option_number(name, value, TIMEOUT_MAX_MS, &r->commit_timeout_ms,
                           text);
    } else if (sqlite3_stricmp(name, "flotilla_buffer_timeout") == 0) {
        rc = option_number(name, value, TIMEOUT_MAX_MS, &r->buffer_timeout_ms,
                           text);
    } else if (sqlite3_stricmp(name, "flotilla_buffer_size") == 0) {
        rc = option_buffer_size(name, value, text);
    } else {
        return SQLITE_NOTFOUND;
    }
    return rc == SQLITE_OK && *text == NULL ? SQLITE_NOMEM : rc;
}

/* ---- PRAGMAs ----------------------------------------------------------------------- */

/* To SQLite a mode that cannot be changed is no error: it answers with the one that
 * stays. */
static int answer(char **args, const char *text)
{
    args[0] = sqlite3_mprintf("%s", text);
    return args[0] != NULL ? SQLITE_OK : SQLITE_NOMEM;
}

/* What SQLite answers, or says of the error, is in args[0]. */
static int pragma_option(struct replicated *r, char **args)
{
    char *text = NULL;
    int rc = option(r, args[1], args[2], &text);

    args[0] = rc == SQLITE_ERROR ? sqlite3_mprintf("flotilla: %z", text) : text;
    return rc;
}

/* SQLite wrote the first transaction with a rollback journal, and learns of the WAL when it next
 * reads. If it cannot read now, it names the mode that it knows. */
static void show_wal(struct replicated *r)
{
    const char *schema = lock_schema_of(r);
    char *sql;

    if (r->wal != NULL || r->create != NULL || r->commit_txid == 0 || schema == NULL) {
        return;
    }
    sql = sqlite3_mprintf("PRAGMA \"%w\".schema_version", schema);
    (void)sqlite3_exec(*r->pdb, sql, NULL, NULL, NULL);
    sqlite3_free(sql);
}

/* args: [0] out: answer or message, [1] name, [2] value or NULL. */
int options_pragma(struct replicated *r, char **args)
{
    const char *name = args[1], *value = args[2];

    if (sqlite3_stricmp(name, "journal_mode") == 0) {
        show_wal(r);
        /* An empty database says "delete" and becomes a WAL database with its
         * first write, of which setting the mode is one, as in SQLite. */
        return value == NULL || sqlite3_stricmp(value, "wal") == 0
                   ? SQLITE_NOTFOUND : answer(args, "wal");
    }
    if (sqlite3_stricmp(name, "locking_mode") == 0) {
        /* Without a value SQLite would say what files begin with that are attached. */
        return value == NULL || sqlite3_stricmp(value, "exclusive") == 0
                   ? answer(args, "normal") : SQLITE_NOTFOUND;
    }
    if (sqlite3_stricmp(name, "wal_checkpoint") == 0) {
        r->checkpoint.next_is_automatic = false; /* a backup commits without one */
        show_wal(r);
        return SQLITE_NOTFOUND;
    }
    if (strcasestr(name, "page_count") != NULL || sqlite3_stricmp(name, "freelist_count") == 0) {
        r->counts_pages = true;
        return r->write >= WRITE_CLUSTER && careful_wait(r) != SQLITE_OK ? SQLITE_BUSY_SNAPSHOT : SQLITE_NOTFOUND;
    }
    if (sqlite3_stricmp(name, "query_only") == 0 && value != NULL) {
        r->is_query_only = switch_of(value) == 1;
    }
    if (sqlite3_stricmp(name, "defer_foreign_keys") == 0 && value != NULL) {
        r->may_defer_keys = true;
    }
    return pragma_option(r, args);
}

/* ---- URI ----------------------------------------------------------------------------- */

/* The options of the URI are the PRAGMAs, and as strict: an application that asks
 * for linearizable reads and misspells it must hear so. */
int options_of_uri(struct replicated *r, const char *path)
{
    const char *name;
    char *text;
    int i, rc;

    if ((r->open_flags & SQLITE_OPEN_URI) == 0) {
        return SQLITE_OK; /* nothing may follow the path */
    }
    for (i = 0; (name = sqlite3_uri_key(path, i)) != NULL; i++) {
        if (sqlite3_strnicmp(name, "flotilla_", 9) != 0) {
            continue;
        }
        rc = option(r, name, sqlite3_uri_parameter(path, name), &text);
        if (rc != SQLITE_OK) {
            sqlite3_log(SQLITE_CANTOPEN, "flotilla: %s: %s%s", path,
                        rc == SQLITE_NOTFOUND ? "there is no option " : "",
                        rc == SQLITE_NOTFOUND ? name : text);
        }
        sqlite3_free(text);
        if (rc != SQLITE_OK) {
            return rc == SQLITE_NOMEM ? rc : SQLITE_CANTOPEN;
        }
    }
    return SQLITE_OK;
}
