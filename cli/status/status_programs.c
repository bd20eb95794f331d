/* See status_programs.h. */
#include "cli/status/status_programs.h"

#include <stdlib.h>
#include <string.h>

/* Followers repeat what their leader has told them, and a deposed leader has an older term. */
static long long rank(json_t *status)
{
    if (!json_is_array(json_at(status, "programs"))) {
        return -1;
    }
    return json_number(status, "leader.id", 0) != 0 ? json_number(status, "term", 0) : 0;
}

json_t *programs_better_source(json_t *a, json_t *b)
{
    return rank(b) > rank(a) || (rank(b) == rank(a) && json_flag(b, "is_leader")) ? b : a;
}

json_t *programs_among(const struct fetch *f, unsigned n)
{
    json_t *best = NULL;

    for (unsigned i = 0; i < n; i++) {
        best = programs_better_source(best, f[i].json);
    }
    return json_at(best, "programs");
}

json_t *programs_find(json_t *programs, const char *name)
{
    for (size_t i = 0; i < json_array_size(programs); i++) {
        json_t *p = json_array_get(programs, i);

        if (strcmp(json_text(p, "name", ""), name) == 0) {
            return p;
        }
    }
    return NULL;
}

bool programs_have_problem(json_t *programs)
{
    for (size_t i = 0; i < json_array_size(programs); i++) {
        if (json_flag(json_array_get(programs, i), "problem")) {
            return true;
        }
    }
    return false;
}

static void write_one(FILE *f, const char *before, json_t *p)
{
    say(f, "%sProgram %s %s\n", before, json_text(p, "name", "?"), json_text(p, "summary", "?"));
    if (json_flag(p, "problem")) {
        say(f, "  %s\n", json_text(p, "remedy", ""));
    }
}

void programs_write(FILE *f, json_t *programs)
{
    for (size_t i = 0; i < json_array_size(programs); i++) {
        write_one(f, i == 0 ? "\n" : "", json_array_get(programs, i));
    }
}

/* "1,3": one word, for awk. */
static void add_nodes(struct table *t, enum colour colour, json_t *nodes)
{
    char *text = must(strdup(""));

    for (size_t i = 0; i < json_array_size(nodes); i++) {
        char *longer = format("%s%s%lld", text, i > 0 ? "," : "", json_integer_value(json_array_get(nodes, i)));

        free(text);
        text = longer;
    }
    table_cell(t, text[0] != '\0' ? colour : COLOUR_NONE, "%s", text);
    free(text);
}

static void add_row(struct table *t, json_t *p)
{
    const char *state = json_text(p, "state", "?");
    enum colour colour = strcmp(state, "running") == 0 ? COLOUR_GOOD : COLOUR_WARN;
    long long node = json_number(p, "node", 0);

    table_cell(t, COLOUR_NONE, "%s", json_text(p, "name", "?"));
    table_cell(t, json_flag(p, "problem") ? COLOUR_BAD : colour, "%s", state);
    if (node != 0) {
        table_cell(t, COLOUR_NONE, "%lld", node);
    } else {
        table_cell(t, COLOUR_NONE, "%s", "");
    }
    add_nodes(t, COLOUR_NONE, json_at(p, "standby"));
    add_nodes(t, COLOUR_WARN, json_at(p, "failed"));
}

void programs_show_table(json_t *programs)
{
    static const char *const headers[] = {"PROGRAM", "STATE", "NODE", "STANDBY", "FAILED"};
    struct table t;

    table_init(&t, 5, headers);
    for (size_t i = 0; i < json_array_size(programs); i++) {
        add_row(&t, json_array_get(programs, i));
    }
    table_print(&t, stdout);
    table_close(&t);
    for (size_t i = 0; i < json_array_size(programs); i++) {
        if (json_flag(json_array_get(programs, i), "problem")) {
            write_one(stdout, "\n", json_array_get(programs, i));
        }
    }
}
