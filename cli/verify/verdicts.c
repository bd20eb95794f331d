/* A list of verdicts; see verdicts.h. */
#include "cli/verify/verdicts.h"

#include <stdio.h>

#include "cli/base/cli.h"
#include "cli/base/fetch.h"

struct verdict *verdicts_new(struct verdicts *all)
{
    return all->n < VERDICTS_MAX ? &all->list[all->n++] : must(NULL);
}

void verdicts_close(struct verdicts *all)
{
    for (unsigned i = 0; i < all->n; i++) {
        verdict_close(&all->list[i]);
    }
    all->n = 0;
}

int verdicts_exit_code(const struct verdicts *all)
{
    int rc = CLI_OK;

    for (unsigned i = 0; i < all->n; i++) {
        if (all->list[i].judgement == JUDGED_INVALID) {
            return CLI_REFUSED;
        }
        if (all->list[i].judgement == JUDGED_UNDECIDED) {
            rc = CLI_TIMEOUT;
        }
    }
    return rc;
}

static unsigned n_kept(const struct verdict *v)
{
    return v->n_found < VERDICT_FINDINGS_MAX ? (unsigned)v->n_found
                                             : VERDICT_FINDINGS_MAX;
}

static json_t *verdict_json(const struct verdict *v)
{
    json_t *findings = must(json_array());

    for (unsigned k = 0; k < n_kept(v); k++) {
        json_array_append_new(
            findings,
            must(json_pack("{s:s,s:s}", "anomaly", v->findings[k].anomaly,
                           "text", v->findings[k].text)));
    }
    return must(json_pack("{s:s,s:s,s:I,s:I,s:s?,s:o}", "checker", v->checker,
                          "verdict", verdict_word(v), "judged",
                          (json_int_t)v->n_judged, "found",
                          (json_int_t)v->n_found, "note", v->note, "findings",
                          findings));
}

json_t *verdicts_json(const struct verdicts *all)
{
    json_t *list = must(json_array());

    for (unsigned i = 0; i < all->n; i++) {
        json_array_append_new(list, verdict_json(&all->list[i]));
    }
    return list;
}

static void show_findings(const struct verdict *v)
{
    for (unsigned k = 0; k < n_kept(v); k++) {
        say(stdout, "\n%s: %s\n%s\n", v->checker, v->findings[k].anomaly,
            v->findings[k].text);
    }
    if (v->n_found > n_kept(v)) {
        printf("\n%s: and %zu more\n", v->checker, v->n_found - n_kept(v));
    }
}

void verdicts_show(const struct verdicts *all)
{
    static const char *const headers[] = {"CHECKER", "VERDICT", "JUDGED",
                                          "FOUND", "NOTE"};
    static const enum colour colours[] = {COLOUR_GOOD, COLOUR_BAD, COLOUR_WARN};
    struct table t;

    table_init(&t, 5, headers);
    for (unsigned i = 0; i < all->n; i++) {
        const struct verdict *v = &all->list[i];

        table_cell(&t, COLOUR_NONE, "%s", v->checker);
        table_cell(&t, colours[v->judgement], "%s", verdict_word(v));
        table_cell(&t, COLOUR_NONE, "%zu", v->n_judged);
        table_cell(&t, COLOUR_NONE, "%zu", v->n_found);
        table_cell(&t, COLOUR_NONE, "%s", v->note != NULL ? v->note : "");
    }
    table_print(&t, stdout);
    table_close(&t);
    for (unsigned i = 0; i < all->n; i++) {
        show_findings(&all->list[i]);
    }
}
