/* flotilla verify, the nodes' part; see verify_nodes.h.
 *
 * For each database, until its nodes can be compared or the time is up:
 *
 *   1. GET /status of all nodes: two checksums at one txid are a difference,
 *      whatever comes later; the same position everywhere is equality. With
 *      that it ends if no pages are to be read
 *   2. otherwise all nodes are asked at once for the position (HEAD) or the
 *      pages (GET) of /_db/NAME/pages as of one transaction: the newest; while
 *      writers go on, one that will be there in LEAD_MS, so that no node is
 *      beyond it before it was asked
 *   3. a node that is not there in time, or already beyond: begin again
 *
 * The hashes are computed by each node from what it has stored now, so each
 * node's sum over all pages has to be the checksum of the position, too: that
 * tells which node is wrong, even if all were.
 *
 * A node can find its corrupt page during an attempt that then fails. It repairs the page, and the
 * next attempt finds all pages equal. So the nodes' counts of corrupt pages are watched, too.
 *
 * An element of the result:
 *
 *   name, result       "identical", "differ", "timed_out"
 *   txid, page_size, pages
 *   pages_read         whether pages were compared, or positions only
 *   nodes              [{id, http, leads, txid, checksum, pages_checksum,
 *                        found_corrupt_page, unrepaired_page, unreadable_pages}];
 *                        what is not known is null
 *   differing_pages    how many
 *   differences        [{page, hashes: {"ID": 16 digits, "unreadable" or
 *                        "absent"}}], the first COMPARE_NAMED_MAX
 *   note               why it timed out, or the pages were not compared; or
 *                        that they are equal again; or null */
#include "cli/verify/verify_nodes.h"

#include <stdlib.h>
#include <string.h>

#include "cli/base/databases.h"
#include "cli/base/fetch.h"
#include "cli/verify/page_stream.h"
#include "cli/base/roster.h"
#include "cli/base/targets.h"

#define TIMEOUT_S 30
#define PAUSE_MS 100
#define LEAD_MS 300
#define GONE (-1) /* no exit code: the database is left out */

struct place
{
    bool there, good;
    uint64_t txid, checksum;
    long long unrepaired_page; /* 0: none */
    long long corrupt_pages;   /* how many the node has found so far */
    char state[24];
};

struct verify
{
    struct targets t;
    struct fetch f[MEMBERS_MAX]; /* the newest /status of each */
    bool fetched;
    CURLM *streams;
    uint64_t sampled_ms; /* when all of them had answered; 0: not all have */
    long long id[MEMBERS_MAX];
    bool pages, wants_all;
    unsigned timeout_s;
};

struct database
{
    const char *name;
    struct place at[MEMBERS_MAX];
    uint64_t newest; /* of at */
    uint64_t seen_ms, seen_newest;
    double per_ms; /* transactions */
    struct stream_answer answer[MEMBERS_MAX];
    struct page_compare cmp;
    bool aligned, compared; /* answer, cmp count */
    bool gave_up;           /* an attempt to compare has failed */
    bool found_corrupt[MEMBERS_MAX]; /* the node's corrupt_pages rose during the comparison */
    bool contradicted; /* there were two checksums at one txid */
    bool differ;       /* the answers or pages differ, or a node reports a corrupt page */
};

/* ---- The nodes ----------------------------------------------------------- */

static void forget(struct verify *v)
{
    if (v->fetched) {
        targets_forget(&v->t, v->f);
    }
    v->fetched = false;
}

static int sample(struct verify *v)
{
    int rc = CLI_OK;

    forget(v);
    targets_ask(&v->t, "/status", v->f);
    roster_complete(&v->t, v->f, FETCH_CONNECT_MS);
    v->t.is_exact = true; /* the nodes must not change during a comparison */
    v->fetched = true;
    for (unsigned i = 0; i < v->t.n; i++) {
        if (v->f[i].code != 200 || !json_is_object(v->f[i].json)) {
            complain("verify: %s: %s", v->t.http[i],
                     v->f[i].code == 0 ? v->f[i].error
                                       : json_text(v->f[i].json, "error.message", "it does not answer like a node"));
            rc = CLI_UNREACHABLE;
        }
    }
    if (rc == CLI_OK && v->wants_all && !databases_complete(v->f, v->t.n)) {
        rc = CLI_UNREACHABLE;
    }
    v->sampled_ms = rc == CLI_OK ? now_ms() : 0;
    return rc;
}

/* Of many databases, only this one is asked for again. */
static int sample_one(struct verify *v, const char *name)
{
    if (v->sampled_ms == 0 || !databases_are_left_out(v->f[0].json)) {
        return sample(v);
    }
    (void)databases_find(v->f, v->t.n, name);
    v->sampled_ms = now_ms();
    return CLI_OK;
}

static bool is_asked(const struct verify *v, long long id)
{
    for (unsigned i = 0; i < v->t.n; i++) {
        if (v->id[i] == id) {
            return true;
        }
    }
    return false;
}

/* A node that is compared with itself is always equal; one that is left out is
 * not vouched for. */
static int check_nodes(struct verify *v)
{
    json_t *members = json_at(v->f[0].json, "members");

    for (unsigned i = 0; i < v->t.n; i++) {
        long long id = json_number(v->f[i].json, "node_id", 0);

        if (is_asked(v, id)) {
            complain("verify: %s is node %lld, which is listed twice",
                     v->t.http[i], id);
            return CLI_USAGE;
        }
        v->id[i] = id;
    }
    for (size_t i = 0; i < json_array_size(members); i++) {
        long long id = json_number(json_array_get(members, i), "id", 0);

        if (!is_asked(v, id)) {
            complain("verify: node %lld is a member, and was not asked", id);
        }
    }
    return CLI_OK;
}

/* ---- Where a database is ------------------------------------------------- */

static void read_places(const struct verify *v, struct database *d)
{
    uint64_t now = v->sampled_ms, newest = 0;

    for (unsigned i = 0; i < v->t.n; i++) {
        json_t *x = json_database(v->f[i].json, d->name);
        const char *state = json_text(x, "state", "?");
        bool stuck = strcmp(state, "stuck") == 0;
        long long corrupt_pages = json_number(x, "corrupt_pages", 0);

        if (v->pages && d->gave_up && corrupt_pages > d->at[i].corrupt_pages) {
            d->found_corrupt[i] = true;
        }
        d->at[i] = (struct place){
            .there = x != NULL,
            .good = stuck || strcmp(state, "good") == 0,
            .unrepaired_page = json_number(x, "unrepaired_page", 0),
            .corrupt_pages = corrupt_pages,
            .txid = strtoull(json_text(x, "txid", "0"), NULL, 10),
            .checksum = strtoull(json_text(x, "checksum", "0"), NULL, 16)};
        snprintf(d->at[i].state, sizeof d->at[i].state, "%s", state);
        newest = d->at[i].txid > newest ? d->at[i].txid : newest;
    }
    if (d->seen_ms != 0 && now > d->seen_ms && newest >= d->seen_newest) {
        d->per_ms =
            (double)(newest - d->seen_newest) / (double)(now - d->seen_ms);
    }
    d->seen_ms = now;
    d->newest = d->seen_newest = newest;
}

static bool contradict(const struct verify *v, const struct database *d)
{
    for (unsigned i = 0; i < v->t.n; i++) {
        for (unsigned k = 0; k < i; k++) {
            if (d->at[i].good && d->at[k].good &&
                d->at[i].txid == d->at[k].txid &&
                d->at[i].checksum != d->at[k].checksum) {
                return true;
            }
        }
    }
    return false;
}

static bool all_good(const struct verify *v, const struct database *d)
{
    for (unsigned i = 0; i < v->t.n; i++) {
        if (!d->at[i].there || !d->at[i].good) {
            return false;
        }
    }
    return true;
}

/* A replica that waits for its repair cannot be read. The comparison itself can cause that: the fastest
 * node finds its corrupt page and asks a slower one, which then finds its own. */
static bool has_unrepaired_page(const struct verify *v, const struct database *d)
{
    for (unsigned i = 0; i < v->t.n; i++) {
        if (d->at[i].unrepaired_page != 0) {
            return true;
        }
    }
    return false;
}

/* It was dropped meanwhile. */
static bool is_gone(const struct verify *v, const struct database *d)
{
    for (unsigned i = 0; i < v->t.n; i++) {
        if (d->at[i].there) {
            return false;
        }
    }
    return true;
}

static bool agree(const struct verify *v, const struct database *d)
{
    for (unsigned i = 0; i < v->t.n; i++) {
        if (d->at[i].txid != d->at[0].txid) {
            return false;
        }
    }
    return all_good(v, d);
}

/* ---- Comparing ----------------------------------------------------------- */

/* All nodes were at one position; is it the same content? */
static void judge(const struct verify *v, struct database *d)
{
    for (unsigned i = 0; i < v->t.n; i++) {
        const struct stream_answer *a = &d->answer[i];

        if (a->checksum != d->answer[0].checksum ||
            a->bytes != d->answer[0].bytes ||
            a->page_size != d->answer[0].page_size) {
            d->differ = true;
        }
        if (d->compared && d->cmp.node[i].sum != a->checksum) {
            d->differ = true;
        }
    }
    d->differ = d->differ || (d->compared && d->cmp.n_differ > 0);
}

/* False: they could not be brought to one position. */
static bool compare(const struct verify *v, struct database *d)
{
    uint64_t lead = d->per_ms > 0 ? (uint64_t)(d->per_ms * LEAD_MS) + 1 : 0;

    if (!all_good(v, d)) {
        return false;
    }
    if (!stream_compare(v->streams, v->t.http, v->t.n, d->name, d->newest + lead,
                        v->pages, &d->cmp, d->answer)) {
        d->gave_up = true;
        return false;
    }
    d->aligned = true;
    d->compared = v->pages;
    judge(v, d);
    return true;
}

static bool is_different(const struct database *d)
{
    for (unsigned i = 0; i < MEMBERS_MAX; i++) {
        if (d->found_corrupt[i]) {
            return true;
        }
    }
    return d->contradicted || d->differ;
}

/* A node may have finished reading for an earlier attempt only after the last sample. */
static int look_for_repairs(struct verify *v, struct database *d)
{
    int rc;

    if (!v->pages || !d->gave_up || is_different(d)) {
        return CLI_OK;
    }
    rc = sample_one(v, d->name);
    if (rc == CLI_OK) {
        read_places(v, d);
    }
    return rc;
}

/* Asking again would not give the user more rights. Complains. */
static bool is_refused(const struct verify *v, const struct database *d)
{
    for (unsigned i = 0; i < v->t.n; i++) {
        const struct stream_answer *a = &d->answer[i];

        if (a->code == 401 || a->code == 403) {
            complain("verify: %s was not compared, because node %lld does not let you read it%s%s", db_label(d->name),
                     v->id[i], a->error[0] != '\0' ? ": " : "", a->error);
            return true;
        }
    }
    return false;
}

/* CLI_OK: judged; is_different() says how. CLI_TIMEOUT, CLI_UNREACHABLE, CLI_REFUSED: not,
 * and no contradiction was seen. */
static int judge_database(struct verify *v, struct database *d)
{
    uint64_t deadline = now_ms() + (uint64_t)v->timeout_s * 1000;

    for (bool first = true;; first = false) {
        /* A status lists all databases: one for each would take quadratic time. */
        int rc = first && v->sampled_ms != 0 ? CLI_OK : sample_one(v, d->name);

        if (rc != CLI_OK) {
            return is_different(d) ? CLI_OK : rc;
        }
        read_places(v, d);
        d->contradicted = d->contradicted || contradict(v, d);
        if (!v->pages && (d->contradicted || agree(v, d))) {
            return CLI_OK;
        }
        if (!first && is_gone(v, d)) {
            return GONE;
        }
        /* The rate is known, or nobody seems to write. */
        if ((!first || agree(v, d)) && compare(v, d)) {
            return look_for_repairs(v, d);
        }
        if (is_refused(v, d)) {
            return is_different(d) ? CLI_OK : CLI_REFUSED;
        }
        if (!first && now_ms() >= deadline) {
            d->differ = has_unrepaired_page(v, d);
            return is_different(d) ? CLI_OK : CLI_TIMEOUT;
        }
        if (!first || now_ms() - v->sampled_ms < PAUSE_MS) {
            sleep_ms(PAUSE_MS);
        }
    }
}

/* ---- The result ---------------------------------------------------------- */

static void add(char **list, char *item)
{
    char *longer = (*list)[0] != '\0' ? format("%s; %s", *list, item)
                                      : format("%s", item);

    free(*list);
    free(item);
    *list = longer;
}

/* Who keeps the nodes from being compared; malloc'd. */
static char *who_lags(const struct verify *v, const struct database *d)
{
    char *text = must(strdup(""));

    for (unsigned i = 0; i < v->t.n; i++) {
        const struct place *p = &d->at[i];

        if (!p->there) {
            add(&text, format("node %lld does not have it", v->id[i]));
        } else if (p->unrepaired_page != 0) {
            add(&text, format("node %lld: page %lld is corrupt", v->id[i], p->unrepaired_page));
        } else if (!p->good) {
            add(&text, format("node %lld: %s", v->id[i], p->state));
        } else if (p->txid < d->newest) {
            add(&text, format("node %lld is at %llu, %llu behind", v->id[i],
                              (unsigned long long)p->txid,
                              (unsigned long long)(d->newest - p->txid)));
        }
    }
    for (unsigned i = 0; i < v->t.n; i++) {
        if (d->answer[i].error[0] != '\0') {
            add(&text, format("node %lld: %s", v->id[i], d->answer[i].error));
        }
    }
    return text;
}

/* What else there is to say; malloc'd, or NULL. */
static char *note_of(const struct verify *v, const struct database *d, int rc)
{
    if (rc == CLI_TIMEOUT || (!d->aligned && (v->pages || d->differ))) {
        return who_lags(v, d);
    }
    return d->compared && !d->differ && d->contradicted
               ? format("the nodes reported different checksums for one transaction, but their "
                        "pages are now equal")
               : NULL;
}

static json_t *hex_json(uint64_t n)
{
    char text[20];

    snprintf(text, sizeof text, "%016llx", (unsigned long long)n);
    return must(json_string(text));
}

static json_t *node_json(const struct verify *v, const struct database *d,
                         unsigned i)
{
    const struct compare_node *c = &d->cmp.node[i];
    uint64_t txid = d->aligned ? d->answer[i].txid : d->at[i].txid;
    long long unrepaired = d->at[i].unrepaired_page;
    char text[24];

    snprintf(text, sizeof text, "%llu", (unsigned long long)txid);
    return must(json_pack(
        "{s:I, s:s, s:b, s:s, s:o, s:o, s:b, s:o, s:o}", "id", (json_int_t)v->id[i],
        "http", v->t.http[i], "leads", json_flag(v->f[i].json, "is_leader"),
        "txid", text, "checksum",
        hex_json(d->aligned ? d->answer[i].checksum : d->at[i].checksum),
        "pages_checksum", d->compared ? hex_json(c->sum) : json_null(),
        "found_corrupt_page", d->found_corrupt[i],
        "unrepaired_page", unrepaired != 0 ? json_integer(unrepaired) : json_null(),
        "unreadable_pages",
        d->compared ? json_integer((json_int_t)c->n_unreadable)
                    : json_null()));
}

static json_t *difference_json(const struct verify *v,
                               const struct page_difference *x)
{
    json_t *hashes = must(json_object());

    for (unsigned i = 0; i < v->t.n; i++) {
        const struct page_seen *s = &x->seen[i];
        char id[24];

        snprintf(id, sizeof id, "%lld", v->id[i]);
        json_object_set_new(hashes, id,
                            s->what == SEEN_HASH ? hex_json(s->hash)
                            : s->what == SEEN_UNREADABLE
                                ? json_string("unreadable")
                                : json_string("absent"));
    }
    return must(json_pack("{s:I, s:o}", "page", (json_int_t)x->pgno, "hashes",
                          hashes));
}

static json_t *differences_json(const struct verify *v,
                                const struct database *d)
{
    json_t *list = must(json_array());

    for (uint64_t i = 0; d->compared && i < d->cmp.n_differ &&
                         i < COMPARE_NAMED_MAX;
         i++) {
        json_array_append_new(list, difference_json(v, &d->cmp.differ[i]));
    }
    return list;
}

static json_t *result_json(const struct verify *v, const struct database *d,
                           int rc)
{
    json_t *nodes = must(json_array());
    json_t *x = json_database(v->f[0].json, d->name);
    char *note = note_of(v, d, rc);
    char txid[24];
    json_t *out;

    for (unsigned i = 0; i < v->t.n; i++) {
        json_array_append_new(nodes, node_json(v, d, i));
    }
    snprintf(txid, sizeof txid, "%llu",
             (unsigned long long)(d->aligned ? d->answer[0].txid : d->newest));
    out = must(json_pack(
        "{s:s, s:s, s:s, s:I, s:I, s:b, s:o, s:I, s:o, s:s?}", "name", d->name,
        "result",
        rc != CLI_OK      ? "timed_out"
        : is_different(d) ? "differ"
                          : "identical",
        "txid", txid, "page_size", (json_int_t)json_number(x, "page_size", 0),
        "pages",
        d->compared ? (json_int_t)d->cmp.n_compared
                    : (json_int_t)json_number(x, "pages", 0),
        "pages_read", d->compared, "nodes", nodes, "differing_pages",
        (json_int_t)(d->compared ? d->cmp.n_differ : 0), "differences",
        differences_json(v, d), "note", note));
    free(note);
    return out;
}

/* ---- All databases ------------------------------------------------------- */

/* What a node knows, and is not in the list yet. */
static void add_names(json_t *names, json_t *status, const char *only)
{
    json_t *list = json_at(status, "databases");

    for (size_t i = 0; i < json_array_size(list); i++) {
        const char *name = json_text(json_array_get(list, i), "name", "");

        if (only == NULL || strcmp(only, name) == 0) {
            json_object_set_new(names, name, json_true());
        }
    }
}

/* A difference outweighs what is not known. */
static int worse(int a, int b)
{
    return a == CLI_REFUSED || b == CLI_REFUSED ? CLI_REFUSED
           : b != CLI_OK                        ? b
                                                : a;
}

static int judge_all(struct verify *v, json_t *names, json_t *out)
{
    const char *name;
    json_t *unused;
    int all = CLI_OK;

    json_object_foreach(names, name, unused)
    {
        struct database d = {.name = name};
        int rc = judge_database(v, &d);

        if (rc == GONE) {
            continue;
        }
        all = worse(all, rc == CLI_OK && is_different(&d) ? CLI_REFUSED : rc);
        if (rc == CLI_OK || rc == CLI_TIMEOUT) {
            json_array_append_new(out, result_json(v, &d, rc));
        }
        if (d.compared) {
            compare_close(&d.cmp);
        }
    }
    return all;
}

static int begin(struct verify *v, const struct args *a, json_t *names)
{
    const char *only = NULL;
    int rc = args_timeout(a, "verify", &v->timeout_s);

    if (rc == CLI_OK) {
        rc = targets_find(&v->t, a);
    }
    if (rc == CLI_OK) {
        rc = sample(v);
    }
    if (rc == CLI_OK) {
        rc = check_nodes(v);
    }
    if (rc != CLI_OK) {
        return rc;
    }
    if (a->database != NULL) {
        only = databases_find(v->f, v->t.n, a->database);
    }
    for (unsigned i = 0; i < v->t.n; i++) {
        add_names(names, v->f[i].json, only != NULL ? only : a->database);
    }
    if (a->database != NULL && json_object_size(names) == 0) {
        complain("verify: no node knows a database %s", a->database);
        return CLI_USAGE;
    }
    return CLI_OK;
}

int verify_nodes(const struct args *a, json_t **databases)
{
    struct verify v = {.pages = a->pages, .wants_all = a->database == NULL, .timeout_s = TIMEOUT_S};
    json_t *names = must(json_object());
    int rc = begin(&v, a, names);

    if (rc == CLI_OK) {
        *databases = must(json_array());
        v.streams = must(curl_multi_init());
        rc = judge_all(&v, names, *databases);
        curl_multi_cleanup(v.streams);
    }
    if (rc == CLI_REFUSED && json_array_size(*databases) == 0) { /* an empty list would say that there is no database */
        json_decref(*databases);
        *databases = NULL;
    }
    if (rc == CLI_UNREACHABLE) {
        targets_blame_source(&v.t);
    }
    json_decref(names);
    forget(&v);
    targets_close(&v.t);
    return rc;
}
