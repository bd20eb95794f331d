/* The node of this machine that an import goes through; see import_node.h.
 *
 * --dir names a place: a cluster's directory or a node's own. Without it, the first that is there
 * is taken, as in targets.h. Addresses (of --nodes, FLOTILLA_NODES or a configuration file) name no
 * directory: then it is the node here whose identity the nodes at these addresses know. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/copied.h"
#include "cli/base/databases.h"
#include "cli/base/import_node.h"
#include "cli/base/layout.h"
#include "cli/base/own_node.h"
#include "lib/wire/client.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/history/track.h"

#define CONNECT_MS 2000
#define AGAIN_MS 5

struct search
{
    unsigned node;    /* 0: any */
    json_t *members;  /* owned; NULL: any. /status of somebody who knows them */
    char *found;      /* owned */
};

bool import_node_answers(const char *dir)
{
    struct client c;
    bool yes;

    client_init(&c, dir);
    yes = client_connect(&c, uptime_ms() + CONNECT_MS) == FLO_OK;
    if (!yes && !copied_refuse(dir)) {
        complain("%s%s", c.error, strstr(c.error, strerror(EACCES)) != NULL ? "; run this with sudo" : "");
    }
    client_close(&c);
    return yes;
}

/* ---- Is it the one? ------------------------------------------------------ */

static bool is_member(json_t *status, uint64_t identity)
{
    json_t *list = json_at(status, "members");
    char text[17];

    snprintf(text, sizeof text, "%016llx", (unsigned long long)identity);
    for (size_t i = 0; i < json_array_size(list); i++) {
        if (strcmp(json_text(json_array_get(list, i), "identity", ""), text) == 0) {
            return true;
        }
    }
    return false;
}

static bool is_wanted(const struct search *s, const char *dir)
{
    char text[IDENTITY_FILE_BYTES];
    struct identity_file id;

    if (s->node == 0 && s->members == NULL) {
        return true;
    }
    return strlen(dir) < DIRFILE_PATH_BYTES - 32 &&
           dirfile_read(dir, IDENTITY_FILE, text, sizeof text) == FLO_OK &&
           identity_parse(text, &id) == FLO_OK && (s->node == 0 || s->node == id.node) &&
           (s->members == NULL || is_member(s->members, id.identity));
}

bool import_is_member(json_t *status, const char *dir)
{
    return status != NULL && is_wanted(&(struct search){.members = status}, dir);
}

/* ---- Where it may be ----------------------------------------------------- */

/* CLI_OK: s->found. -1: that is no place for a node. option: see trusted.h. */
static int look_in(struct search *s, const char *place, const char *option)
{
    struct layout l = {.nodes = 0};
    int rc = layout_read(&l, place, option);
    bool own = rc == -1 && own_node_is(place);

    if (rc != CLI_OK && !own) {
        return rc;
    }
    if (own && !own_node_trusted(place, option)) {
        return CLI_USAGE;
    }
    for (unsigned i = 1; i <= (own ? 1 : l.nodes); i++) {
        free(s->found);
        s->found = own ? format("%s", place) : layout_node_dir(&l, i);
        if (is_wanted(s, s->found) && import_node_answers(s->found)) {
            return CLI_OK;
        }
    }
    if (s->node != 0 && s->members == NULL) {
        complain("node %u is not in %s, or does not answer", s->node, place);
    }
    return CLI_UNREACHABLE;
}

/* That a configuration file names; NULL: it names none, or there is no file. */
static char *dir_of_config(const char *file)
{
    struct targets t = {0};
    char *dir = NULL;

    if (file != NULL) {
        cli_quiet = true;
        (void)own_node_configured(&t, file, &dir);
        cli_quiet = false;
    }
    targets_close(&t);
    return dir;
}

/* The first place that is one; or, if members are known, the first that has one of them. */
static int look_around(struct search *s)
{
    char *named = dir_of_config(own_node_config());
    char *installed = dir_of_config(own_node_installed());
    const char *const places[] = {named, ".", LAYOUT_DIR, installed};
    const char *const options[] = {NULL, "--dir", "--dir", NULL};
    int rc = -1;

    for (unsigned i = 0; i < 4 && rc != CLI_OK && (rc == -1 || s->members != NULL); i++) {
        rc = places[i] != NULL ? look_in(s, places[i], options[i]) : -1;
    }
    free(named);
    free(installed);
    return rc;
}

/* ---- Addresses ----------------------------------------------------------- */

static int ask_members(struct search *s, const struct args *a)
{
    struct fetch f[MEMBERS_MAX];
    struct targets t;
    int rc = targets_find(&t, a);

    if (rc == CLI_OK) {
        targets_ask(&t, "/status", f);
        for (unsigned i = 0; i < t.n && s->members == NULL; i++) {
            s->members = f[i].code == 200 ? json_incref(f[i].json) : NULL;
        }
        if (s->members == NULL) {
            rc = targets_complain(&t, f) == 0 ? CLI_UNREACHABLE : CLI_REFUSED;
        }
        targets_forget(&t, f);
    }
    targets_close(&t);
    return rc;
}

static int find_member(struct search *s, const struct args *a)
{
    int rc = ask_members(s, a);

    if (rc != CLI_OK) {
        return rc;
    }
    if (look_around(s) != CLI_OK) {
        complain("no node of that cluster was found on this machine: run this command on a node's "
                 "machine, and give the node's directory with --dir");
        return CLI_UNREACHABLE;
    }
    return CLI_OK;
}

/* ---- All of it ----------------------------------------------------------- */

static int find_node(struct search *s, const struct args *a)
{
    const char *dir = a->dir != NULL ? a->dir : a->socket;
    int rc;

    if (a->dir != NULL && (a->socket != NULL || a->nodes != NULL)) {
        complain("give --dir or --nodes, not both");
        return CLI_USAGE;
    }
    if (a->socket != NULL) { /* whatever else is in there */
        s->found = format("%s", a->socket);
        return import_node_answers(s->found) ? CLI_OK : CLI_UNREACHABLE;
    }
    if (dir == NULL && (a->nodes != NULL || targets_are_given())) {
        return find_member(s, a);
    }
    rc = dir != NULL ? look_in(s, dir, NULL) : look_around(s);
    if (rc == -1) {
        complain("no cluster in %s: give its directory with --dir DIR, which may "
                 "be a node's own directory",
                 dir != NULL ? dir : LAYOUT_DIR);
        rc = CLI_USAGE;
    }
    return rc;
}

int import_find_node(const struct args *a, char **dir)
{
    struct search s = {.node = a->node};
    int rc = find_node(&s, a);

    json_decref(s.members);
    if (rc != CLI_OK) {
        free(s.found);
        return rc;
    }
    *dir = s.found;
    return CLI_OK;
}

/* ---- The database -------------------------------------------------------- */

static bool has_database(const char *dir, const char *name)
{
    char path[DB_PATH_BYTES];

    db_path(path, dir, name, "-pos");
    return access(path, F_OK) == 0;
}

bool import_knows(const char *dir, const char *name)
{
    return has_database(dir, name) || track_exists(dir, name);
}

/* Released programs count on this: a new "app.db" is app.db, and a new "app.v2" is app.v2.db. For
 * them "app.db" also means app.db beside app.db.db, which has that name in all other commands. */
bool import_name(const char *dir, const char *given, bool or_dropped, char name[DB_NAME_MAX + 1])
{
    char keys[DB_MEANINGS][DB_NAME_MAX + 1];
    const char *found[DB_MEANINGS];
    unsigned n = db_name_meanings(given, keys), n_found = 0;
    bool is_plain_file = db_name_of_file(given, name) == NULL && db_name_is_plain(name);

    if (is_plain_file && (!or_dropped || has_database(dir, name))) {
        return true;
    }
    for (unsigned i = 0; i < n; i++) {
        if (has_database(dir, keys[i]) || (or_dropped && track_exists(dir, keys[i]))) {
            found[n_found++] = keys[i];
        }
    }
    if (n_found > 1 && (is_plain_file || !has_database(dir, found[0]))) {
        databases_complain_of_two(given, found[0], found[1]);
        return false;
    }
    if (n_found > 0) {
        memcpy(name, found[0], sizeof keys[0]);
    } else if (!is_plain_file) {
        memcpy(name, keys[0], sizeof keys[0]);
        if (!or_dropped && db_name_is_plain(given) && strchr(given, '.') != NULL) {
            complain("note: its file is %s.db; for a file named %s, use ./%s", name, name, name);
        }
    }
    return true;
}

const char *import_label(const char *dir, const char *name)
{
    return has_database(dir, db_label(name)) ? name : db_label(name);
}

bool import_make_folder(const char *dir, const char *name, unsigned timeout_s)
{
    char path[DB_PATH_BYTES];

    db_path(path, dir, name, "");
    *strrchr(path, '/') = '\0';
    return access(path, F_OK) == 0 || import_make(dir, name, timeout_s);
}

bool import_make(const char *dir, const char *name, unsigned timeout_s)
{
    struct wire_msg m = {.type = MSG_OPEN}, answer;
    struct client c;
    int rc;

    snprintf(m.open.db, sizeof m.open.db, "%s", name);
    m.open.create = 1;
    m.open.timeout_ms = timeout_s * 1000;
    client_init(&c, dir);
    rc = client_call(&c, &m, &answer, uptime_ms() + m.open.timeout_ms + CONNECT_MS);
    if (rc != FLO_OK) {
        complain("%s", c.error);
    } else if (answer.type == MSG_RESULT && answer.result.code != FLO_OK) {
        rc = answer.result.code;
        complain("creating %s: %s", db_label(name),
                 answer.result.text[0] != '\0' ? answer.result.text : flo_strerror(rc));
    }
    client_close(&c);
    return rc == FLO_OK;
}

/* While a member runs 0.5.0, permissions are each node's own; such a daemon does not know the verb. */
bool import_inherit(const char *dir, const char *name, char kind, const char *source, unsigned timeout_s)
{
    struct wire_msg m = {.type = MSG_ADMIN}, answer;
    int64_t deadline = uptime_ms() + (int64_t)timeout_s * 1000;
    struct client c;
    int rc;

    snprintf(m.admin.verb, sizeof m.admin.verb, WIRE_VERB_LIKE "%c%s", kind, source);
    snprintf(m.admin.arg, sizeof m.admin.arg, "%s", name);
    client_init(&c, dir);
    while ((rc = client_call(&c, &m, &answer, deadline + CONNECT_MS)) == FLO_OK) {
        rc = answer.type == MSG_RESULT ? (int)answer.result.code : FLO_PROTOCOL;
        if ((rc != FLO_BUSY && rc != FLO_NOTLEADER) || uptime_ms() >= deadline) {
            break;
        }
        sleep_ms(AGAIN_MS);
    }
    client_close(&c);
    if (rc == FLO_OK || rc == FLO_NOTFOUND || rc == FLO_VERSION || rc == FLO_INVALID) { /* or the write is refused */
        return rc != FLO_OK || import_make(dir, name, timeout_s);
    }
    complain("%s: its permissions could not be recorded (%s), so nothing was written: is a majority of nodes up?",
             db_label(name), flo_strerror(rc));
    return false;
}
