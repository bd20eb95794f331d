/* Reading histories; the format is drawn in history.h. */
#include "cli/checker/history.h"

#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/base/mem.h"

#define DESCRIBE_MAX 400 /* bytes of an operation's own fields */

void history_open(struct history *h, size_t max)
{
    *h = (struct history){.max = max};
}

void history_close(struct history *h)
{
    for (size_t i = 0; i < h->n; i++) {
        json_decref(h->ops[i].fields);
    }
    for (size_t i = 0; i < h->n_files; i++) {
        free(h->files[i]);
    }
    free(h->ops);
    free(h->files);
    *h = (struct history){.max = h->max};
}

static int refuse(struct history *h, int rc, unsigned file, unsigned line,
                  const char *fmt, ...)
    __attribute__((format(printf, 5, 6)));

static int refuse(struct history *h, int rc, unsigned file, unsigned line,
                  const char *fmt, ...)
{
    char what[256];
    va_list ap;

    va_start(ap, fmt);
    vsnprintf(what, sizeof what, fmt, ap);
    va_end(ap);
    snprintf(h->error, sizeof h->error, "%.200s:%u: %s", h->files[file], line,
             what);
    return rc;
}

/* ---- One line ----------------------------------------------------------- */

static bool parse_outcome(const char *s, enum outcome *o)
{
    static const char *const names[] = {"ok", "failed", "unknown"};

    for (unsigned i = 0; i < 3; i++) {
        if (strcmp(s, names[i]) == 0) {
            *o = (enum outcome)i;
            return true;
        }
    }
    return false;
}

/* "17" */
static bool parse_txid(const json_t *j, struct operation *op)
{
    const char *s = json_string_value(j);
    char *end;

    op->has_txid = j != NULL && !json_is_null(j);
    if (!op->has_txid) {
        return true;
    }
    if (s == NULL || !isdigit((unsigned char)s[0])) {
        return false;
    }
    errno = 0;
    op->txid = strtoull(s, &end, 10);
    return errno == 0 && *end == '\0' && op->txid < INT64_MAX;
}

/* Takes the fields of the envelope out of op->fields. */
static int parse_envelope(struct history *h, struct operation *op)
{
    json_int_t process, number, start, end = HISTORY_NEVER, node = 0;
    const char *outcome;
    json_t *txid = NULL;
    json_error_t e;
    int local = 0, fresh = 0;

    if (json_unpack_ex(op->fields, &e, 0,
                       "{s:I,s:I,s:s,s:I,s?I,s:s,s?I,s?b,s?b,s?o}", "process",
                       &process, "op", &number, "kind", &op->kind, "start_ns",
                       &start, "end_ns", &end, "outcome", &outcome, "node",
                       &node, "local", &local, "fresh", &fresh, "txid", &txid) != 0) {
        return refuse(h, FLO_INVALID, op->file, op->line, "%s", e.text);
    }
    if (!parse_outcome(outcome, &op->outcome)) {
        return refuse(h, FLO_INVALID, op->file, op->line,
                      "outcome must be ok, failed or unknown");
    }
    if (!parse_txid(txid, op)) {
        return refuse(h, FLO_INVALID, op->file, op->line,
                      "txid must be a decimal number in a string");
    }
    if (process < 0 || number < 0 || node < 0 || node > UINT32_MAX ||
        start < 0 || end < start ||
        (op->outcome != OUTCOME_UNKNOWN && end == HISTORY_NEVER)) {
        return refuse(h, FLO_INVALID, op->file, op->line,
                      "process, op, node, start_ns <= end_ns: one of them is "
                      "out of range or missing");
    }
    op->process = (uint64_t)process;
    op->number = (uint64_t)number;
    op->node = (unsigned)node;
    op->local = local != 0 || fresh != 0;
    op->fresh = fresh != 0;
    op->start_ns = start;
    op->end_ns = op->outcome == OUTCOME_UNKNOWN ? HISTORY_NEVER : end;
    return FLO_OK;
}

static int read_line(struct history *h, const char *text, unsigned line)
{
    struct operation op = {.file = (unsigned)h->n_files - 1, .line = line};
    size_t n = strlen(text);
    json_error_t e;
    int rc;

    if (n == 0 || text[n - 1] != '\n') {
        return refuse(h, FLO_INVALID, op.file, line,
                      "the line is cut off, has a NUL byte or more than %u "
                      "bytes; write each operation whole",
                      HISTORY_LINE_MAX);
    }
    if (h->n == h->max) {
        return refuse(h, FLO_TOOBIG, op.file, line,
                      "more than %zu operations; judge a shorter history",
                      h->max);
    }
    op.fields = json_loadb(text, n, JSON_REJECT_DUPLICATES | JSON_ALLOW_NUL,
                           &e);
    if (op.fields == NULL) {
        return refuse(h, FLO_INVALID, op.file, line, "%s", e.text);
    }
    rc = parse_envelope(h, &op);
    if (rc != FLO_OK) {
        json_decref(op.fields);
        return rc;
    }
    h->ops = mem_grow(h->ops, h->n, &h->cap, sizeof *h->ops);
    h->ops[h->n++] = op;
    return FLO_OK;
}

/* ---- Files -------------------------------------------------------------- */

int history_read(struct history *h, FILE *f, const char *name)
{
    char *text = mem_zero(HISTORY_LINE_MAX + 2, 1);
    unsigned line = 0;
    int rc = FLO_OK;

    h->files = mem_grow(h->files, h->n_files, &h->cap_files,
                        sizeof *h->files);
    h->files[h->n_files++] = must(strdup(name));
    while (rc == FLO_OK && fgets(text, HISTORY_LINE_MAX + 2, f) != NULL) {
        line++;
        rc = read_line(h, text, line);
    }
    if (rc == FLO_OK && ferror(f)) {
        rc = refuse(h, FLO_IO, (unsigned)h->n_files - 1, line + 1, "%s",
                    strerror(errno));
    }
    free(text);
    return rc;
}

int history_read_file(struct history *h, const char *path)
{
    FILE *f = fopen(path, "re");
    int rc;

    if (f == NULL) {
        snprintf(h->error, sizeof h->error, "%.200s: %s", path,
                 strerror(errno));
        return FLO_IO;
    }
    rc = history_read(h, f, path);
    fclose(f);
    return rc;
}

/* ---- All of it ---------------------------------------------------------- */

static int by_process(const void *a, const void *b)
{
    const struct operation *x = a, *y = b;

    if (x->process != y->process) {
        return x->process < y->process ? -1 : 1;
    }
    return (x->number > y->number) - (x->number < y->number);
}

static int by_start(const void *a, const void *b)
{
    const struct operation *x = a, *y = b;

    if (x->start_ns != y->start_ns) {
        return x->start_ns < y->start_ns ? -1 : 1;
    }
    return by_process(a, b);
}

int history_finish(struct history *h)
{
    if (h->n == 0) {
        return FLO_OK;
    }
    qsort(h->ops, h->n, sizeof *h->ops, by_process);
    for (size_t i = 1; i < h->n; i++) {
        const struct operation *a = &h->ops[i - 1], *b = &h->ops[i];

        if (a->process != b->process) {
            continue;
        }
        if (a->number == b->number) {
            return refuse(h, FLO_INVALID, b->file, b->line,
                          "op %" PRIu64 " of process %" PRIu64
                          " is also in %.100s:%u",
                          b->number, b->process, h->files[a->file], a->line);
        }
        if (b->start_ns < a->start_ns ||
            (a->outcome != OUTCOME_UNKNOWN && b->start_ns < a->end_ns)) {
            return refuse(h, FLO_INVALID, b->file, b->line,
                          "op %" PRIu64 " of process %" PRIu64
                          " begins before op %" PRIu64 " (%.100s:%u) ended; "
                          "a process does one thing at a time",
                          b->number, b->process, a->number,
                          h->files[a->file], a->line);
        }
    }
    qsort(h->ops, h->n, sizeof *h->ops, by_start);
    return FLO_OK;
}

/* ---- For people --------------------------------------------------------- */

/* The fields of the kind, shortened. */
static char *own_fields(const struct operation *op)
{
    static const char *const envelope[] = {"process", "op",   "kind",
                                           "start_ns", "end_ns", "outcome",
                                           "node",    "txid", "local", "fresh"};
    json_t *copy = must(json_copy(op->fields));
    char *s;

    for (size_t i = 0; i < sizeof envelope / sizeof envelope[0]; i++) {
        json_object_del(copy, envelope[i]);
    }
    s = must(json_dumps(copy, 0));
    json_decref(copy);
    if (strlen(s) > DESCRIBE_MAX) {
        size_t n = DESCRIBE_MAX;

        while (((unsigned char)s[n] & 0xc0) == 0x80) {
            n--; /* not inside a UTF-8 character */
        }
        memcpy(s + n, "...", 4);
    }
    return s;
}

char *history_describe(const struct history *h, const struct operation *op)
{
    static const char *const outcomes[] = {"ok", "failed", "unknown"};
    double start = (double)(op->start_ns - h->ops[0].start_ns) / 1e6;
    double end = (double)(op->end_ns - h->ops[0].start_ns) / 1e6;
    char *fields = own_fields(op), *text = NULL;
    size_t n;
    FILE *f = must(open_memstream(&text, &n));

    fprintf(f, "process %" PRIu64 " op %" PRIu64, op->process, op->number);
    if (op->node != 0) {
        fprintf(f, " on node %u", op->node);
    }
    if (op->end_ns == HISTORY_NEVER) {
        fprintf(f, ", from %.6f ms, ", start);
    } else {
        fprintf(f, ", %.6f to %.6f ms, ", start, end);
    }
    fprintf(f, "%s%s", op->fresh ? "fresh, " : op->local ? "local, " : "", outcomes[op->outcome]);
    if (op->has_txid) {
        fprintf(f, ", txid %" PRIu64, op->txid);
    }
    fprintf(f, ": %s (%s:%u)", fields, h->files[op->file], op->line);
    fclose(f);
    free(fields);
    return must(text);
}
