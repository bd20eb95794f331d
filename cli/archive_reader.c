/* See archive_reader.h. */
#include "cli/archive_reader.h"

#include <stdlib.h>
#include <string.h>

#include "core/error.h"

int archive_reader_failed(const struct archive_reader *r, int rc)
{
    complain("%s", r->store.why);
    return rc == FLO_IO ? CLI_UNREACHABLE : CLI_REFUSED;
}

static int add_line(void *data, const char *db, unsigned number)
{
    struct archive_reader *r = data;

    if ((r->n & (r->n - 1)) == 0) {
        r->lines = must(realloc(r->lines, (2 * r->n + 1) * sizeof *r->lines));
    }
    snprintf(r->lines[r->n].db, sizeof r->lines->db, "%s", db);
    r->lines[r->n++].number = number;
    return FLO_OK;
}

static int compare_lines(const void *a, const void *b)
{
    const struct archived *x = a, *y = b;
    int order = strcmp(x->db, y->db);

    return order != 0 ? order : (x->number < y->number) - (x->number > y->number);
}

static void keep_only(struct archive_reader *r, const char *typed)
{
    char names[DB_MEANINGS][DB_NAME_MAX + 1];
    unsigned n_names = db_name_meanings(typed, names);
    size_t n = 0;

    for (unsigned k = 0; k < n_names && n == 0; k++) {
        for (size_t i = 0; i < r->n; i++) {
            if (strcmp(r->lines[i].db, names[k]) == 0) {
                r->lines[n++] = r->lines[i];
            }
        }
    }
    r->n = n;
}

int archive_reader_open(struct archive_reader *r, const char *url, const char *typed,
                        const struct args *a)
{
    const char *temporary = getenv("TMPDIR");
    struct archive_url parsed = {0};
    const char *wrong = archive_url_parse(url, &parsed);
    int rc;

    *r = (struct archive_reader){.url = url};
    store_init(&r->store, &parsed, &r->keys,
               temporary != NULL && temporary[0] != '\0' ? temporary : "/var/tmp");
    if (wrong != NULL ||
        (parsed.is_s3 && archive_keys_read(&r->keys, a->archive_keys != NULL ? a->archive_keys : "",
                                           r->store.why) != FLO_OK)) {
        complain("%s", wrong != NULL ? wrong : r->store.why);
        return CLI_USAGE;
    }
    rc = lines_list(&r->store, add_line, r);
    if (rc != FLO_OK) {
        return archive_reader_failed(r, rc);
    }
    if (typed != NULL) {
        keep_only(r, typed);
    }
    if (r->n == 0) {
        complain("%s has no database%s%s", url, typed != NULL ? " " : "s",
                 typed != NULL ? typed : "");
        return CLI_REFUSED;
    }
    qsort(r->lines, r->n, sizeof *r->lines, compare_lines);
    return CLI_OK;
}

void archive_reader_close(struct archive_reader *r)
{
    r->store.methods->close(&r->store);
    free(r->lines);
}

static void tell(void *data, const char *why)
{
    (void)data;
    complain("%s", why);
}

int archive_reader_take(struct archive_reader *r, size_t i, struct inventory *inv)
{
    int rc;

    *inv = (struct inventory){.complain = tell};
    line_init(&inv->line, &r->store, r->lines[i].db, r->lines[i].number);
    rc = inventory_take(inv);
    return rc == FLO_OK ? CLI_OK : archive_reader_failed(r, rc);
}

int archive_reader_draft(struct archive_reader *r, struct draft *d)
{
    if (draft_open(d, r->store.temporary) != FLO_OK) {
        fail_at(r->store.why, r->store.temporary);
        complain("%s; set TMPDIR to a folder with room for the database", r->store.why);
        return CLI_REFUSED;
    }
    return CLI_OK;
}
