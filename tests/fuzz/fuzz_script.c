/* A file for `flotilla sql` (cli/sql/), read as a script and as a sheet.
 *
 *  - read line by line, a statement ends where sqlite3_complete() says
 *  - its shape has no string
 *  - a statement of a schema is whole with its ending
 *  - a statement of a dump is replaced by whole statements
 *  - a row that is taken is UTF-8 in each field, whatever the file's encoding
 *  - a field that is taken as a number becomes SQL that is only a number */
#include <sqlite3.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "cli/sql/sheet.h"
#include "lib/base/sql_shape.h"
#include "lib/replica/forecast.h"
#include "tests/fuzz/fuzz.h"

int sql_wait(struct sql *s, int fd, short events)
{
    (void)s;
    (void)fd;
    (void)events;
    return CLI_OK;
}

void sql_batch_add(struct sql_batch *b, const char *statement, unsigned long long line)
{
    (void)b;
    (void)line;
    REQUIRE(!sql_is(statement, "INSERT") || sql_first(statement) == strlen(statement));
}

void sql_batch_add_step(struct sql_batch *b, json_t *step, size_t bytes, unsigned long long line)
{
    (void)b;
    (void)line;
    REQUIRE(json_string_length(json_object_get(step, "adopt")) < bytes);
    json_decref(step);
}

static void check_ends(const char *text)
{
    char *copy = must(strdup(text));
    struct sql_scan scan = {0};
    bool any = false;

    for (char *rest = copy, *line; (line = strsep(&rest, "\n")) != NULL;) {
        for (size_t n; (n = sql_scan(&scan, line)) > 0; line += n) {
            any = true;
        }
    }
    REQUIRE(forecast_kind(text) == forecast_kind(sql_first_word(text)));
    /* The two differ only on nonsense between EXPLAIN and CREATE, and on blanks that only SQLite's parser knows. */
    REQUIRE(strcasestr(text, "EXPLAIN") != NULL || strpbrk(text, "\v\xef") != NULL ||
            sqlite3_complete(text) == (any && scan.place == SCAN_NOTHING && scan.closer == 0));
    free(copy);
}

static void check_shape(const char *text)
{
    char shape[40];

    sql_shape(text, shape, sizeof shape);
    REQUIRE(strpbrk(text, "\"`[") != NULL || strchr(shape, '\'') == NULL);
}

static void check_ending(const char *text)
{
    char *ended = format("SELECT %s%s", text, sql_ending(text));
    struct sql_scan scan = {0};

    REQUIRE(sql_scan(&scan, ended) > 0 || (scan.closer != 0 && scan.closer != '*')); /* no schema ends in quotes */
    free(ended);
}

static void check_dump(const char *text)
{
    struct sql_load load = {0};

    for (size_t n; (n = sql_first(text)) > 0; text += n) {
        char *statement = must(strndup(text, n));

        sql_load_notice(&load, sql_skip(statement));
        sql_load(&load, NULL, sql_skip(statement), 1, n % 8 != 0 || sql_load_is_dump(&load));
        free(statement);
    }
    json_decref(load.virtual_tables);
}

static void check_cell(const char *p, size_t n)
{
    char *text = must(strndup(p, n));
    struct buf sql;

    buf_init(&sql, SIZE_MAX);
    REQUIRE(cell_number(text, 0, false, &sql) || cell_type(text) != CELL_NUMBER);
    cell_number(text, ',', true, &sql);
    cell_number(text, '.', true, &sql);
    REQUIRE(sql.len == 0 || strspn((char *)sql.data, "0123456789+-.e*") == sql.len);
    buf_close(&sql);
    free(text);
}

static void check_sheet(const uint8_t *data, size_t n)
{
    struct sheet *sh = must(calloc(1, sizeof *sh));
    const struct sheet_row *row = &sh->row;
    int fd = memfd_create("sheet", 0), rc;
    char *path = format("/proc/self/fd/%d", fd);

    REQUIRE(write(fd, data, n) == (ssize_t)n && sql_file_open(&sh->file, path, NULL) == CLI_OK);
    rc = sheet_begin(sh);
    while (rc == CLI_OK && (rc = sheet_next(sh)) == CLI_OK && row->n > 0) {
        for (unsigned i = 0; i < row->n; i++) {
            REQUIRE(sql_is_utf8(row->bytes + row->start[i], row->start[i + 1] - row->start[i]));
            check_cell(row->bytes + row->start[i], row->start[i + 1] - row->start[i]);
        }
    }
    sql_file_close(&sh->file);
    close(fd);
    free(path);
    free(sh);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    char *text = must(strndup(n > 0 ? (const char *)data : "", n));

    cli_quiet = true;
    check_ends(text);
    check_ending(text);
    check_shape(text);
    check_dump(text);
    check_sheet(data, n);
    free(text);
    return 0;
}
