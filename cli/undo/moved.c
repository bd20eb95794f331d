/* A row whose key changes appears as one deleted row and one created row. Skipping only one of them would lose or
 * duplicate it. So the two are linked if they are in one transaction, and have the same hidden rowid or the same
 * values outside the key. Without a key, VACUUM also moves rows onto each other, which appears as updates.
 *
 * undo_links has a row for each such image: its id, which image it is, and a hash of what it may share. */
#include <xxhash.h>

#include "cli/undo/undo.h"

static void add_link(struct undo *u, long long id, enum image image, const long long shared[3])
{
    undo_call(u, "INSERT OR IGNORE INTO undo_links VALUES (?, ?, ?)", "iii",
              (long long)XXH64(shared, 3 * sizeof *shared, 0), (long long)image, id);
}

void undo_link_moved(struct undo *u, struct undo_table *t, long long id, const struct undo_change *c)
{
    bool is_update = c->images[BEFORE] != NULL && c->images[AFTER] != NULL;

    if (c->images[AFTER] == NULL) { /* deletions come first */
        t->deleted_at = c->txid;
    }
    t->may_have_moved_rows |= c->images[BEFORE] == NULL && t->deleted_at == c->txid && !t->has_hidden_rowid;
    for (enum image image = BEFORE; image <= AFTER && (!is_update || undo_has_only_rowid(t)); image++) {
        if (c->images[image] == NULL) {
            continue;
        }
        add_link(u, id, image, (long long[]){t->number, c->txid, undo_row_digest(t, c->images[image])});
        if (t->has_hidden_rowid && !undo_has_only_rowid(t)) {
            add_link(u, id, image, (long long[]){t->number, c->txid, undo_digest(json_object_get(c->json, "rowid"))});
        }
    }
}

void undo_collect_moved(struct undo *u, const struct undo_table *t)
{
    for (enum image image = BEFORE; image <= AFTER; image++) {
        undo_collect(u, t->target, undo_text(u,
            "WITH reached(id, link) AS (SELECT id, NULL FROM undo_skipped "
            "UNION SELECT NULL, l.link FROM reached r CROSS JOIN undo_links l ON l.id = r.id "
            "  WHERE (SELECT 1 FROM undo_links WHERE link = l.link AND image = 1 - l.image) "
            "UNION SELECT l.id, NULL FROM reached r CROSS JOIN undo_links l ON l.link = r.link) "
            "SELECT s.id, %s || ' may be a skipped row under another key' FROM temp.%s s "
            "WHERE s.id IN (SELECT id FROM reached)", undo_row_name(u, t, "s.$s"), t->spool[image]));
    }
}
