/* Does the order of some rows depend on whether the application has replaced NOCASE?
 *
 * Its collation cannot be asked, so the rows are sorted by each of the usual replacements, the *rivals*. */
#include <locale.h>
#include <wctype.h>

#include "cli/undo/undo.h"

static int lower(uint16_t unit)
{
    static locale_t unicode;

    if (unicode == NULL) {
        unicode = newlocale(LC_CTYPE_MASK, "C.UTF-8", NULL);
    }
    if (unit >= 0xd800 && unit < 0xe000) { /* surrogates come last, as their characters do in UTF-8 */
        return unit + 0x10000;
    }
    if (unicode == NULL) { /* Latin-1 has to do */
        return unit >= 0xc0 && unit < 0xdf ? unit + 0x20 : (int)towlower(unit);
    }
    return (int)towlower_l(unit, unicode);
}

static int upper(uint16_t unit)
{
    return unit >= 'a' && unit <= 'z' ? unit - 'a' + 'A' : unit;
}

static int without_accent(uint16_t unit)
{
    static const char from_sharp_s[] = "saaaaaaaceeeeiiiidnooooo/ouuuuyty";
    int c = lower(unit);

    return c >= 0xdf && c <= 0xff ? from_sharp_s[c - 0xdf] : c;
}

static struct rival
{
    int (*fold)(uint16_t unit);
    const char *pattern; /* for GLOB: the texts that it can order differently */
} rivals[UNDO_RIVALS] = {{lower, "*[^ -~]*"}, {upper, "*[[-`]*"}, {without_accent, "*[À-ÿ]*"}};

static int compare(void *data, int a_bytes, const void *a, int b_bytes, const void *b)
{
    const struct rival *rival = data;

    for (int i = 0; i < a_bytes / 2 && i < b_bytes / 2; i++) {
        int order = rival->fold(((const uint16_t *)a)[i]) - rival->fold(((const uint16_t *)b)[i]);

        if (order != 0) {
            return order;
        }
    }
    return a_bytes - b_bytes;
}

bool undo_orders_differ(struct undo *u, const struct undo_index *index, unsigned rival, const char *rows)
{
    const char *its_order = "NULL", *matters = "0";

    for (unsigned i = 0; i < index->inputs.n; i++) {
        const struct undo_column *c = &index->inputs.of[i];
        bool is_nocase = sqlite3_stricmp(c->collation, "NOCASE") == 0;

        its_order = undo_text(u, "%s, c%u COLLATE \"%w\"", its_order, c->place, is_nocase ? "undo_rival" : c->collation);
        if (is_nocase) {
            matters = undo_text(u, "%s OR c%u GLOB %Q", matters, c->place, rivals[rival].pattern);
        }
    }
    if (index->inputs.n == 0 || undo_number(undo_query(u, "SELECT 1 FROM (%s) WHERE %s LIMIT 1", rows, matters)) == 0) {
        return false;
    }
    if (sqlite3_create_collation(u->db, "undo_rival", SQLITE_UTF16_ALIGNED, &rivals[rival], compare) != SQLITE_OK) {
        undo_fail(u, index->name);
    }
    return undo_number(undo_query(u, "SELECT 1 FROM (SELECT rank() OVER (ORDER BY %s) <> rank() OVER (ORDER BY %s) "
                                     "AS differs FROM (%s)) WHERE differs LIMIT 1",
                                  undo_list(u, &index->inputs, "$s COLLATE $c", ", "), its_order, rows)) > 0;
}
