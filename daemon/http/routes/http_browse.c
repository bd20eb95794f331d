/* GET /databases: one screen of the page's table, searched and sorted.
 *
 * One pass over the catalog keeps the first ROWS after a cursor, so a request needs no memory and opens
 * no database. The cursor is "KEY:NAME" of a row, and stays valid if that row is dropped. */
#include <inttypes.h>
#include <jansson.h>
#include <locale.h>
#include <stdlib.h>
#include <string.h>
#include <wchar.h>
#include <wctype.h>

#include "daemon/base/node.h"
#include "daemon/clients/db_status.h"
#include "daemon/db/db.h"
#include "daemon/http/commands.h"
#include "daemon/http/http.h"
#include "daemon/http/http_routes.h"
#include "daemon/http/status_json.h"

#define ROWS 20
#define FOLDED_MAX (DB_EXACT_MAX + 2) /* a longer search is cut, and still matches nothing */

enum column { BY_STATE, BY_NAME, BY_SIZE, BY_TXID, N_COLUMNS };
static const char *const columns[N_COLUMNS] = {"state", "name", "size", "txid"};

struct place
{
    uint64_t key;
    const char *name; /* decides between equal keys */
};

struct screen
{
    const struct node *node;
    wchar_t search[FOLDED_MAX];
    enum column column;
    bool descends;
    struct place after; /* without a name: from the start */
    unsigned n_sick_peers;
    const struct peer *sick_peers[PEERS_MAX];
    size_t n_matches, n_before;
    unsigned n;
    struct place rows[ROWS + 1];
};

static const char *argument(const struct http_request *req, const char *name, const char *otherwise)
{
    const char *value = MHD_lookup_connection_value(req->c, MHD_GET_ARGUMENT_KIND, name);

    return value != NULL && value[0] != '\0' ? value : otherwise;
}

/* Appends the text without its case. Going through upper case makes σ and ς, or i and İ, the same. */
static void fold(const char *text, wchar_t out[FOLDED_MAX])
{
    static locale_t unicode;

    unicode = unicode != NULL ? unicode : newlocale(LC_CTYPE_MASK, "C.UTF-8", NULL);
    locale_t before = uselocale(unicode);
    mbstate_t state = {0};
    wchar_t *c = out + wcslen(out);

    for (size_t n; *text != '\0' && c < out + FOLDED_MAX - 1; text += n, c++) {
        *c = (unsigned char)*text;
        n = *c < 0x80 ? 1 : mbrtowc(c, text, strnlen(text, 4), &state);
        n = n <= 4 ? n : 1;
        *c = (wchar_t)towlower(towupper((wint_t)*c));
    }
    *c = L'\0';
    uselocale(before);
}

static bool read_arguments(const struct http_request *req, struct screen *s)
{
    const char *sort = argument(req, "sort", "state"), *after = argument(req, "after", NULL);
    char *end;

    *s = (struct screen){.node = req->node, .descends = sort[0] == '-'};
    fold(argument(req, "search", ""), s->search);
    while (s->column < N_COLUMNS && strcmp(sort + s->descends, columns[s->column]) != 0) {
        s->column++;
    }
    if (after != NULL) {
        s->after.key = strtoull(after, &end, 10);
        if (*end != ':') {
            return false;
        }
        s->after.name = end + 1;
    }
    return s->column < N_COLUMNS;
}

static bool is_sick_on(const struct peer *p, const char *name, enum db_health health)
{
    return health == DB_DESYNCED || strcmp(p->troubles.stuck, catalog_label(p->node->catalog, name)) == 0;
}

/* Usually there is none, which saves a search in each member's report for every row. */
static void find_sick_peers(const struct peers *peers, struct screen *s)
{
    for (const struct peer *p = peers->list; p < peers->list + peers->n; p++) {
        for (unsigned i = 0; p->link != NULL && i < p->n_dbs; i++) {
            if (is_sick_on(p, p->dbs[i].name, p->dbs[i].health)) {
                s->sick_peers[s->n_sick_peers++] = p;
                break;
            }
        }
    }
}

static bool is_sick_anywhere(const struct screen *s, const struct db_row *row)
{
    for (unsigned i = 0; i < s->n_sick_peers; i++) {
        const struct peer_db *copy = peer_report(s->sick_peers[i], row->name, row_life(row));

        if (copy != NULL && is_sick_on(s->sick_peers[i], row->name, copy->health)) {
            return true;
        }
    }
    return db_status_is_sick(s->node, row);
}

static uint64_t key_of(const struct screen *s, struct db_row *row)
{
    db_update_row(row);
    switch (s->column) {
        case BY_STATE:
            return !is_sick_anywhere(s, row);
        case BY_SIZE:
            return (uint64_t)row->n_pages * row->page_size;
        case BY_TXID:
            return row->fsm.txid;
        default:
            return 0;
    }
}

static bool precedes(const struct screen *s, struct place a, struct place b)
{
    int order = a.key != b.key ? (a.key < b.key ? -1 : 1) : strcmp(db_label(a.name), db_label(b.name));

    if (order == 0) {
        order = strcmp(a.name, b.name);
    }
    return s->descends ? order > 0 : order < 0;
}

/* People also search for the whole name of a file. */
static bool matches(const struct screen *s, const char *name)
{
    wchar_t folded[FOLDED_MAX] = L"";

    fold(db_label(name), folded);
    if (wcsstr(folded, s->search) != NULL) {
        return true;
    }
    fold(db_ending(name), folded);
    return wcscmp(folded, s->search) == 0;
}

static void select_rows(const struct node *n, struct screen *s)
{
    size_t total = n->catalog->rows.n;

    if (total > 0 && s->column == BY_STATE) {
        find_sick_peers(n->peers, s);
    }
    for (size_t i = 0; i < total; i++) { /* in the screen's direction, so that few rows move */
        struct db_row *row = catalog_at(n->catalog, s->descends ? total - 1 - i : i);
        struct place place = {.name = row->name};
        unsigned at = s->n;

        if (s->search[0] != L'\0' && !matches(s, row->name)) {
            continue;
        }
        s->n_matches++;
        place.key = key_of(s, row);
        if (s->after.name != NULL && !precedes(s, s->after, place)) {
            s->n_before++;
            continue;
        }
        for (; at > 0 && precedes(s, place, s->rows[at - 1]); at--) {
            s->rows[at] = s->rows[at - 1];
        }
        s->rows[at] = place;
        s->n += s->n < ROWS;
    }
}

static json_t *copy_json(uint32_t node, uint64_t txid, enum db_health health, bool is_sick)
{
    return json_pack("{s:I, s:o, s:s, s:b}", "node", (json_int_t)node, "txid",
                     health != DB_UNKNOWN ? json_sprintf("%" PRIu64, txid) : json_null(), "health",
                     db_health_name(health), "sick", is_sick);
}

static json_t *row_json(const struct node *n, const struct db_row *row)
{
    json_t *copies = json_array(), *v;
    struct db_status d;

    db_status_of(n, row, &d);
    json_array_append_new(copies, copy_json(n->settings.id, d.position.txid, d.verdict.health,
                                            condition_is_sick(d.verdict.condition)));
    for (unsigned i = 0; i < n->peers->n; i++) {
        const struct peer *p = &n->peers->list[i];
        struct peer_db copy;

        if (p->link != NULL) {
            bool is_known = row_on_peer(p, row, false, &copy);
            enum db_health health = is_known ? copy.health : DB_UNKNOWN;

            json_array_append_new(copies, copy_json(p->id, copy.position.txid, health, is_sick_on(p, row->name, health)));
        }
    }
    v = status_database_json(&d);
    json_object_set_new(v, "copies", copies);
    return v;
}

enum MHD_Result http_browse(struct http_request *req, const char *path, const char *name, const char *method)
{
    const struct node *n = req->node;
    json_t *list, *next = json_null();
    struct screen s;

    (void)path, (void)name, (void)method;
    if (!read_arguments(req, &s)) {
        return http_reply_error(req->c, MHD_HTTP_BAD_REQUEST, "bad_request",
                                "sort must be state, name, size or txid, with a leading - to reverse it; "
                                "after must be the \"next\" of an earlier answer", NULL);
    }
    select_rows(n, &s);
    list = json_array();
    for (unsigned i = 0; i < s.n; i++) {
        json_array_append_new(list, row_json(n, catalog_find(n->catalog, s.rows[i].name)));
    }
    if (s.n_before + s.n < s.n_matches) {
        next = json_sprintf("%" PRIu64 ":%s", s.rows[ROWS - 1].key, s.rows[ROWS - 1].name);
    }
    return http_reply_json(req->c, MHD_HTTP_OK,
                           json_pack("{s:o, s:I, s:I, s:o, s:o?}", "databases", list, "matches", (json_int_t)s.n_matches,
                                     "offset", (json_int_t)s.n_before, "next", next, "dir",
                                     json_string(http_site(req->http)->dir)), NULL);
}
