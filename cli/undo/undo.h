/* The parts of `flotilla undo`. The transactions that it takes back are the *mistake*.
 *
 *   0. The migrations since the mistake are found, so that all changes can be read in the schema of today.
 *   1. The mistake's net changes are downloaded into temporary tables, the spool. A changed table N has
 *      undo_N_before and undo_N_after, with the columns id, c0, c1 … and no affinity. A row has the same id
 *      in both.
 *   2. The history since then is read, to learn which of these rows were written again.
 *   3. Rows in conflict are merged or left out, or the undo is refused.
 *   4. The plan is a list of SQL statements over the spool. It deletes all after-images and then inserts all
 *      before-images, so rows can swap unique values. Triggers and cascades are off, because their effects
 *      are among the rows.
 *   5. The plan is printed together with the spool. Or the user confirms it, and steps 2 to 4 are repeated with
 *      the write lock before it runs.
 *
 * In the SQL, `m` is a row of the database and `s` a row of the spool. No statement joins the two: after ANALYZE
 * has seen a small table, SQLite would scan it for each row. A subquery by key and IN never do that.
 *
 * The first failure is complained of and kept in rc. From then on queries return no rows, so callers
 * check once, at the end. Strings and rows that these functions return live as long as the undo. */
#ifndef FLOTILLA_CLI_UNDO_H
#define FLOTILLA_CLI_UNDO_H

#include <sqlite3.h>

#include "cli/changes/consumer.h"
#include "lib/dialect/dialect.h"

#define UNDO_ROWS_SHOWN 10
#define UNDO_RIVALS 3
#define UNDO_ADVICE \
    "use --sql, and run the script with the application's SQLite and extensions; or " DIALECT_ADVICE_FOR_COMMANDS
#define UNDO_BY_HAND "copy the old rows by hand (backup.md)"

/* What a connection needs for the plan, apart from the spool and disabled triggers. */
#define UNDO_SETUP "PRAGMA foreign_keys = OFF;\nCREATE TEMP TABLE undo_orphans(orphan);\n"

/* The last statements. A new schema version without a new schema marks a repair in the history (since.c). */
#define UNDO_MARK "CREATE VIEW main.flotilla_undo AS SELECT 1; DROP VIEW main.flotilla_undo;\n"

enum image { BEFORE, AFTER };

struct undo_column
{
    const char *name;
    const char *collation; /* in a key */
    unsigned place;        /* in the spool */
};

struct undo_columns
{
    struct undo_column *of;
    unsigned n;
};

/* An index that another SQLite may write differently. */
struct undo_index
{
    const char *name, *sql; /* sql is "" for the index of a constraint */
    bool is_computed, is_partial;
    bool gets_old_entries; /* the undo brings entries back */
    bool has_new_entries;  /* entries were added since the mistake */
    struct undo_columns inputs; /* the stored columns that it depends on, in its order */
};

enum undo_kind {
    KIND_ORDINARY,
    KIND_DOCUMENTS, /* a full-text table's own content: read here, written through that table */
    KIND_SEQUENCE,  /* sqlite_sequence, which is only ever raised */
    KIND_DERIVED,   /* statistics, or a full-text index: its rows are only counted */
    KIND_SETTINGS,  /* of a full-text table, which only FTS5 itself may have changed */
    KIND_EXCLUDED   /* by --table; only its name and owner are known */
};

struct undo_table
{
    struct undo_table *next;
    long long number;
    const char *name;
    enum undo_kind kind;
    const char *owner;  /* the virtual table whose shadow table this is, or NULL */
    const char *target; /* the table that is written: this one or its owner */

    bool has_hidden_rowid;       /* then that is the first stored column */
    bool is_rowid_used;          /* by a trigger, a view or a virtual table */
    bool is_keyless;             /* its only key is a rowid that is not used */
    struct undo_columns stored;  /* all but VIRTUAL generated ones */
    struct undo_columns written; /* the target's, without generated ones */
    struct undo_columns key;     /* names a row: the primary key, or else the rowid */
    struct undo_columns address; /* finds exactly one row: the rowid, or else the primary key */

    struct undo_columns *groups; /* for each computed value or foreign key, the stored columns that go into it */
    struct undo_index *indexes;
    unsigned n_groups, n_indexes;
    bool is_verified, is_in_doubt; /* see verify.c */

    /* For each column that a migration has added: "added_at", the "fill" of older rows, whether that "is_default", the "n_rows"
     * that got it (0 unless all did), the "n_filled" that have left it since, and what is "assumed" for rows that come back. */
    json_t *added;

    const char *spool[2]; /* by enum image; NULL if its rows are not kept */
    const char *insert_sql[2], *delete_sql[2], *set_rowid_sql[2];
    long long n_rows[2], n_updated; /* as of undo_count */
    long long n_renumbered;
    long long growth;     /* rows that the mistake has added, less those that it has deleted */
    long long deleted_at; /* the last transaction so far that deleted a row */
    bool may_have_moved_rows, has_skipped_rows, has_real_zero, has_unsure_values;
    bool may_have_unchanged_rows; /* that have ended as they began */
};

/* From a table to its successor; see migrations.c. */
struct undo_migration
{
    struct undo_migration *earlier, *later; /* of any table; of one that has had the same name */
    const char *old_name, *old_sql, *name;  /* name is NULL if there is no successor */
    long long left_at, arrived_at;
    bool is_guess;              /* no RENAME has put the successor in its place, so it may be an unrelated table */
    bool hides_rows;            /* the history does not show which rows are new */
    json_t *successors, *added; /* for each old column its new name, or null; and as in undo_table. NULL: unknown */
    json_t *unproven;           /* for each old column matched by name alone: the value that all rows share, or false */
    const char *doubt;          /* why the successor may be another table */
};

/* A foreign key from or to a table that is written. */
struct undo_reference
{
    struct undo_table child;
    const char *parent;
    struct undo_columns from, to; /* both with the parent's collations */
    const char *moves;            /* the temporary table of parents.c, or NULL */
    const char *move_sql[4];
    bool watches_children, has_new_children;
};

enum step_kind {
    STEP_CHECK, /* selects `id` and `reason` of each conflict. Without an id, it cannot be skipped */
    STEP_WRITE
};

struct undo_step
{
    enum step_kind kind;
    const char *sql;
    const char *subject;               /* the table to name if it fails */
    const struct undo_table *restores; /* if it inserts a batch of that table's before-images… */
    const char *batch;                 /* …which this condition selects */
};

/* A change in the history. */
struct undo_change
{
    json_t *json, *images[2]; /* an image is NULL if the row did not exist */
    long long txid;
    bool is_repair;   /* it is part of an undo or a restore */
    bool is_relisted; /* the row appears as created only because its table was altered */
};

struct undo
{
    sqlite3 *db;
    const struct args *args;
    const char *label; /* of the database */
    struct consumer history;
    uint64_t first, last;  /* the mistake */
    uint64_t read_to;      /* how far the history since has been read */
    long long repaired_at; /* the last repair that wrote one of its rows, or 0 */
    uint64_t earlier_txid; /* where to find the old rows after a refusal; 0: that would not help */
    int rc;
    bool is_utf16;
    bool trusts_history;   /* in a rehearsal: the run compares the values, so the history alone may do for now */
    bool is_ruled_out[UNDO_RIVALS];   /* see order.c */
    json_t *pool;                     /* owns strings and rows */
    void *old_schema;                 /* a map: for each table, the events that created it and its triggers */
    const char *schema_check;         /* a check that the schema is still that of the download */
    char *time;                       /* of the last transaction, for people; NULL until all of it has come */
    struct undo_table *tables, *last_table; /* that the mistake has changed */
    void *tables_by_name, *watched_by_name, *statements_by_sql; /* maps */
    struct undo_migration *migrations; /* the newest first */
    void *migrations_by_name;          /* a map: the oldest one of each old name */
    uint64_t migrations_read_to;
    struct undo_reference *references;
    json_t *guesses;                  /* of what columns refer to (ids.c)… */
    struct undo_columns watched;      /* …and the names of those tables */
    struct undo_step *steps;
    sqlite3_stmt **statements;
    size_t n_references, n_steps, n_statements;
    json_t *conflicts; /* a reason for each id */
    unsigned n_rounds; /* of leaving out rows */
};

/* ---- SQL (sql.c). Formats are those of sqlite3_mprintf. ------------------------------------ */

void undo_refuse(struct undo *u, const char *fmt, ...);
void undo_fail(struct undo *u, const char *subject); /* with SQLite's last error */
const char *undo_text(struct undo *u, const char *fmt, ...);
void undo_exec(struct undo *u, const char *sql);
sqlite3_stmt *undo_prepare(struct undo *u, const char *subject, const char *sql);

/* For statements that run once for each row. sql must live as long as the undo, which keeps it compiled.
 * `types` has an 'i' for each long long that follows, and a 't' for each string. Returns the first cell of a
 * query, or the number of rows that were written; else 0. */
sqlite3_stmt *undo_compiled(struct undo *u, const char *sql);
long long undo_call(struct undo *u, const char *sql, const char *types, ...);
void undo_disconnect(struct undo *u);

/* An array of rows. Each cell is text, or NULL. */
json_t *undo_query(struct undo *u, const char *fmt, ...);
const char *undo_cell(json_t *row, size_t column);

/* The first cell of those rows, or "" and 0. */
const char *undo_first(json_t *rows);
long long undo_number(json_t *rows);

/* The pattern for each column. $n is its name, $q its name as a string, $s its name in the spool, $p its place
 * there, and $c its collation. */
const char *undo_list(struct undo *u, const struct undo_columns *columns, const char *pattern,
                      const char *separator);

/* ---- The stream's values (values.c) -------------------------------------------------------- */

/* Binds a parameter for the next undo_call of sql. */
void undo_bind(struct undo *u, const char *sql, unsigned at, json_t *value);
json_t *undo_value_of(sqlite3_stmt *row, int column);

/* Of a value or a row. It is 0 only for NULL, which stands for "absent". */
long long undo_digest(json_t *value);
long long undo_row_digest(const struct undo_table *t, json_t *row); /* without its key */
struct undo_change undo_change_of(json_t *event, json_t *change);
bool undo_is_of_table(json_t *change); /* it creates, alters or drops a table that has rows */
bool undo_sets_column(const struct undo_change *c, const char *name);

/* ---- Tables (table.c) ---------------------------------------------------------------------- */

/* A map that ignores case. It begins as NULL, and borrows names and values. Put each name only once. */
void undo_map_put(void **map, const char *name, void *value);
void *undo_map_get(void *const *map, const char *name);

/* Fills temp.undo_schema, an indexed copy of sqlite_schema: the original would be scanned for each table. */
void undo_copy_schema(struct undo *u);

void undo_add_column(struct undo_columns *list, struct undo_column column);
const struct undo_column *undo_find_column(const struct undo_columns *list, const char *name);

/* Reads the columns that the table has now. t has only its names. */
void undo_read_columns(struct undo *u, struct undo_table *t);
void undo_table_close(struct undo_table *t);

/* NULL: the mistake has not changed it. */
struct undo_table *undo_find_table(const struct undo *u, const char *name);
bool undo_writes(const struct undo_table *t);
bool undo_has_only_rowid(const struct undo_table *t); /* and no declared key */

/* False if --table excludes the table that has this name today. */
bool undo_includes(const struct undo *u, const char *table);
const char *undo_chosen_table(const struct undo *u, unsigned i); /* the present name of that --table */

/* Refuses unless the table and its triggers are as they were at the mistake. If it has been followed through
 * migrations, old_name is its name at the mistake, and only the triggers count. */
void undo_compare_schema(struct undo *u, const char *table, const char *old_name);

/* True if the name occurs in a row of undo_schema that meets the condition. */
bool undo_schema_mentions(struct undo *u, const char *name, const char *condition);

/* An expression for "note (id=7)". column is a pattern for undo_list, such as "s.$s". */
const char *undo_row_name(struct undo *u, const struct undo_table *t, const char *column);

/* A subquery for these expressions over the row `m` that is at the address of `s`. */
const char *undo_look_up(struct undo *u, const struct undo_table *t, const char *expressions);

/* A condition: `m` is at the address of one of these images. */
const char *undo_is_among(struct undo *u, const struct undo_table *t, const char *images);

/* A pattern for undo_list: the column of `s` differs in type or bits from `other`, such as "m.$n". */
const char *undo_differs(struct undo *u, const struct undo_table *t, const char *other);

/* As undo_list, with the places that these columns have in t's spool. NULL: one of them is not stored. */
const char *undo_list_spooled(struct undo *u, const struct undo_table *t, const struct undo_columns *columns,
                              const char *pattern);

/* False if all values that these columns have in one image are also in the other one. */
bool undo_has_own_values(struct undo *u, const struct undo_table *t, const struct undo_columns *columns,
                         enum image image);

/* ---- 0. Migrations (migrations.c) ---------------------------------------------------------- */

void undo_read_migrations(struct undo *u, uint64_t newest);

/* Of the table that had this name after that transaction; NULL if it is gone. */
const char *undo_present_name(const struct undo *u, const char *name, long long txid);
const char *undo_present_column(const struct undo *u, const char *table, const char *column); /* as of the mistake */

/* Finds t's added columns, or refuses. False if it has had no migration. */
bool undo_follow_table(struct undo *u, struct undo_table *t, const char *old_name, long long txid);
long long undo_added_at(const struct undo_table *t, const char *column); /* 0: the mistake knew it */

/* Renames a change's columns to today's names, through the migrations compared so far. May refuse the undo. */
void undo_translate(struct undo *u, struct undo_change *c);
void undo_see_fill(const struct undo_table *t, const struct undo_change *c);
void undo_adopt_column(struct undo *u, const struct undo_table *t, const struct undo_column *c);

void undo_compare_successor(struct undo *u, struct undo_migration *m, bool must_be_same); /* successor.c */

/* ---- 1. The mistake ------------------------------------------------------------------------ */

/* download.c. The text is TXID or FIRST..LAST. */
bool undo_parse_range(const char *text, uint64_t *first, uint64_t *last);
void undo_download(struct undo *u);

/* spool.c */
void undo_spool_begin(struct undo *u);
void undo_spool_table(struct undo *u, struct undo_table *t);
const char *undo_spool_definition(struct undo *u, const struct undo_table *t, enum image image);
void undo_spool_change(struct undo *u, struct undo_table *t, const struct undo_change *c);
bool undo_lacks_key(const struct undo_table *t, const struct undo_change *c); /* only a rowid identifies its row */
long long undo_find_row(struct undo *u, const struct undo_table *t, const struct undo_change *c); /* its id, or 0 */
long long undo_count(struct undo *u); /* returns the number of rows to undo */

/* virtual.c: false unless t is a shadow table. Then it describes t, or refuses. */
bool undo_describe_shadow(struct undo *u, struct undo_table *t);
const char *undo_next_token(struct undo *u, const char **sql); /* without its quotes; moves on to the next one */

void undo_find_computed(struct undo *u, struct undo_table *t);              /* computed.c */
void undo_find_mistaken_columns(struct undo *u, const struct undo_table *t, const char *condition); /* merge.c */
void undo_find_references(struct undo *u);                                   /* foreign.c */

/* ---- 2. The history since ------------------------------------------------------------------ */

/* since.c: reads on, up to that transaction. */
void undo_read_since(struct undo *u, uint64_t txid);
void undo_read_history(struct undo *u, struct consumer *c, uint64_t from, uint64_t to);

/* parents.c */
void undo_watch_parents(struct undo *u);
void undo_see_parent(struct undo *u, const struct undo_reference *r, const struct undo_change *c);
void undo_see_child(struct undo_reference *r, const struct undo_change *c);

void undo_watch_ids(struct undo *u); /* ids.c */
void undo_see_id(struct undo *u, const char *table, const struct undo_change *c);

/* ---- 3. Conflicts -------------------------------------------------------------------------- */

/* conflicts.c. Adapts the spool to what has happened since; ROLLBACK takes that back. */
void undo_judge(struct undo *u);

/* Adds the rows of a check to u->conflicts. */
void undo_collect(struct undo *u, const char *subject, const char *sql);

/* False if there is no point in finding more. */
bool undo_add_conflict(struct undo *u, const char *id, const char *reason);

/* Leaves out the rows in u->conflicts, and those that then conflict; or refuses. */
void undo_settle_conflicts(struct undo *u);

/* Checks of the present values, which a script repeats. */
const char *undo_select_changed(struct undo *u, const struct undo_table *t);
const char *undo_select_taken(struct undo *u, const struct undo_table *t);

/* moved.c: rows that are skipped together. */
void undo_link_moved(struct undo *u, struct undo_table *t, long long id, const struct undo_change *c);
void undo_collect_moved(struct undo *u, const struct undo_table *t);

void undo_merge(struct undo *u, const struct undo_table *t); /* merge.c */
void undo_collect_new_parents(struct undo *u);               /* parents.c */
void undo_collect_guesses(struct undo *u);                   /* ids.c */

/* verify.c: refuses unless this SQLite writes the indexes as the application's does. A script gets a note. */
void undo_verify_indexes(struct undo *u);
const char *undo_open_past(struct undo *u, struct undo *past, uint64_t txid); /* returns why not, or NULL */
const char *undo_select_findings(struct undo *u, const struct undo_table *t, const char *schema);

/* order.c. `rows` selects the index's inputs under their names in the spool. */
bool undo_orders_differ(struct undo *u, const struct undo_index *index, unsigned rival, const char *rows);

/* ---- 4. The plan --------------------------------------------------------------------------- */

/* plan.c */
void undo_remember_schema(struct undo *u);
void undo_plan(struct undo *u);
struct undo_step *undo_add_step(struct undo *u, enum step_kind kind, const char *subject,
                                const char *sql);

/* A statement that gives new rowids to the before-images that meet the condition and whose rowid is taken. */
const char *undo_renumbering(struct undo *u, const struct undo_table *t, const char *condition);

/* Each is called twice: for the steps that run while the tables hold the after-images, and for those
 * that run once they hold the before-images. */
void undo_plan_indexes(struct undo *u, enum image held);      /* virtual.c */
void undo_plan_foreign_keys(struct undo *u, enum image held); /* foreign.c */

/* ---- 5. The end ---------------------------------------------------------------------------- */

/* run.c. Steps 2 to 4 without the write lock. It leaves a transaction open, in which the spool is adapted. */
void undo_rehearse(struct undo *u);

/* After a failure, undo_close rolls back. */
void undo_run(struct undo *u);
void undo_close(struct undo *u);

/* preview.c */
const char *undo_subject(struct undo *u); /* "transaction 7", or "transactions 7 to 9" */
void undo_preview(struct undo *u, FILE *f);
void undo_show_total(const struct undo *u, FILE *f, const char *heading);
void undo_show_skipped(struct undo *u, FILE *f, size_t most);
void undo_show_notes(struct undo *u);
json_t *undo_summary(const struct undo *u); /* in the form of the stream's; owned by the caller */

/* script.c */
void undo_print_script(struct undo *u);

/* The value of a query with one cell, as SQL. */
const char *undo_literal_of(struct undo *u, const char *query);

#endif
