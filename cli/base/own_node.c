/* Reads a node's directory and its configuration file; see own_node.h.
 *
 * The directory is believed first: it follows members that come, go and move. A node serves HTTP
 * one port above its address for peers, unless the file has `http`: then the others are taken to
 * have theirs as far away. */
#include "cli/base/own_node.h"

#include <errno.h>
#include <grp.h>
#include <libconfig.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/base/layout.h"
#include "cli/base/route.h"
#include "cli/base/trusted.h"
#include "lib/wire/address.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/base/setting_file.h"
#include "lib/base/textfile.h"
#include "lib/trust/issue.h"

#define CONFIG_FILE SETTINGS_DIR "/" SETTINGS_FILE

/* ---- The directory ------------------------------------------------------- */

static bool is_readable(const char *dir, const char *name)
{
    char *path = format("%s/%s", dir, name);
    bool yes = access(path, R_OK) == 0;

    free(path);
    return yes;
}

bool own_node_is(const char *dir)
{
    return strlen(dir) < DIRFILE_PATH_BYTES - 32 && is_readable(dir, IDENTITY_FILE) &&
           is_readable(dir, PEERS_FILE);
}

unsigned own_node_id(const char *dir)
{
    char text[IDENTITY_FILE_BYTES];
    struct identity_file f;

    return own_node_is(dir) && dirfile_read(dir, IDENTITY_FILE, text, sizeof text) == FLO_OK &&
                   identity_parse(text, &f) == FLO_OK
               ? f.node
               : 0;
}

bool own_node_is_closed(const char *dir)
{
    const struct group *group;
    struct stat st;

    if (access(dir, X_OK) == 0 || stat(dir, &st) != 0 || !S_ISDIR(st.st_mode)) {
        return false;
    }
    group = (st.st_mode & S_IXGRP) != 0 && st.st_gid != 0 ? getgrgid(st.st_gid) : NULL;
    if (group != NULL) {
        complain("%s: Permission denied; run this with sudo, or join the directory's group: "
                 "sudo usermod -aG %s USER, then log in again", dir, group->gr_name);
    } else {
        complain("%s: Permission denied; run this with sudo, or as the user who started the cluster", dir);
    }
    return true;
}

bool own_node_trusted(const char *dir, const char *option)
{
    char *path = format("%s/%s", dir, PEERS_FILE);
    int fd = trusted_open(path, option);

    if (fd >= 0) {
        close(fd);
    }
    free(path);
    return fd >= 0;
}

static unsigned port_of(const char *address)
{
    char host[ADDRESS_MAX + 1], port[ADDRESS_MAX + 1];
    unsigned n = 0;

    if (address_split(address, host, port) == FLO_OK) {
        (void)parse_number(port, 1, 65535, &n);
    }
    return n;
}

void own_node_add_member(struct targets *t, unsigned id, const char *address, int above)
{
    const char *colon = strrchr(address, ':');
    unsigned port = port_of(address);

    if (port != 0 && strpbrk(address, "/@") == NULL && t->n < MEMBERS_MAX) {
        t->id[t->n] = id;
        t->http[t->n++] = format("%.*s:%d", (int)(colon - address), address, (int)port + above);
    }
}

static int read_peers(struct targets *t, const char *dir, int above)
{
    struct peer_line peers[MEMBERS_KNOWN_MAX];
    char text[PEERS_FILE_BYTES];
    unsigned n = 0;
    int rc = dirfile_read(dir, PEERS_FILE, text, sizeof text);

    if (rc == FLO_OK) {
        n = peers_parse(text, peers, NULL);
    }
    for (unsigned i = 0; rc == FLO_OK && i < n; i++) {
        if (!peers[i].rec.removed) {
            own_node_add_member(t, peers[i].rec.id, peers[i].rec.address, above);
        }
    }
    return rc;
}

int own_node_targets(struct targets *t, const char *dir)
{
    int rc = read_peers(t, dir, 1);

    if (rc != FLO_OK || t->n == 0) {
        complain("%s/" PEERS_FILE ": %s; name the nodes with --nodes HOST:PORT,…", dir,
                 rc == FLO_OK ? "no members yet" : flo_strerror(rc));
        return CLI_USAGE;
    }
    return CLI_OK;
}

/* ---- The configuration file ---------------------------------------------- */

const char *own_node_config(void)
{
    const char *file = getenv("FLOTILLA_CONFIG");

    return file != NULL && file[0] != '\0' ? file : NULL;
}

const char *own_node_installed(void)
{
    return access(CONFIG_FILE, F_OK) == 0 || errno == EACCES ? CONFIG_FILE : NULL;
}

bool own_node_parse(config_t *c, const char *text)
{
    char *prepared = NULL;
    size_t size;
    FILE *out = must(open_memstream(&prepared, &size));
    bool is_valid;

    while (*text != '\0') {
        text += setting_file_put(out, text, false);
    }
    is_valid = config_read_string(c, must(fclose(out) == 0 ? prepared : NULL)) == CONFIG_TRUE;
    free(prepared);
    return is_valid;
}

static const char *text_of(const config_t *c, const char *key, const char *otherwise)
{
    const char *text = otherwise;

    (void)config_lookup_string(c, key, &text);
    return text;
}

static unsigned id_of(const config_t *c)
{
    unsigned id = 0;
    int n = 0;

    (void)parse_number(text_of(c, "id", "0"), 1, 65535, &id);
    return config_lookup_int(c, "id", &n) == CONFIG_TRUE && n > 0 ? (unsigned)n : id;
}

/* "1=10.0.0.1:7001,2=…". A range, "1-3=name:7001", counts as its first: the name leads to one. */
static void read_members(struct targets *t, const char *list, int above)
{
    char *copy = must(strdup(list)), *rest = copy, *item;

    while ((item = strsep(&rest, ",")) != NULL) {
        char *equals = strchr(item, '=');

        if (equals != NULL) {
            own_node_add_member(t, (unsigned)strtoul(item, NULL, 10), equals + 1, above);
        }
    }
    free(copy);
}

/* The port that `http` names, beside the one for peers in `members`. */
static int ports_above(const config_t *c)
{
    struct targets t = {0};
    unsigned http = port_of(text_of(c, "http", "")), own = 0;

    read_members(&t, text_of(c, "members", ""), 0);
    for (unsigned i = 0; i < t.n; i++) {
        own = t.id[i] == id_of(c) ? port_of(t.http[i]) : own;
    }
    targets_close(&t);
    return http != 0 && own != 0 ? (int)http - (int)own : 1;
}

/* Only after init or join: a node that was set up by hand may be in another container. */
static bool is_behind_nat(const char *dir, const char *address)
{
    char *path = format("%s/" AUTHORITY_FILE, dir);
    bool yes = access(path, F_OK) == 0 && !route_stays_here(address);

    free(path);
    return yes;
}

/* `http` may be on another interface, or for this machine only. If it is on all interfaces, the member's
 * address will do, except behind NAT. */
static void correct_own(struct targets *t, const config_t *c, const char *dir)
{
    const char *http = text_of(c, "http", "");
    bool is_everywhere = strncmp(http, "0.0.0.0:", 8) == 0 || strncmp(http, "[::]:", 5) == 0;

    for (unsigned i = 0; port_of(http) != 0 && i < t->n; i++) {
        if (t->id[i] != id_of(c) || (is_everywhere && !is_behind_nat(dir, t->http[i]))) {
            continue;
        }
        free(t->http[i]);
        t->http[i] = is_everywhere ? format("%s:%u", http[0] == '[' ? "[::1]" : "127.0.0.1", port_of(http))
                                   : format("%s", http);
    }
}

void own_node_use_settings(struct targets *t, const char *dir)
{
    char error[TEXTFILE_ERROR_BYTES], *file = format("%s/" SETTINGS_FILE, dir);
    int fd = layout_has_settings(dir) && access(file, R_OK) == 0 ? trusted_open(file, NULL) : -1;
    char *text = fd >= 0 ? textfile_read(file, true, error) : NULL;
    config_t c;

    config_init(&c);
    if (text != NULL && own_node_parse(&c, text)) {
        correct_own(t, &c, dir);
    }
    if (fd >= 0) {
        close(fd);
    }
    config_destroy(&c);
    free(text);
    free(file);
}

static int read_settings(struct targets *t, const char *file, const config_t *c, char **dir)
{
    int above = ports_above(c);

    *dir = format("%s", text_of(c, "dir", INSTALLED_DIR));
    if (!own_node_is(*dir) || read_peers(t, *dir, above) != FLO_OK || t->n == 0) {
        read_members(t, text_of(c, "members", ""), above);
        t->is_from_settings = true;
        t->ports_above = above;
    }
    correct_own(t, c, *dir);
    if (t->n == 0) {
        complain("%s has no members: name the nodes with --nodes HOST:PORT,…", file);
        return CLI_USAGE;
    }
    return CLI_OK;
}

int own_node_configured(struct targets *t, const char *file, char **dir)
{
    char error[TEXTFILE_ERROR_BYTES];
    char *text = textfile_read(file, false, error);
    config_t c;
    int rc = CLI_USAGE;

    if (text == NULL) {
        complain("%s%s", error, access(file, R_OK) != 0 && errno == EACCES ? "; run this with sudo" : "");
        return rc;
    }
    config_init(&c);
    if (own_node_parse(&c, text)) {
        rc = read_settings(t, file, &c, dir);
    } else {
        complain("%s:%d: %s", file, config_error_line(&c), config_error_text(&c));
    }
    config_destroy(&c);
    free(text);
    return rc;
}
