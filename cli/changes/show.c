/* Changes as text; see show.h. */
#include "cli/changes/show.h"

#include <stdlib.h>
#include <string.h>

#include "cli/sql/sql.h"
#include "lib/base/moment.h"
#include "lib/base/plain_text.h"

#define VALUE_CHARS 200

static void show_name(FILE *f, const char *name)
{
    char *plain = format("%s", name);

    plain_text(plain, '?');
    fputs(plain, f);
    free(plain);
}

static void show_quoted(FILE *f, const char *prefix, const char *text)
{
    char *start = sql_format("%!.*s", VALUE_CHARS, text), *quoted = sql_format("%Q", start);
    char *rest = quoted;

    fputs(prefix, f);
    while (rest != NULL) {
        show_name(f, strsep(&rest, "\n"));
        fputs(rest != NULL ? "\\n" : "", f);
    }
    fputs(text[strlen(start)] != '\0' ? "…" : "", f);
    free(quoted);
    free(start);
}

static void show_value(FILE *f, json_t *v)
{
    if (json_is_string(v)) {
        show_quoted(f, "", json_string_value(v));
    } else if (json_at(v, "blob") != NULL) {
        show_quoted(f, "X", json_text(v, "blob", ""));
    } else if (json_at(v, "text") != NULL) {
        show_quoted(f, "text X", json_text(v, "text", ""));
    } else {
        char *text = sql_value(v);

        if (json_is_real(v) && strtod(text, NULL) != json_real_value(v)) {
            fprintf(f, "%.17g", json_real_value(v));
        } else {
            show_name(f, text != NULL ? text : "NULL");
        }
        free(text);
    }
}

/* The columns of row that differ from those of `known`, which may be NULL. */
static void show_columns(FILE *f, const char *separator, json_t *row, json_t *known)
{
    const char *name;
    json_t *v;

    json_object_foreach(row, name, v) {
        json_t *old = json_object_get(known, name);

        if (json_equal(old, v)) {
            continue;
        }
        fputs(separator, f);
        separator = ", ";
        show_name(f, name);
        fputc('=', f);
        if (old != NULL) {
            show_value(f, old);
            fputs(" -> ", f);
        }
        show_value(f, v);
    }
}

void show_change(FILE *f, json_t *change)
{
    json_t *before = json_at(change, "before"), *after = json_at(change, "after");
    json_t *key = json_at(change, "key");
    json_t *said = json_object_get(key, "rowid") == NULL ? key : NULL; /* a column may have that name, too */

    fputs("  ", f);
    if (strcmp(json_text(change, "op", ""), "schema") == 0) {
        fputs("schema: ", f);
        show_name(f, json_text(change, "type", "?"));
        fputc(' ', f);
        show_name(f, json_text(change, "name", "?"));
        if (json_is_null(after)) {
            fputs(" dropped", f);
        } else {
            fputs(json_is_null(before) ? " created: " : " altered: ", f);
            show_value(f, after);
            fputs(json_flag(change, "reset") ? "; all its rows are listed again" : "", f);
        }
    } else {
        show_name(f, json_text(change, "table", "?"));
        if (json_is_null(after)) {
            show_columns(f, ": deleted ", key, NULL);
            show_columns(f, ": ", before, said);
        } else {
            show_columns(f, json_is_null(before) ? ": created " : ": updated ", key, NULL);
            show_columns(f, ": ", after, json_is_null(before) ? said : before);
        }
    }
    fputc('\n', f);
}

void show_unknown_table(const char *name)
{
    complain("no such table: %s; check the spelling after --table", name != NULL ? name : "?");
}

char *format_txids(json_t *event)
{
    const char *first = json_text(event, "first_txid", "");

    return format("%s%s%s", first, first[0] != '\0' ? "-" : "", json_text(event, "txid", "?"));
}

char *format_author(json_t *event)
{
    const char *label = json_text(event, "label", "");

    return format(label[0] != '\0' ? "%s [%s]" : "%s%s", json_text(event, "by", ""), label);
}

char *format_event_time(json_t *event)
{
    enum { DATE = sizeof "2026-12-22" - 1 };
    const char *time = json_text(event, "time", "");
    char now[MOMENT_TIME_BYTES];

    if (strlen(time) <= DATE) {
        return format("-");
    }
    if (strncmp(time, moment_exact_time(wall_us(), now), DATE) == 0) {
        return format("%.8s", time + DATE + 1);
    }
    return format("%.*s %.8s", DATE, time, time + DATE + 1);
}

char *format_summary(json_t *tables)
{
    static const char *const kinds[] = {"created", "updated", "deleted"};
    char *text = NULL;
    size_t i, size;
    FILE *f = must(open_memstream(&text, &size));
    json_t *table;

    json_array_foreach(tables, i, table) {
        const char *separator = ":";

        fputs(i > 0 ? "; " : "", f);
        show_name(f, json_text(table, "table", "?"));
        if (json_number(table, "schema", 0) > 0) {
            fputs(": schema changed", f);
            separator = ",";
        }
        for (size_t k = 0; k < sizeof kinds / sizeof *kinds; k++) {
            char *number = sql_format("%,lld", json_number(table, kinds[k], 0));

            if (strcmp(number, "0") != 0) {
                fprintf(f, "%s %s %s", separator, number, kinds[k]);
                separator = ",";
            }
            free(number);
        }
    }
    return must(fclose(f) == 0 ? text : NULL);
}
