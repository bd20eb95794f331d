/* What an archive has: the lines in its rosters, and its folders. See archive_reader.h. */
#include "cli/backup/archive_reader.h"

#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/files.h"
#include "cli/base/own_node.h"
#include "cli/base/own_sqlite.h"
#include "lib/base/clock.h"

#define CLUSTERS_ROOM ((size_t)2 * CLUSTERS_MAX) /* some may have lost their rosters */
#define ROSTER_TRIES 3
#define FIRST_COPY_US (10 * SECOND_US) /* the total wait for first copies that are on their way */
#define FIRST_COPY_PAUSE_MS 250

int archive_exit_code(int rc)
{
    return rc == FLO_IO ? CLI_UNREACHABLE : CLI_REFUSED;
}

int archive_draft(struct store *s, struct draft *d)
{
    if (draft_open(d, s->temporary) != FLO_OK) {
        fail_at(s->why, s->temporary);
        return add_reason(s->why, FLO_INVALID, "; set TMPDIR to a folder with room for the database");
    }
    return FLO_OK;
}

/* ---- Clusters ------------------------------------------------------------------------------ */

const char *archive_cluster_id(const struct archived_cluster *c, char out[CLUSTER_ID_BYTES])
{
    snprintf(out, CLUSTER_ID_BYTES, c->id != 0 ? "%016" PRIx64 : "unknown", c->id);
    return out;
}

bool archive_knows_all(const struct archived_cluster *c)
{
    if (c->id == 0 || (c->is_listed && c->roster.is_complete)) {
        return true;
    }
    complain("databases may be missing: cluster %016" PRIx64 " %s", c->id,
             c->is_listed ? "has not sent all of them yet"
                          : "has no readable list of them in " ROSTER_FOLDER);
    return false;
}

static struct archived_cluster *cluster_of(struct archive_reader *r, uint64_t id)
{
    for (size_t i = 0; i < r->n_clusters; i++) {
        if (r->clusters[i].id == id) {
            return &r->clusters[i];
        }
    }
    if (r->n_clusters == CLUSTERS_ROOM) {
        complain("%s has the folders of too many clusters: choose one with --folder", r->url);
        exit(CLI_REFUSED);
    }
    r->clusters[r->n_clusters].id = id;
    return &r->clusters[r->n_clusters++];
}

/* ---- Finding the lines --------------------------------------------------------------------- */

static void add_line(void *data, const char *db, const struct label *label)
{
    struct archive_reader *r = data;
    struct archived_line *l;

    if ((r->n & (r->n - 1)) == 0) {
        r->lines = must(realloc(r->lines, (2 * r->n + 1) * sizeof *r->lines));
    }
    l = &r->lines[r->n++];
    *l = (struct archived_line){.cluster = cluster_of(r, label->cluster), .inv.label = *label};
    snprintf(l->db, sizeof l->db, "%s", db);
    l->cluster->has_inherited |= label->is_inherited;
}

static int add_folder(void *data, const char *db, struct line_id id)
{
    add_line(data, db, &(struct label){.id = id});
    return FLO_OK;
}

/* FLO_NOTFOUND: a new leader has just replaced one. */
static int read_rosters(struct archive_reader *r)
{
    struct roster_names names;
    int rc = rosters_list(&r->store, &names);

    r->n = 0;
    for (unsigned i = 0; i < names.n && rc == FLO_OK; i++) {
        struct archived_cluster *c = cluster_of(r, names.of[i].cluster);

        rc = roster_read(&r->store, names.of[i], &c->roster, add_line, r);
        c->is_listed = rc == FLO_OK;
        if (rc == FLO_CORRUPT) {
            complain("%s", r->store.why);
            rc = FLO_OK;
        }
    }
    return rc;
}

static int compare_folders(const struct archived_line *x, const struct archived_line *y)
{
    int order = strcmp(x->db, y->db);

    return order != 0 ? order : line_id_order(x->inv.label.id, y->inv.label.id);
}

/* Of one folder, what a roster says comes first. */
static int compare_lines(const void *a, const void *b)
{
    const struct archived_line *x = a, *y = b;
    int order = compare_folders(x, y);

    return order != 0 ? order : (x->cluster->id == 0) - (y->cluster->id == 0);
}

/* The rosters are read first: whatever they name is in the archive by then. */
static int find_lines(struct archive_reader *r)
{
    size_t n = 0;
    int rc = FLO_NOTFOUND;

    for (unsigned i = 0; i < ROSTER_TRIES && rc == FLO_NOTFOUND; i++) {
        rc = read_rosters(r);
    }
    if (rc != FLO_OK || (rc = lines_list(&r->store, add_folder, r)) != FLO_OK || r->n == 0) {
        return rc;
    }
    qsort(r->lines, r->n, sizeof *r->lines, compare_lines);
    for (size_t i = 0; i < r->n; i++) {
        if (n > 0 && r->lines[i].cluster->id == 0 &&
            compare_folders(&r->lines[n - 1], &r->lines[i]) == 0) {
            r->lines[n - 1].cluster->has_folders = true;
        } else {
            r->lines[n++] = r->lines[i];
        }
    }
    r->n = n;
    return FLO_OK;
}

/* ---- Those that were asked for ------------------------------------------------------------- */

typedef bool line_test(const struct archived_line *l, const char *text);

static bool has_name(const struct archived_line *l, const char *db)
{
    return strcmp(l->db, db) == 0;
}

static bool has_folder(const struct archived_line *l, const char *folder)
{
    struct line line;

    line_init(&line, NULL, l->db, l->inv.label.id);
    return strcmp(line.name, folder) == 0;
}

static bool counts(const struct archived_line *l, const char *unused)
{
    (void)unused;
    return l->counts;
}

/* False, and nothing changes, if no line would be left. */
static bool keep_only(struct archive_reader *r, line_test *passes, const char *text)
{
    size_t n = 0;

    while (n < r->n && !passes(&r->lines[n], text)) {
        n++;
    }
    if (n == r->n) {
        return false;
    }
    n = 0;
    for (size_t i = 0; i < r->n; i++) {
        if (passes(&r->lines[i], text)) {
            r->lines[n] = r->lines[i];
            r->lines[n].inv.line.db = r->lines[n].db;
            n++;
        } else {
            inventory_close(&r->lines[i].inv);
        }
    }
    r->n = n;
    return true;
}

static bool keep_database(struct archive_reader *r, const char *typed)
{
    char names[DB_MEANINGS][DB_NAME_MAX + 1];
    unsigned n = db_name_meanings(typed, names);

    for (unsigned i = 0; i < n; i++) {
        if (keep_only(r, has_name, names[i])) {
            return true;
        }
    }
    return false;
}

/* A cluster that was being upgraded also has the databases that only its leaders of ffbe68a knew. */
static bool keep_cluster(struct archive_reader *r, const char *id)
{
    const struct archived_cluster *c = r->clusters;
    char text[CLUSTER_ID_BYTES];

    while (c < r->clusters + r->n_clusters && strcmp(archive_cluster_id(c, text), id) != 0) {
        c++;
    }
    if (c == r->clusters + r->n_clusters) {
        return false;
    }
    for (size_t first = 0, end; first < r->n; first = end) {
        bool is_live = false;

        end = archive_next_name(r, first);
        for (const struct archived_line *l = r->lines + first; l < r->lines + end; l++) {
            is_live |= l->cluster == c && l->inv.label.state == LINE_OPEN;
        }
        for (struct archived_line *l = r->lines + first; l < r->lines + end; l++) {
            l->counts = l->cluster == c ||
                        (l->cluster->id == 0 && (l->rc != FLO_OK || (c->has_inherited && !is_live)));
        }
    }
    return keep_only(r, counts, NULL);
}

static void tell(void *data, const char *why)
{
    (void)data;
    complain("%s", why);
}

/* A running cluster labels a new database's line before it sends the first copy. */
static bool awaits_first_copy(const struct inventory *inv, const struct label *listed)
{
    return listed->txid == 0 && inv->has_label && inv->label.cluster != 0 &&
           inv->label.state == LINE_OPEN && inv->label.is_written && inv->copies.n == 0;
}

static int take_line(void *reader, size_t i, struct store *s)
{
    struct archive_reader *r = reader;
    struct archived_line *l = &r->lines[i];
    const struct label listed = l->inv.label;

    for (;;) {
        int rc;

        l->inv = (struct inventory){.label = listed, .complain = tell};
        line_init(&l->inv.line, s, l->db, listed.id);
        rc = inventory_take(&l->inv);
        if (rc != FLO_OK || !awaits_first_copy(&l->inv, &listed) ||
            uptime_us() - r->opened_at > FIRST_COPY_US) {
            return rc;
        }
        inventory_close(&l->inv);
        sleep_ms(FIRST_COPY_PAUSE_MS);
    }
}

static void line_taken(void *reader, size_t i, int rc, const char *why)
{
    struct archive_reader *r = reader;
    struct archived_line *l = &r->lines[i];

    l->rc = rc;
    l->inv.line.store = &r->store;
    l->cluster = cluster_of(r, l->inv.label.cluster);
    l->inv.is_too_young = l->inv.label.txid > 0 &&
                          l->inv.label.dropped_us > l->cluster->roster.expired_us &&
                          l->inv.label.dropped_us > wall_us() - l->cluster->roster.keep_us;
    l->cluster->has_folders |= l->inv.bytes > 0;
    l->cluster->has_inherited |= l->inv.label.is_inherited;
    if (rc != FLO_OK) {
        complain("%s", why);
    }
}

/* Some servers still list a folder whose files are gone. */
static bool is_a_line(const struct archived_line *l, const char *unused)
{
    (void)unused;
    return l->rc != FLO_OK || l->cluster->id != 0 || l->inv.has_label || l->inv.label.txid > 0;
}

static int lacks(const struct archive_reader *r, const char *what, const char *which)
{
    complain("%s has no %s%s", r->url, what, which);
    return CLI_REFUSED;
}

static const char *setting_of(const struct fetch *f, const char *name)
{
    json_t *settings = json_at(f->json, "settings");
    size_t i = 0;

    while (strcmp(json_text(json_array_get(settings, i), "name", name), name) != 0) {
        i++;
    }
    return json_text(json_array_get(settings, i), "value", "");
}

/* A node's answer says only that it has a command. What is run comes from a file. */
static int read_node_keys(struct archive_reader *r, const struct args *a, const struct fetch *f)
{
    struct archive_keys *k = &r->keys;

    if (setting_of(f, "archive_keys_command")[0] == '\0') {
        return archive_keys_read(k, setting_of(f, "archive_keys"), r->store.why);
    }
    if (!own_settings_command(a, "archive_keys_command", k->command, sizeof k->command)) {
        return fail_with(r->store.why, FLO_INVALID, "the node's archive_keys_command is run only from a settings file "
                         "that no other user can change: run this as its owner on that node, or use --archive-keys");
    }
    return archive_keys_renew(k, &r->store.renewed, r->store.why);
}

/* From the archive_keys of this machine's node, if its archive is in the same bucket. A user who cannot read
 * that file may have other keys. */
static int read_default_keys(struct archive_reader *r, const struct args *a)
{
    char why[MOMENT_WHY_BYTES] = "";
    struct targets t;
    unsigned n, own;
    int rc = FLO_INVALID;

    cli_quiet = true;
    n = targets_find(&t, a) == CLI_OK ? t.n : 0;
    own = t.home != NULL ? own_node_id(t.home) : 0;
    for (unsigned i = 0; i < n && rc != FLO_OK; i++) {
        struct archive_url u;
        struct fetch f;

        fetch_init(&f, t.http[i], "/_raft/config");
        fetch_all(&f, own == 0 || t.id[i] == own ? 1 : 0);
        if (archive_url_parse(setting_of(&f, "archive"), &u) == NULL && strcmp(u.bucket, r->store.url.bucket) == 0 &&
            strcmp(u.endpoint, r->store.url.endpoint) == 0) {
            rc = read_node_keys(r, a, &f);
        }
        fetch_close(&f);
    }
    cli_quiet = false;
    targets_close(&t);
    return rc == FLO_OK ? rc : archive_keys_read(&r->keys, "", r->store.why[0] != '\0' ? why : r->store.why);
}

static int read_identities(struct archive_reader *r, const struct args *a)
{
    int rc = sodium_init() < 0 ? fail_with(r->store.why, FLO_IO, "libsodium cannot be initialised") : FLO_OK;

    if (a->n_identities > ARG_IDENTITIES_MAX) {
        return fail_with(r->store.why, FLO_INVALID, "--identity may be given at most %d times", ARG_IDENTITIES_MAX);
    }
    for (unsigned i = 0; i < a->n_identities && rc == FLO_OK; i++) {
        rc = age_identities_read(&r->identities, a->identities[i], r->store.why);
    }
    r->store.identities = &r->identities;
    return rc;
}

int archive_reader_open(struct archive_reader *r, const char *url, const struct args *a)
{
    struct archive_url parsed = {0};
    const char *wrong = archive_url_parse(url, &parsed);
    int rc;

    *r = (struct archive_reader){.url = url,
                                 .opened_at = uptime_us(),
                                 .clusters = must(calloc(CLUSTERS_ROOM, sizeof *r->clusters))};
    json_object_seed(0); /* before there are threads */
    store_init(&r->store, &parsed, &r->keys, file_temporary_folder());
    if (wrong != NULL || read_identities(r, a) != FLO_OK ||
        (parsed.is_s3 && (a->archive_keys != NULL ? archive_keys_read(&r->keys, a->archive_keys, r->store.why)
                                                  : read_default_keys(r, a)) != FLO_OK)) {
        complain("%s", wrong != NULL ? wrong : r->store.why);
        return CLI_USAGE;
    }
    if (parsed.is_s3 && access(r->store.temporary, W_OK | X_OK) != 0) {
        complain("%s: %s; set TMPDIR to a folder with room for downloads", r->store.temporary,
                 strerror(errno));
        return CLI_REFUSED;
    }
    rc = find_lines(r);
    if (rc != FLO_OK) {
        complain("%s", r->store.why);
        return archive_exit_code(rc);
    }
    if (a->words[0] != NULL && !keep_database(r, a->words[0])) {
        return lacks(r, "database ", a->words[0]);
    }
    if (a->folder != NULL && !keep_only(r, has_folder, a->folder)) {
        return lacks(r, "such database in a folder ", a->folder);
    }
    archive_run_jobs(r, &(struct archive_jobs){"listing", r->n, r, take_line, line_taken, NULL});
    if (!keep_only(r, is_a_line, NULL)) {
        return a->words[0] != NULL ? lacks(r, "database ", a->words[0])
                                   : lacks(r, "databases", parsed.is_s3 ? "" : ": is its disk mounted?");
    }
    if (a->cluster != NULL && !keep_cluster(r, a->cluster)) {
        return lacks(r, a->words[0] != NULL ? "such database of a cluster " : "database of a cluster ",
                     a->cluster);
    }
    return CLI_OK;
}

size_t archive_next_name(const struct archive_reader *r, size_t i)
{
    const char *db = r->lines[i].db;

    while (i < r->n && has_name(&r->lines[i], db)) {
        i++;
    }
    return i;
}

void archive_reader_close(struct archive_reader *r)
{
    for (size_t i = 0; i < r->n; i++) {
        inventory_close(&r->lines[i].inv);
    }
    r->store.methods->close(&r->store);
    free(r->lines);
    free(r->clusters);
}
