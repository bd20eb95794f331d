/* The node's directory: what is there already, and the keys that go into it. See setup.h. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

#include "cli/base/authority.h"
#include "cli/base/files.h"
#include "cli/base/login.h"
#include "cli/base/process.h"
#include "cli/setup/setup.h"
#include "cli/base/trusted.h"
#include "lib/base/db_name.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/directory/home_record.h"
#include "lib/format/setting_lines.h"
#include "lib/trust/bundle.h"

#define DIR_BYTES_MAX 500 /* the daemon's limit is a little higher */

/* ---- What is there ----------------------------------------------------------------------- */

static bool has_file(const struct setup *s, const char *name)
{
    return faccessat(s->lock, name, F_OK, 0) == 0;
}

static int lock_directory(struct setup *s, const char *dir)
{
    int rc = file_make_directories(dir, true, &s->has_made_dir);

    if (rc != CLI_OK || !file_check_owner(dir)) {
        return CLI_USAGE;
    }
    s->dir = realpath(dir, NULL);
    s->lock = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (s->dir == NULL || s->lock < 0 || fstat(s->lock, &s->dir_stat) != 0 || access(dir, W_OK) != 0) {
        complain("%s: %s; run this as the directory's owner or with sudo, or choose another --dir", dir,
                 strerror(errno));
        return CLI_USAGE;
    }
    if (strlen(s->dir) > DIR_BYTES_MAX) {
        complain("the directory's path is longer than %d bytes: choose another --dir", DIR_BYTES_MAX);
        return CLI_USAGE;
    }
    if (flock(s->lock, LOCK_EX | LOCK_NB) != 0) {
        complain("another flotilla command is setting up %s: wait for it to end", s->dir);
        s->has_made_dir = false;
        return CLI_REFUSED;
    }
    return CLI_OK;
}

int setup_read_identity(struct setup *s)
{
    char text[IDENTITY_FILE_BYTES];
    int rc = dirfile_read(s->dir, IDENTITY_FILE, text, sizeof text);

    s->identity = (struct identity_file){0};
    if (rc == FLO_OK ? identity_parse(text, &s->identity) == FLO_OK
                     : rc == FLO_NOTFOUND && !has_file(s, "raft/metadata1")) {
        return CLI_OK;
    }
    complain("%s has a node's data, but its " IDENTITY_FILE " is missing, unreadable or damaged: keep the "
             "directory, and see troubleshooting.md", s->dir);
    return CLI_USAGE;
}

/* A new node would adopt the databases that it finds, and they could then only be written through it. */
static int check_empty(const struct setup *s)
{
    DIR *d = opendir(s->dir);
    const struct dirent *e;
    int rc = CLI_OK;

    while (rc == CLI_OK && d != NULL && (e = readdir(d)) != NULL) {
        const char *name = e->d_name;

        if (strcmp(name, ".") != 0 && strcmp(name, "..") != 0 && strcmp(name, "lost+found") != 0 &&
            strncmp(name, "flotillad.", 10) != 0 && fnmatch(NODE_KEY_FILE "*", name, 0) != 0 && !(s->stored.id != 0 && db_node_file(name))) {
            complain("%s contains %s, and a new node needs an empty directory: move the contents aside. "
                     "'flotilla import' brings databases in afterwards", s->dir, name);
            rc = CLI_USAGE;
        }
    }
    if (d != NULL) {
        closedir(d);
    }
    return rc;
}

static int read_authority(struct setup *s)
{
    char path[DIRFILE_PATH_BYTES];
    bool has_authority = has_file(s, AUTHORITY_FILE);

    if (s->identity.identity != 0 && (s->stored.id == 0 || !has_authority)) {
        complain("%s is node %u already, and lacks the %s that init and join write; nothing was changed. "
                 "See \"By hand\" in operations.md", s->dir, s->identity.node,
                 has_authority ? "settings" : AUTHORITY_FILE);
        return CLI_USAGE;
    }
    dirfile_path(s->dir, AUTHORITY_FILE, path);
    return has_authority ? read_private(path, NULL, &s->authority) : CLI_OK;
}

int setup_lock(struct setup *s, const struct args *a, const char *command, unsigned timeout_s)
{
    int rc = args_timeout(a, command, &timeout_s);

    *s = (struct setup){.args = a, .is_service = a->dir == NULL, .lock = -1, .held_port = -1,
                        .deadline = now_ms() + 1000ull * timeout_s};
    s->flotillad = find_flotillad();
    if (rc != CLI_OK || s->flotillad == NULL) {
        return CLI_USAGE;
    }
    if (s->is_service) {
        rc = service_prepare(s);
    }
    if (rc == CLI_OK) {
        rc = lock_directory(s, s->is_service ? INSTALLED_DIR : a->dir);
    }
    return rc == CLI_OK ? setup_read_identity(s) : rc;
}

int setup_open(struct setup *s, const struct args *a, const char *command, unsigned timeout_s)
{
    int rc = setup_lock(s, a, command, timeout_s);

    if (rc == CLI_OK) {
        rc = settings_read(s);
    }
    if (rc == CLI_OK && s->identity.identity == 0) {
        rc = check_empty(s);
    }
    return rc == CLI_OK ? read_authority(s) : rc;
}

void setup_close(struct setup *s)
{
    if (s->has_made_dir && s->dir != NULL) {
        (void)rmdir(s->dir); /* succeeds only if nothing was written */
    }
    if (s->lock >= 0) {
        close(s->lock);
    }
    if (s->held_port >= 0) {
        close(s->held_port);
    }
    fetch_close(&s->status);
    issue_forget(s->authority);
    free(s->flotillad);
    free(s->dir);
    free(s->cluster_settings);
    free(s->settings_file);
    free(s->other_settings);
    free(s->http);
}

char *setup_dir_option(const struct setup *s)
{
    char *word = shell_word(s->dir), *option = s->is_service ? format("%s", "") : format(" --dir %s", word);

    free(word);
    return option;
}

int setup_remove(const struct setup *s, const char *const *patterns)
{
    DIR *d = opendir(s->dir);
    const struct dirent *e;
    int rc = CLI_OK;

    if (d == NULL) {
        complain("%s: %s", s->dir, strerror(errno));
        return CLI_REFUSED;
    }
    while (rc == CLI_OK && (e = readdir(d)) != NULL) {
        for (const char *const *p = patterns; *p != NULL; p++) {
            /* guest.key.db is a database, and guest.key.db-wal has its rows. */
            if (db_node_file(e->d_name) && strstr(e->d_name, ".db") == NULL && fnmatch(*p, e->d_name, 0) == 0 &&
                unlinkat(s->lock, e->d_name, 0) != 0) {
                complain("%s/%s cannot be removed: %s", s->dir, e->d_name, strerror(errno));
                rc = CLI_REFUSED;
            }
        }
    }
    closedir(d);
    return rc;
}

/* ---- What goes into it ------------------------------------------------------------------- */

static int write_file(const struct setup *s, const char *name, const char *text, mode_t mode)
{
    char path[DIRFILE_PATH_BYTES];

    dirfile_path(s->dir, name, path);
    return file_replace(path, text, mode, &s->dir_stat);
}

static int write_certificate(const struct setup *s)
{
    char host[ADDRESS_MAX + 1], local[ADDRESS_MAX + 1], why[BUNDLE_WHY_BYTES];
    char *http = address_own_http(s), *text = NULL;
    const char *const names[] = {host, local};
    struct issue_node what = {.node = s->settings.id, .names = names};
    int rc = CLI_USAGE;

    address_parts(s->settings.address, host);
    address_parts(http, local);
    what.n_names = strcmp(host, local) == 0 ? 1 : 2;
    if (issue_bundle(s->authority, &what, &text, why) == FLO_OK) {
        rc = write_file(s, BUNDLE_FILE, text, 0600);
    } else {
        complain("cannot make this node's certificate: %s", why);
    }
    issue_forget(text);
    free(http);
    return rc;
}

/* After an interruption, another machine may have taken this node's number, and members that it met
 * may have been replaced. */
static int forget_attempt(struct setup *s)
{
    char text[IDENTITY_FILE_BYTES];

    if (unlinkat(s->lock, PEERS_FILE, 0) != 0 && errno != ENOENT) {
        complain("%s/" PEERS_FILE ": %s", s->dir, strerror(errno));
        return CLI_USAGE;
    }
    s->identity.node = s->settings.id;
    identity_print(&s->identity, text);
    return write_file(s, IDENTITY_FILE, text, 0640);
}

bool setup_is_written(const struct setup *s)
{
    char path[DIRFILE_PATH_BYTES], why[BUNDLE_WHY_BYTES];
    struct bundle b = {0};
    bool has_certificate;

    dirfile_path(s->dir, BUNDLE_FILE, path);
    has_certificate = bundle_read(&b, path, why) == FLO_OK && b.node == s->settings.id;
    bundle_close(&b);
    return has_certificate && settings_are_stored(s) &&
           (s->identity.identity == 0 || s->identity.node == s->settings.id);
}

int setup_write(struct setup *s)
{
    int rc = setup_read_identity(s); /* the daemon may have changed it before it stopped */

    if (rc == CLI_OK && s->identity.joined && s->identity.node != s->settings.id) {
        complain("%s belongs to node %u, not to node %u: check the id in %s", s->dir, s->identity.node,
                 s->settings.id, s->settings_file);
        rc = CLI_USAGE;
    }
    if (rc == CLI_OK) {
        rc = settings_write(s);
    }
    if (rc == CLI_OK) {
        rc = write_file(s, AUTHORITY_FILE, s->authority, 0600);
    }
    if (rc == CLI_OK && s->cluster_settings != NULL && s->cluster_settings[0] != '\0') {
        rc = write_file(s, SETTING_LINES_FILE, s->cluster_settings, 0640);
    }
    /* The daemon writes it only in its very first start, which may be killed. */
    if (rc == CLI_OK && (!s->identity.joined || home_record_read(s->dir) == HOME_FORKING)) {
        rc = write_file(s, TLS_ONLY_FILE, "This node requires encryption and certificates.\n", 0640);
    }
    if (rc == CLI_OK) {
        rc = write_certificate(s);
    }
    return rc == CLI_OK && s->identity.identity != 0 && !s->identity.joined ? forget_attempt(s) : rc;
}

int setup_apply(struct setup *s)
{
    int rc = CLI_OK;

    login_use(s->authority, NULL, s->dir);
    if (!setup_is_written(s)) {
        rc = service_stop(s);
        if (rc == CLI_OK) {
            rc = setup_write(s);
        }
    }
    if (s->held_port >= 0) {
        close(s->held_port);
        s->held_port = -1;
    }
    if (rc == CLI_OK) {
        rc = service_start(s);
    }
    return rc == CLI_OK ? setup_read_identity(s) : rc;
}
