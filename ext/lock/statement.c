/* What the running statement is going to do, as far as its read lock depends on that. A VFS is not told,
 * so this looks at the text, and then at the program that EXPLAIN lists. */
#include "ext/lock/lock_impl.h"

#include <string.h>

#include "lib/base/sql_token.h"

struct listing
{
    bool opens_ours, opens_others; /* tables */
    bool writes;
};

static thread_local bool is_listing;

bool statement_is_being_listed(void)
{
    return is_listing;
}

/* SQLite's program names the virtual tables that it opens by their address. False: there is no listing. */
static bool list_program(sqlite3 *db, const char *sql, struct listing *out)
{
    enum { OPCODE = 1, P2 = 3, P4 = 5 };
    char *text = sqlite3_mprintf("EXPLAIN %s", sql_first_word(sql)), *ours = NULL;
    sqlite3_stmt *program = NULL;
    const char *opcode;
    int rc = SQLITE_NOMEM;

    *out = (struct listing){0};
    (void)vtab_planned();
    is_listing = true;
    if (text != NULL && sqlite3_prepare_v2(db, text, -1, &program, NULL) == SQLITE_OK) {
        ours = sqlite3_mprintf("vtab:%p", vtab_planned());
    }
    is_listing = false;
    while (ours != NULL && (rc = sqlite3_step(program)) == SQLITE_ROW &&
           (opcode = (const char *)sqlite3_column_text(program, OPCODE)) != NULL) {
        const char *table = (const char *)sqlite3_column_text(program, P4);
        bool is_virtual = strcmp(opcode, "VOpen") == 0;

        if (is_virtual && table != NULL && strcmp(table, ours) == 0) {
            out->opens_ours = true;
        } else if (is_virtual || strncmp(opcode, "Open", 4) == 0) {
            out->opens_others = true;
        } else if (strcmp(opcode, "Transaction") == 0 && sqlite3_column_int(program, P2) != 0) {
            out->writes = true;
        }
    }
    sqlite3_finalize(program);
    sqlite3_free(ours);
    sqlite3_free(text);
    return rc == SQLITE_DONE;
}

bool statement_reads_ours_only(sqlite3 *db)
{
    const char *sql = sqlite3_sql(group_running(db));
    struct listing listing;

    return sql != NULL && strcasestr(sql, "flotilla_") != NULL && list_program(db, sql, &listing) &&
           listing.opens_ours && !listing.opens_others;
}

/* Every read comes here, so the search ends at the first statement that runs. */
sqlite3_stmt *statement_running(sqlite3 *db)
{
    sqlite3_stmt *s = sqlite3_next_stmt(db, NULL);

    while (s != NULL && !sqlite3_stmt_busy(s)) {
        s = sqlite3_next_stmt(db, s);
    }
    return s;
}

/* None runs while SQLite reads the schema to prepare one, and that read does not stay open. */
sqlite3_stmt *statement_after_begin(struct replicated *r, enum reserve_mode mode)
{
    sqlite3 *db = !r->shared && !r->readonly && !r->is_query_only && r->pdb != NULL ? *r->pdb : NULL;

    return db != NULL && !sqlite3_get_autocommit(db) && options_reserve(r) == mode ? statement_running(db) : NULL;
}

enum skipped_ddl statement_skips_ddl(sqlite3 *db, bool may_list)
{
    sqlite3_stmt *s = statement_running(db);
    struct listing listing;
    const char *sql;
    bool drops;

    if (sqlite3_sql(s) == NULL) {
        return SKIPS_NOTHING;
    }
    sql = sql_first_word(sqlite3_sql(s));
    drops = sql_is(sql, "DROP");
    if ((!drops && !sql_is(sql, "CREATE")) || strcasestr(sql, "EXISTS") == NULL ||
        (may_list && list_program(db, sql, &listing) && listing.writes)) {
        return SKIPS_NOTHING;
    }
    return drops ? SKIPS_DROP : SKIPS_CREATE;
}
