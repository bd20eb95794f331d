/* flotilla token ROLE NAME: text that lets somebody use the HTTP port of all nodes. */
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "cli/authority.h"
#include "cli/cli.h"
#include "cli/layout.h"
#include "cli/login.h"
#include "core/error.h"
#include "trust/bundle.h"
#include "trust/issue.h"
#include "trust/pem.h"
#include "trust/token.h"

#define DAY_S 86400

static const char usage[] =
    "usage: flotilla token ROLE NAME [--days N] [--authority FILE | --dir DIR]\n"
    "                      [-o table|json]\n"
    "       flotilla token revoke NAME [--authority FILE]\n"
    "\n"
    "Print a token: who shows it to a node may do what its role allows, on every\n"
    "node. Use it as \"Authorization: Bearer TOKEN\", or as a password with any user\n"
    "name. Keep it off command lines, which all users see in ps:\n"
    "\n"
    "  (umask 077; echo \"Authorization: Bearer $(flotilla token read NAME)\" > auth)\n"
    "  curl -H @auth --cacert flotilla-ca.pem https://HOST:7401/status\n"
    "\n"
    "  monitor  health, status, metrics\n"
    "  read     also backups, SQL that reads, and the key-value API's GET\n"
    "  write    also writing, with SQL and the key-value API\n"
    "  admin    also orders: members, resync, drain, drop\n"
    "\n"
    "  revoke   all tokens of that name are good no more, as soon as every node has a\n"
    "           new certificate: 'flotilla cert node', and 'flotilla cert install'\n"
    "\n"
    "  NAME              whom it is for: letters, digits, - and _\n"
    "  --days N          it is valid for so long (default: until the cluster's secret\n"
    "                    is replaced, see 'flotilla cert rotate')\n"
    "  --authority FILE  made by 'flotilla cert' (default ./authority.pem)\n"
    "  --dir DIR         instead, the directory of a node, or of a cluster that\n"
    "                    'flotilla cluster start' made (default ./run)\n"
    "  -o, --output F    table (default): the token alone; or json\n";

/* The file that has the cluster's secret; malloc'd. */
static char *secret_file(const struct args *a)
{
    const char *dir = a->dir != NULL ? a->dir : LAYOUT_DIR;
    char *file;

    if (a->authority != NULL) {
        return format("%s", a->authority);
    }
    if (a->dir == NULL && access(AUTHORITY_FILE, F_OK) == 0) {
        return format("%s", AUTHORITY_FILE);
    }
    file = format("%s/%s", dir, AUTHORITY_FILE);
    if (access(file, F_OK) != 0) {
        free(file);
        file = format("%s/%s", dir, BUNDLE_FILE);
    }
    if (a->dir == NULL && access(file, F_OK) != 0) {
        free(file);
        file = format("%s", AUTHORITY_FILE); /* what the message is to name */
    }
    return file;
}

static int read_secret_file(const struct args *a, const char *file, char **text)
{
    return read_private(file, a->authority != NULL || a->dir != NULL ? NULL : "--authority", text);
}

static int read_secrets(const struct args *a, struct secrets *s)
{
    char *file = secret_file(a), *text;
    int rc = read_secret_file(a, file, &text);

    if (rc == CLI_OK) {
        if (pem_secrets(text, s) != FLO_OK) {
            complain("%s: there is no secret of a cluster in it", file);
            rc = CLI_USAGE;
        }
        issue_forget(text);
    }
    free(file);
    return rc;
}

/* The nodes learn it with their next certificate, and so does one that is added later. */
static int revoke_name(const struct args *a)
{
    char *file = secret_file(a), *text = NULL, *longer = NULL;
    char *line = format(PEM_REVOKED "%s\n", a->words[1]);
    struct secrets s;
    int rc = CLI_USAGE;

    if (strstr(file, AUTHORITY_FILE) == NULL && a->authority == NULL) {
        complain("token revoke: say where the cluster's authority is with --authority");
    } else if (read_secret_file(a, file, &text) == CLI_OK) {
        longer = format("%s%s", text, strstr(text, line) == NULL ? line : "");
        if (pem_secrets(longer, &s) != FLO_OK) {
            complain("%s: no file of a cluster's authority, or %d names are revoked already: see "
                     "'%s cert rotate'", file, REVOKED_MAX, cli_program);
        } else {
            rc = write_private(file, longer);
        }
    }
    if (rc == CLI_OK) {
        puts("Now make and install the certificates of all nodes anew: 'flotilla cert node', and "
             "'flotilla cert install'");
    }
    issue_forget(text);
    issue_forget(longer);
    free(line);
    free(file);
    return rc;
}

static int make(const struct args *a, enum role role)
{
    struct token t = {.role = role};
    char text[TOKEN_BYTES];
    struct secrets s;
    int rc = read_secrets(a, &s);

    if (rc != CLI_OK) {
        return rc;
    }
    t.last_day = a->days != 0 ? (uint32_t)(time(NULL) / DAY_S) + a->days : 0;
    strcpy(t.name, a->words[1]); /* valid: it fits */
    if (token_make(&s, &t, text) != FLO_OK || token_check(&s, text, time(NULL), &t) != FLO_OK) {
        complain("token: tokens for %s were revoked; choose another name", t.name);
        return CLI_REFUSED;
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
    bool revokes;
    int role, rc = args_parse(&a, argc, argv,
                              ARG_TWO_WORDS | ARG_DAYS | ARG_AUTHORITY | ARG_DIR | ARG_OUTPUT, "token", usage);

    if (rc != -1) {
        return rc;
    }
    revokes = strcmp(a.words[0], "revoke") == 0;
    role = role_of_name(a.words[0]);
    if (role <= ROLE_NONE && !revokes) {
        complain("token: the role is monitor, read, write or admin");
        return CLI_USAGE;
    }
    if (!token_name_valid(a.words[1])) {
        complain("token: a name has 1 to %d letters, digits, - and _", TOKEN_NAME_MAX);
        return CLI_USAGE;
    }
    if (strcmp(a.words[1], LOGIN_NAME) == 0) {
        complain("token: %s is the name that this command itself uses; choose another", LOGIN_NAME);
        return CLI_USAGE;
    }
    return revokes ? revoke_name(&a) : make(&a, (enum role)role);
}
