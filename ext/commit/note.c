/* The note that a transaction leaves in the fence file (lib/replica/notes.h), and flotilla_label().
 *
 * A VFS is not told of statements. So after a BEGIN that takes the lock, the pager's next page shows which is the first. */
#include "ext/lock/lock_impl.h"

#include <stdio.h>
#include <string.h>

#include "lib/base/fileio.h"
#include "lib/base/sql_shape.h"
#include "lib/base/sql_token.h"
#include "lib/base/this_process.h"
#include "lib/replica/notes.h"

#define VERB_BYTES 12 /* all that is shown with attached databases, whose names not everybody may see */
#define READS_SCHEMA "SELECT*FROM\"" /* SQLite's own */

/* ---- Who ------------------------------------------------------------------------------- */

static const struct author *process_of(const struct replicated *r)
{
    static thread_local struct author known;
    static thread_local uint32_t known_pid;
    uint32_t pid = r->client.program != 0 ? r->client.program : (uint32_t)this_process();

    if (pid != known_pid) {
        char path[32], program[32];

        snprintf(path, sizeof path, "/proc/%u/comm", pid);
        read_string(r->client.program != 0 ? path : "/proc/self/comm", program, sizeof program);
        program[strcspn(program, "\n")] = '\0';
        author_name_process(&known, program, pid);
        known_pid = pid;
    }
    return &known;
}

static void write_author(struct replicated *r)
{
    struct author *a = &r->fence.notes->note.author;
    const struct last_commit *c = author_served == nullptr && r->pdb != nullptr ? last_commit_of(*r->pdb) : nullptr;

    *a = author_served != nullptr ? *author_served : *process_of(r);
    if (c != nullptr) {
        memcpy(a->label, c->label, sizeof a->label);
    }
}

/* ---- The first statement --------------------------------------------------------------- */

/* Others may be open cursors. */
static const char *running_sql(sqlite3 *db)
{
    sqlite3_stmt *found = nullptr;

    for (sqlite3_stmt *s = nullptr; (s = sqlite3_next_stmt(db, s)) != nullptr;) {
        if (sqlite3_stmt_busy(s) && !sqlite3_stmt_readonly(s)) {
            return sqlite3_sql(s);
        }
        found = found == nullptr && sqlite3_stmt_busy(s) ? s : found;
    }
    return sqlite3_sql(found);
}

/* False: the first statement is yet to come. */
static bool write_statement(struct replicated *r)
{
    const char *sql = running_sql(*r->pdb);

    if (sql == nullptr || strncmp(sql, READS_SCHEMA, strlen(READS_SCHEMA)) == 0) {
        return false;
    }
    sql_shape(sql, r->fence.notes->note.statement, group_has_one_database(*r->pdb) ? NOTE_STATEMENT_BYTES : VERB_BYTES);
    return !sql_is(sql_first_word(sql), "BEGIN");
}

static int get_page(void *pager, uint32_t pgno, void **page, int flags);

/* While careful.c has put its own function in front, ours stays and only passes the calls on. */
static void stop_watching(struct replicated *r)
{
    pager_getter **getter = pager_getter_of(r->exclusive);

    r->noting.awaits_statement = false;
    if (getter != nullptr && *getter == get_page) {
        *getter = r->noting.get;
    }
}

static int get_page(void *pager, uint32_t pgno, void **page, int flags)
{
    struct replicated *r = (struct replicated *)pager_file(pager)->pMethods;

    if (!r->noting.awaits_statement || r->fence.notes == nullptr || write_statement(r)) {
        stop_watching(r);
    }
    return r->noting.get(pager, pgno, page, flags);
}

static void watch(struct replicated *r)
{
    pager_getter **getter = pager_getter_of(r->exclusive);

    r->noting.awaits_statement = true;
    if (getter != nullptr && *getter != get_page) {
        r->noting.get = *getter;
        *getter = get_page;
    }
}

/* ---- Events ---------------------------------------------------------------------------- */

void note_begin(struct replicated *r, int64_t asked_us)
{
    struct notes *n;

    fence_find_baton(&r->fence);
    if ((n = r->fence.notes) == nullptr) {
        return;
    }
    r->noting.since_us = uptime_us();
    r->noting.db = r->pdb != nullptr ? *r->pdb : nullptr;
    r->noting.lingers = r->is_guessing;
    n->since_us = 0;
    n->until_us = 0;
    n->waited_us += (uint64_t)(r->noting.since_us - asked_us);
    write_author(r);
    n->note.statement[0] = '\0';
    if (r->pdb != nullptr && r->client.program == 0 && !write_statement(r) && !r->shared && !r->is_guessing) {
        watch(r);
    }
    n->since_us = r->noting.since_us;
}

static struct notes *own_notes(const struct replicated *r)
{
    return r->noting.since_us != 0 && r->fence_pid == this_process() ? r->fence.notes : nullptr;
}

void note_commit(struct replicated *r)
{
    struct notes *n = own_notes(r);

    if (n != nullptr) {
        n->worked_us += (uint64_t)(uptime_us() - r->noting.since_us);
        if (r->txn.behind == 0) {
            n->published = r->txn.txid;
        }
        notes_keep_author(&r->fence, r->commit_txid, r->commit_id);
    }
}

void note_end(struct replicated *r)
{
    struct notes *n = own_notes(r);

    if (n != nullptr && !r->noting.lingers) {
        n->until_us = uptime_us();
    }
    r->noting.db = nullptr;
    r->noting.since_us = 0;
    if (r->noting.get != nullptr) {
        stop_watching(r);
    }
}

void note_label_function(sqlite3_context *ctx, int, sqlite3_value **argv)
{
    sqlite3 *db = sqlite3_context_db_handle(ctx);
    struct last_commit *c = last_commit_of(db);
    const char *text = sqlite3_value_type(argv[0]) != SQLITE_NULL ? (const char *)sqlite3_value_text(argv[0]) : "";
    int n = sqlite3_value_bytes(argv[0]);

    if (text == nullptr || c == nullptr) {
        sqlite3_result_error_nomem(ctx);
        return;
    }
    if (n > AUTHOR_LABEL_MAX || strlen(text) != (size_t)n) {
        sqlite3_result_error(ctx, "flotilla_label: a label is text of at most 127 bytes, without NUL", -1);
        return;
    }
    strncpy(author_served != nullptr ? author_served->label : c->label, text, AUTHOR_LABEL_MAX);
    registry_enter(); /* another thread may be using a shared cache, and a VFS above ours may hide the file */
    for (struct replicated *r = registry_first(); r != nullptr; r = r->next) {
        if (r->noting.db == db && own_notes(r) != nullptr) {
            strncpy(r->fence.notes->note.author.label, text, AUTHOR_LABEL_MAX);
        }
    }
    registry_leave();
}
