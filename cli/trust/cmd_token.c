/* flotilla token ROLE NAME: text that lets somebody use the HTTP port of all nodes. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "cli/base/authority.h"
#include "cli/base/cli.h"
#include "cli/base/layout.h"
#include "cli/base/own_node.h"
#include "cli/trust/record.h"
#include "cli/trust/revoke.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/trust/bundle.h"
#include "lib/trust/denylist.h"
#include "lib/trust/issue.h"
#include "lib/trust/pem.h"
#include "lib/trust/token.h"

#define DAY_S 86400

static const char usage[] =
    "usage: flotilla token ROLE NAME [--database PATTERN]… [--days N]\n"
    "                      [--with-history] [--dir DIR | --nodes HOST:PORT,…]\n"
    "                      [--authority FILE] [-o table|json]\n"
    "       flotilla token revoke NAME [--dir DIR | --nodes HOST:PORT,…]\n"
    "                      [--authority FILE] [--timeout S] [-o table|json]\n"
    "\n"
    "Print a token that grants a role, for all databases or for some, on every\n"
    "node. Use it as \"Authorization: Bearer TOKEN\", or as a password with any user\n"
    "name. Keep it off command lines, which all users see in ps:\n"
    "\n"
    "  (umask 077; echo \"Authorization: Bearer $(flotilla token read NAME)\" > auth)\n"
    "  curl -H @auth --cacert flotilla-ca.pem https://HOST:7401/status\n"
    "\n"
    "  monitor  health, status, metrics\n"
    "  read     also backups, SQL that reads, and the key-value API's GET\n"
    "  write    also writing, with SQL and the key-value API\n"
    "  admin    also administration: members, resync, drain, drop\n"
    "\n"
    "  revoke   make all nodes refuse the tokens of that name. Exit code 1 if the\n"
    "           cluster knows no such token, and 4 if some nodes have not confirmed\n"
    "           it; they learn it when they connect again\n"
    "\n"
    "  NAME              whom it is for: letters, digits, - and _\n"
    "  --database P      for read and write: only this database, or with a final *\n"
    "                    all with that prefix, as in 'tenants/acme/*'. Up to 16 times\n"
    "  --days N          expire after N days (default: until the cluster's secret\n"
    "                    is replaced, see 'flotilla cert rotate')\n"
    "  --with-history    it may also read what was erased before it was made, as\n"
    "                    the role admin always may\n"
    "  --authority FILE  made by 'flotilla cert' (default ./authority.pem)\n"
    "  --dir DIR         instead, the directory of a node, or of a cluster that\n"
    "                    'flotilla cluster start' made (default ./run)\n"
    "  --nodes LIST      nodes to tell; one is enough\n"
    "  --timeout S       for revoke: seconds to wait for all nodes (default 10)\n"
    "  -o, --output F    table (default): the token alone; or json\n";

/* The file that has the cluster's secret; malloc'd. */
static char *secret_file(const struct args *a)
{
    const char *dir = a->dir != NULL ? a->dir : LAYOUT_DIR;
    char *file;

    if (a->authority != NULL) {
        return format("%s", a->authority);
    }
    if (a->dir == NULL && access(AUTHORITY_FILE, F_OK) == 0 && (layout_has_node(".") || !layout_is_for_databases("."))) {
        return format("%s", AUTHORITY_FILE);
    }
    file = format("%s/%s", dir, AUTHORITY_FILE);
    if (access(file, F_OK) != 0) {
        free(file);
        file = format("%s/%s", dir, BUNDLE_FILE);
    }
    if (a->dir == NULL && access(file, F_OK) != 0) {
        /* Without an installed node, the message should name the usual file. */
        bool is_installed = access(INSTALLED_AUTHORITY, F_OK) == 0 || errno == EACCES;

        free(file);
        file = format("%s", is_installed ? INSTALLED_AUTHORITY : AUTHORITY_FILE);
    }
    return file;
}

/* See trusted.h. */
static const char *option_of(const struct args *a, const char *file)
{
    return a->authority != NULL || a->dir != NULL || strcmp(file, INSTALLED_AUTHORITY) == 0 ? NULL : "--authority";
}

static int read_secrets(const struct args *a, const char *file, struct secrets *s)
{
    char *text;
    int rc = read_private(file, option_of(a, file), &text);

    if (rc == CLI_OK) {
        if (pem_secrets(text, s) != FLO_OK) {
            complain("%s: it contains no cluster secret", file);
            rc = CLI_USAGE;
        }
        issue_forget(text);
    }
    return rc;
}

/* For when no node answers: by the authority's own list, or by that of the node beside it. */
static bool is_revoked(const char *file, const struct secrets *s, const char *name)
{
    char *dir = directory_of(file), *text = must(malloc(DENYLIST_BYTES_MAX + 1));
    struct denylist list = {};
    bool yes = token_is_revoked(s, name) || (dirfile_read(dir, DENYLIST_FILE, text, DENYLIST_BYTES_MAX + 1) == FLO_OK &&
                                             denylist_merge(&list, s, text, strlen(text)) == FLO_OK && denylist_has(&list, s, name));

    denylist_close(&list);
    free(text);
    free(dir);
    return yes;
}

static int revoke_name(const struct args *a)
{
    bool has_authority;
    char *file;
    int rc;

    if (a->n_scope > 0) {
        complain("token revoke: a name is revoked for all databases; leave out --database");
        return CLI_USAGE;
    }
    file = secret_file(a);
    /* A node's copy is one of many, so noting the name there would prove nothing. */
    has_authority = a->authority != NULL || (strstr(file, AUTHORITY_FILE) != NULL && access(file, R_OK) == 0 &&
                                             !layout_has_node(a->dir != NULL ? a->dir : ".") &&
                                             (a->dir != NULL || strcmp(file, INSTALLED_AUTHORITY) != 0));
    rc = revoke_tokens(a, a->words[1], has_authority ? file : NULL, option_of(a, file));
    free(file);
    return rc;
}

static int take_scope(const struct args *a, struct token *t)
{
    if (a->n_scope > 0 && t->role != ROLE_READ && t->role != ROLE_WRITE) {
        complain("token: the role %s applies to the whole cluster; --database goes "
                 "with read or write",
                 role_names[t->role]);
        return CLI_USAGE;
    }
    if (a->n_scope > ARG_SCOPE_MAX) {
        complain("token: --database may be given at most %d times: put the databases into one folder",
                 ARG_SCOPE_MAX);
        return CLI_USAGE;
    }
    for (unsigned i = 0; i < a->n_scope; i++) {
        const char *why = scope_add(&t->scope, a->scope[i]);

        if (why != NULL) {
            complain("token: --database '%s': %s; name a database, or several as in 'tenants/acme/*'",
                     a->scope[i], why);
            return CLI_USAGE;
        }
    }
    return CLI_OK;
}

/* t is valid. */
static int issue(const struct args *a, const char *file, struct token *t, char text[TOKEN_BYTES])
{
    struct secrets s;
    int rc = read_secrets(a, file, &s);

    if (rc != CLI_OK) {
        return rc;
    }
    if (is_revoked(file, &s, t->name)) {
        complain("token: tokens for %s were revoked; choose another name", t->name);
        return CLI_REFUSED;
    }
    (void)token_make(&s, t, text);
    switch (record_in_cluster(a, &(struct to_record){t->name, text, file, s.bytes[0], t->last_day, 0})) {
        case RECORDED:
            return CLI_OK;
        case RECORDED_AT_USE:
            if (isatty(STDERR_FILENO)) { /* it is the usual case for an authority that is kept away from its cluster */
                complain("note: no node with a leader was reached, so the cluster records this token at its first use. "
                         "That must come before any member's removal; otherwise make it on a node, or with --nodes");
            }
            return CLI_OK;
        case RECORDED_NEVER:
            complain("warning: a member still runs 0.5.0, so this token has access to the whole history");
            t->nonce[0] = '\0';
            (void)token_make(&s, t, text);
            return CLI_OK;
        default:
            return CLI_REFUSED;
    }
}

static int make(const struct args *a, enum role role, bool has_history)
{
    struct token t = {.role = role, .last_day = a->days != 0 ? (uint32_t)(time(NULL) / DAY_S) + a->days : 0};
    char text[TOKEN_BYTES], *file;
    int rc = take_scope(a, &t);

    if (rc != CLI_OK) {
        return rc;
    }
    if (a->timeout != NULL) {
        complain("token: --timeout goes with revoke");
        return CLI_USAGE;
    }
    strcpy(t.name, a->words[1]); /* valid: it fits */
    token_add_nonce(&t, has_history);
    file = secret_file(a);
    rc = issue(a, file, &t, text);
    free(file);
    if (rc != CLI_OK) {
        return rc;
    }
    if (a->json) { /* nothing in there needs quoting */
        printf("{\"role\": \"%s\", \"name\": \"%s\", \"token\": \"%s\"}\n", a->words[0], t.name, text);
    } else {
        puts(text);
    }
    return CLI_OK;
}

int cmd_token(int argc, char **argv)
{
    struct args a;
    bool revokes, has_history = false;
    const struct arg_option own[] = {{"with-history", ARG_DAYS, .flag = &has_history}, {}};
    int role, rc = args_parse_with(&a, own, argc, argv,
                                   ARG_TWO_WORDS | ARG_DAYS | ARG_AUTHORITY | ARG_DIR | ARG_OUTPUT | ARG_SCOPE |
                                       ARG_NODES | ARG_TIMEOUT,
                                   "token", usage);

    if (rc != -1) {
        return rc;
    }
    revokes = strcmp(a.words[0], "revoke") == 0;
    role = role_of_name(a.words[0]);
    if (role <= ROLE_NONE && !revokes) {
        complain("token: the role must be monitor, read, write or admin");
        return CLI_USAGE;
    }
    if (!token_name_valid(a.words[1])) {
        complain("token: a name must have 1 to %d letters, digits, - and _%s", TOKEN_NAME_MAX,
                 revokes ? ": give the NAME that it was made with, not the token" : "");
        return CLI_USAGE;
    }
    if (strcmp(a.words[1], TOKEN_OWN_NAME) == 0 || (!revokes && strcmp(a.words[1], TOKEN_GROUP_NAME) == 0)) {
        complain("token: %s is reserved for this command; choose another", a.words[1]);
        return CLI_USAGE;
    }
    struct targets configured = {};

    rc = CLI_OK;
    if (a.dir == nullptr && a.authority == nullptr && a.nodes == nullptr && own_node_config() != nullptr) {
        rc = own_node_configured(&configured, own_node_config(), &configured.home);
        a.dir = configured.home;
    }
    if (rc == CLI_OK) {
        rc = revokes ? revoke_name(&a) : make(&a, (enum role)role, has_history);
    }
    targets_close(&configured);
    return rc;
}
