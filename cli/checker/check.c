/* Verdicts, and the list of checkers; see check.h. */
#include "cli/checker/check.h"

#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/base/mem.h"

const struct checker checkers[] = {
    {"replay", "sql", check_replay},
    {"list-append", "list-append", check_list_append},
    {"register", "register", check_register},
    {"bank", "bank", check_bank},
    {"set", "set", check_set},
    {"counter", "counter", check_counter},
    {NULL, NULL, NULL},
};

void verdict_init(struct verdict *v, const char *checker)
{
    *v = (struct verdict){.checker = checker};
}

void verdict_close(struct verdict *v)
{
    for (size_t i = 0; i < v->n_found && i < VERDICT_FINDINGS_MAX; i++) {
        free(v->findings[i].text);
    }
    free(v->note);
    *v = (struct verdict){.checker = v->checker};
}

const char *verdict_word(const struct verdict *v)
{
    static const char *const words[] = {"valid", "invalid", "undecided"};

    return words[v->judgement];
}

void verdict_add(struct verdict *v, const char *anomaly, char *text)
{
    v->judgement = JUDGED_INVALID;
    if (v->n_found++ < VERDICT_FINDINGS_MAX) {
        v->findings[v->n_found - 1] = (struct finding){anomaly, text};
    } else {
        free(text);
    }
}

void verdict_op(struct verdict *v, const struct history *h,
                const struct operation *op, const char *anomaly,
                const char *fmt, ...)
{
    char *what, *who;
    va_list ap;

    va_start(ap, fmt);
    what = format_list(fmt, ap);
    va_end(ap);
    who = history_describe(h, op);
    verdict_add(v, anomaly, format("%s\n  %s", what, who));
    free(what);
    free(who);
}

void verdict_undecided(struct verdict *v, const char *fmt, ...)
{
    va_list ap;

    if (v->judgement == JUDGED_VALID) {
        v->judgement = JUDGED_UNDECIDED;
    }
    if (v->note == NULL) {
        va_start(ap, fmt);
        v->note = format_list(fmt, ap);
        va_end(ap);
    }
}

int verdict_malformed(struct verdict *v, const struct history *h,
                      const struct operation *op, const char *fmt, ...)
{
    char *what;
    va_list ap;

    va_start(ap, fmt);
    what = format_list(fmt, ap);
    va_end(ap);
    free(v->note);
    v->note = format("%s:%u: %s", h->files[op->file], op->line, what);
    v->judgement = JUDGED_UNDECIDED;
    free(what);
    return FLO_INVALID;
}

int operation_function(const struct operation *op, const char *const *names)
{
    const char *f = json_string_value(json_object_get(op->fields, "f"));

    for (int i = 0; f != NULL && names[i] != NULL; i++) {
        if (strcmp(f, names[i]) == 0) {
            return i;
        }
    }
    return -1;
}

bool operation_is(const struct operation *op, const char *kind)
{
    return strcmp(op->kind, kind) == 0;
}

bool operation_flag(const struct operation *op, const char *name)
{
    return json_is_true(json_object_get(op->fields, name));
}
