/* flotilla restore DB --at MOMENT: from the history of whichever node has the moment.
 *
 * The node that the write goes through is asked first, as its file needs no copying. Then the others
 * are asked over HTTP, one after another, and the file goes to $TMPDIR. Such a file is used only if
 *
 *   - its node counts ours among its members: an address may lead to another cluster
 *   - its node has caught up: one that is cut off would take its last state for the present one
 *   - it is a moment at all (backup_copy.h), and has that moment's checksum */
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/backup/backup_copy.h"
#include "cli/base/databases.h"
#include "cli/base/files.h"
#include "cli/base/login.h"
#include "cli/base/own_node.h"
#include "cli/backup/restore.h"
#include "cli/base/targets.h"
#include "lib/base/error.h"
#include "lib/wire/moment_ask.h"
#include "lib/format/wal.h"
#include "lib/history/io.h"

#define CATCH_UP_MS 10000
#define AGAIN_MS 100

struct search
{
    const struct restore_to *to;
    char name[DB_NAME_MAX + 1];
    struct moment_file file; /* its why is the last refusal that was shown */
    struct targets others;
    long long commit_index; /* the highest that a node has reported */
};

/* ---- The other nodes ----------------------------------------------------------------------- */

/* The user may have named only some nodes, so ask the members that these know, too. Returns the new
 * number of answers in f, which has room for MEMBERS_MAX more. */
static unsigned ask_members(const struct search *s, struct fetch *f, unsigned n_named)
{
    unsigned n = n_named;

    for (unsigned i = 0; i < n_named && n == n_named; i++) {
        json_t *members = import_is_member(f[i].json, s->to->dir) ? json_at(f[i].json, "members")
                                                                  : NULL;

        for (size_t k = 0; k < json_array_size(members) && k < MEMBERS_MAX; k++) {
            json_t *m = json_array_get(members, k);
            char *base = login_follow(f[i].base, json_text(m, "http", NULL));
            bool is_new = base != NULL;

            for (unsigned named = 0; named < n_named && is_new; named++) {
                is_new = strcmp(f[named].base, base) != 0;
            }
            if (is_new) {
                fetch_init(&f[n++], base, "/status");
            }
            free(base);
        }
    }
    fetch_all(f + n_named, n - n_named);
    return n;
}

static void consider(struct search *s, const struct fetch *f)
{
    unsigned id = (unsigned)json_number(f->json, "node_id", 0);
    long long commit_index = json_number(f->json, "commit_index", 0);
    bool is_new = id != own_node_id(s->to->dir);
    struct targets *t = &s->others;

    if (f->code != 200) {
        complain("%s: %s", f->base,
                 f->code == 0 ? f->error : json_text(f->json, "error.message", "refused"));
        return;
    }
    if (!import_is_member(f->json, s->to->dir)) {
        complain("%s is not in the same cluster as %s, so its history is not used", f->base,
                 s->to->dir);
        return;
    }
    if (commit_index > s->commit_index) {
        s->commit_index = commit_index;
    }
    for (unsigned i = 0; i < t->n && is_new; i++) {
        is_new = t->id[i] != id;
    }
    if (is_new && t->n < MEMBERS_MAX) {
        t->id[t->n] = id;
        t->http[t->n++] = format("%s", f->base);
    }
}

static void find_others(struct search *s)
{
    struct fetch f[2 * MEMBERS_MAX];
    struct targets named;
    unsigned n = 0;

    if (targets_find(&named, s->to->args) == CLI_OK) {
        targets_ask(&named, "/status", f);
        n = ask_members(s, f, named.n);
    }
    for (unsigned i = 0; i < n; i++) {
        consider(s, &f[i]);
        fetch_close(&f[i]);
    }
    targets_close(&named);
}

/* False after a complaint. */
static bool catches_up(const struct search *s, unsigned i)
{
    for (uint64_t deadline = now_ms() + CATCH_UP_MS; now_ms() < deadline; sleep_ms(AGAIN_MS)) {
        struct fetch f;
        long long applied;

        fetch_init(&f, s->others.http[i], "/status");
        fetch_all(&f, 1);
        applied = json_number(f.json, "last_applied", -1);
        fetch_close(&f);
        if (applied >= s->commit_index) {
            return true;
        }
    }
    complain("node %u is behind the others, so its history is not used; see '%s status'",
             s->others.id[i], cli_program);
    return false;
}

static bool others_know(const struct search *s, const char *name)
{
    char exact[DB_EXACT_MAX + 1], *route = database_route(db_exact(name, exact), "/history?count=1");
    struct fetch f[MEMBERS_MAX];
    bool is_known = false;

    targets_ask(&s->others, route, f);
    for (unsigned i = 0; i < s->others.n; i++) {
        is_known = is_known || f[i].code == 200;
    }
    targets_forget(&s->others, f);
    free(route);
    return is_known;
}

/* Our node can only guess which dropped database a text means if it has no history of it. False
 * after a complaint. */
static bool settle_name(struct search *s)
{
    const char *typed = s->to->args->words[0], *found = NULL;
    char names[DB_MEANINGS][DB_NAME_MAX + 1];
    unsigned n = db_name_meanings(typed, names);

    if (n == 1 || import_knows(s->to->dir, s->name)) {
        return true;
    }
    for (unsigned i = 0; i < n; i++) {
        if (!others_know(s, names[i])) {
            continue;
        }
        if (found != NULL) {
            databases_complain_of_two(typed, found, names[i]);
            return false;
        }
        found = names[i];
    }
    if (found != NULL) {
        memcpy(s->name, found, sizeof s->name);
    }
    return true;
}

/* ---- A moment from one of them ------------------------------------------------------------- */

/* Of a file as draft_seal leaves it. */
static bool has_checksum(int fd, uint64_t bytes, uint64_t checksum)
{
    enum { AT_PAGE_SIZE = 16, AT_VERSIONS = 18, HEADER_BYTES = 100 };
    static uint8_t page[65536];
    uint32_t page_size;

    if (read_at(fd, page, HEADER_BYTES, 0) != FLO_OK) {
        return bytes == 0 && checksum == 0;
    }
    page_size = page[AT_PAGE_SIZE] << 8 | page[AT_PAGE_SIZE + 1] << 16; /* 1 stands for 65536 */
    if (!page_size_valid(page_size) || page[AT_VERSIONS] != 1 || page[AT_VERSIONS + 1] != 1) {
        return false;
    }
    for (uint64_t at = 0; at < bytes; at += page_size) {
        uint32_t pgno = (uint32_t)(at / page_size + 1);

        if (read_at(fd, page, page_size, at) != FLO_OK) {
            return false;
        }
        if (at == 0) {
            page[AT_VERSIONS] = page[AT_VERSIONS + 1] = 2; /* the replica was in WAL mode */
        }
        if (pgno != wal_lock_page(page_size)) {
            checksum ^= page_hash(pgno, page, page_size);
        }
    }
    return checksum == 0;
}

/* Nodes often lack a moment for the same reason, which is shown once. */
static void show_refusal(struct search *s, unsigned id, const char *body)
{
    json_t *answer = json_loads(body, 0, NULL);
    const char *why = json_text(answer, "error.message", "no reason given");

    if (strcmp(why, s->file.why) != 0) {
        complain("node %u: %s", id, why);
        snprintf(s->file.why, sizeof s->file.why, "%s", why);
    }
    json_decref(answer);
}

/* Into c->fd. False after a complaint. */
static bool download(struct search *s, unsigned i, struct copy *c)
{
    char exact[DB_EXACT_MAX + 1];

    c->db = format("%s", db_exact(s->name, exact));
    c->http = format("%s", s->others.http[i]);
    c->at = s->to->args->at;
    c->may_be_gone = true;
    progress_begin(&c->progress, "download");
    if (backup_copy_transfer(c) != CLI_OK) {
        if (c->code == 404) {
            show_refusal(s, s->others.id[i], c->refusal);
        }
        return false;
    }
    s->file.moment = (struct moment){{c->txid, strtoull(c->checksum, NULL, 16)}, c->time_us};
    if (!has_checksum(c->fd, c->n, s->file.moment.position.checksum)) {
        complain("the copy from node %u has a wrong checksum, and is not used: check that node's "
                 "disk", s->others.id[i]);
        return false;
    }
    return true;
}

/* CLI_OK; -1: try the next node; else the exit code. */
static int open_from(struct search *s, unsigned i, struct source *source)
{
    const char *folder = file_temporary_folder();
    struct copy c;
    int rc = -1, error = 0;

    backup_copy_init(&c, folder, MOMENT_ASK_MS / 1000); /* nothing comes until the file is built */
    c.fd = open_temporary(folder);
    if (c.fd >= 0 && !download(s, i, &c)) {
        error = c.write_errno;
    } else if (c.fd < 0) {
        error = errno;
    } else {
        complain("using the history of node %u instead", s->others.id[i]);
        rc = restore_open_temporary(source, c.fd, "the history's copy");
    }
    if (error != 0) {
        complain("%s: %s; set TMPDIR to a local folder with room for the database", folder,
                 strerror(error));
        rc = CLI_REFUSED;
    }
    backup_copy_close(&c);
    return rc;
}

/* Returns as open_from does; -1: no node has it. */
static int open_from_others(struct search *s, struct source *source)
{
    int rc;

    find_others(s);
    rc = settle_name(s) ? -1 : CLI_REFUSED;
    for (unsigned i = 0; i < s->others.n && rc == -1; i++) {
        if (catches_up(s, i)) {
            rc = open_from(s, i, source);
        }
    }
    targets_close(&s->others);
    return rc;
}

/* ---- All of it ----------------------------------------------------------------------------- */

static int open_moment(struct search *s, struct source *source)
{
    const struct args *a = s->to->args;
    char exact[DB_EXACT_MAX + 1], *word;
    int rc, asked = moment_ask(s->to->dir, db_exact(s->name, exact), a->at, NULL, NULL, &s->file);

    /* The request has made the node write its history, which may show what the name means. */
    if (asked == FLO_NOTFOUND && !import_knows(s->to->dir, s->name)) {
        if (!import_name(s->to->dir, a->words[0], true, s->name)) {
            return CLI_REFUSED;
        }
        asked = moment_ask(s->to->dir, db_exact(s->name, exact), a->at, NULL, NULL, &s->file);
    }
    if (asked == FLO_OK) {
        return source_open(source, s->file.path, SOURCE_MOMENT);
    }
    complain("%s", s->file.why);
    if (asked == FLO_INVALID) { /* there never was such a moment, or the user may not read it */
        return CLI_REFUSED;
    }
    rc = open_from_others(s, source);
    if (rc != -1) {
        return rc;
    }
    word = database_argument(s->name, a);
    complain("nothing was restored, as no node could supply that moment; this shows what they "
             "have: %s history %s", cli_program, word);
    free(word);
    return asked == FLO_IO || asked == FLO_TIMEOUT ? CLI_UNREACHABLE : CLI_REFUSED;
}

/* A txid means the database that has the name now. If it is the same moment, the node has its file already. */
static bool is_of_present_database(const struct search *s)
{
    char exact[DB_EXACT_MAX + 1], txid[24];
    struct moment_file again;

    snprintf(txid, sizeof txid, "%" PRIu64, s->file.moment.position.txid);
    return strcmp(txid, s->to->args->at) == 0 ||
           (moment_ask(s->to->dir, db_exact(s->name, exact), txid, NULL, NULL, &again) == FLO_OK &&
            position_equal(again.moment.position, s->file.moment.position));
}

int restore_from_history(struct restore_to *to)
{
    struct search s = {.to = to};
    struct source source = {0};
    int rc;

    if (!import_name(to->dir, to->args->words[0], true, s.name)) {
        return CLI_REFUSED;
    }
    rc = open_moment(&s, &source);
    if (rc == CLI_OK) {
        to->is_of_dropped = !is_of_present_database(&s);
        rc = restore_moment(to, s.name, &source, &s.file.moment);
    }
    source_close(&source);
    return rc;
}
