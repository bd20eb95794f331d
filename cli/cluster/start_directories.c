/* `cluster start`: the directories of a cluster and its nodes, and the certificates in them. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "cli/base/authority.h"
#include "cli/base/files.h"
#include "cli/cluster/start.h"
#include "cli/base/trusted.h"
#include "lib/base/error.h"
#include "lib/trust/bundle.h"
#include "lib/trust/issue.h"

#define RENEW_S (60 * 86400) /* of what a certificate is still valid */

const char *start_cluster_name(void)
{
    const char *name = getenv("FLOTILLA_CLUSTER");

    return name != NULL ? name : "flotilla";
}

int start_leave_out(struct start *s, unsigned i, int rc)
{
    if (rc == CLI_OK || s->fresh) {
        return rc;
    }
    s->node[i].bad = true;
    s->code = s->code != CLI_OK ? s->code : rc;
    return CLI_OK;
}

/* ---- Directories --------------------------------------------------------- */

int start_open_dir(struct start *s, const char *dir)
{
    int rc = file_make_directories(dir, false, &s->made);

    if (rc != CLI_OK) {
        return rc;
    }
    if (!trusted_directory(dir, s->option)) {
        return CLI_USAGE;
    }
    s->lock = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (s->lock < 0) {
        complain("%s: %s; choose another with --dir", dir, strerror(errno));
        return CLI_USAGE;
    }
    if (flock(s->lock, LOCK_EX | LOCK_NB) != 0) {
        complain("%s: another 'cluster start' is running there", dir);
        return CLI_REFUSED;
    }
    return CLI_OK;
}

int start_make_dirs(struct start *s)
{
    int rc = CLI_OK;

    for (unsigned i = 1; rc == CLI_OK && i <= s->l.nodes; i++) {
        char *dir = layout_node_dir(&s->l, i);

        rc = file_make_directories(dir, true, &s->node[i].made);
        rc = start_leave_out(s, i, rc == CLI_OK && !file_check_owner(dir) ? CLI_USAGE : rc);
        free(dir);
    }
    return rc;
}

/* ---- Certificates -------------------------------------------------------- */

/* Each new node needs one, and one whose own ends soon. */
static bool needs_certificate(bool new, const char *path)
{
    char why[BUNDLE_WHY_BYTES];
    struct bundle b;
    bool ends;

    if (bundle_read(&b, path, why) != FLO_OK) {
        return new;
    }
    ends = b.expires - time(NULL) < RENEW_S;
    bundle_close(&b);
    return ends;
}

/* The node's user owns its directory, and has to read this, also if root made it. */
static int write_to_node(const struct start *s, unsigned i, const char *path, const char *text)
{
    char *dir = layout_node_dir(&s->l, i);
    struct stat st;
    bool found = stat(dir, &st) == 0;

    free(dir);
    return file_replace(path, text, 0600, found ? &st : NULL);
}

static int make_certificate(const struct start *s, unsigned i, const char *authority)
{
    static const char *const names[] = {"localhost", "127.0.0.1", "::1"};
    const struct issue_node what = {.node = i, .names = names, .n_names = 3};
    char *path = layout_file(&s->l, i, BUNDLE_FILE), *bundle = NULL, why[BUNDLE_WHY_BYTES];
    int rc = CLI_OK;

    if (needs_certificate(s->fresh || s->node[i].made, path)) {
        if (issue_bundle(authority, &what, &bundle, why) == FLO_OK) {
            rc = write_to_node(s, i, path, bundle);
        } else {
            complain("%s/%s: %s", s->l.dir, AUTHORITY_FILE, why);
            rc = CLI_USAGE;
        }
    }
    issue_forget(bundle);
    free(path);
    return rc;
}

int start_make_certificates(struct start *s)
{
    char *path = format("%s/%s", s->l.dir, AUTHORITY_FILE), *text = NULL;
    int rc = CLI_OK;

    if (s->fresh || access(path, F_OK) == 0) {
        rc = authority_get(path, s->option, start_cluster_name(), &text, &s->authority_made);
        for (unsigned i = 1; rc == CLI_OK && i <= s->l.nodes; i++) {
            rc = s->node[i].bad ? CLI_OK : start_leave_out(s, i, make_certificate(s, i, text));
        }
    }
    issue_forget(text);
    free(path);
    return rc;
}

/* ---- After a failure ----------------------------------------------------- */

/* Nothing in it but the log, and the certificate, of a node that ended at once? */
static bool is_unused(const char *path)
{
    DIR *dir = opendir(path);
    struct dirent *e;
    bool unused = dir != NULL;

    while (unused && (e = readdir(dir)) != NULL) {
        unused = strcmp(e->d_name, ".") == 0 || strcmp(e->d_name, "..") == 0 ||
                 strcmp(e->d_name, "flotillad.log") == 0 ||
                 strcmp(e->d_name, BUNDLE_FILE) == 0;
    }
    if (dir != NULL) {
        closedir(dir);
    }
    return unused;
}

void start_clean_up(const struct start *s)
{
    bool all = s->fresh;

    for (unsigned i = 1; i <= s->l.nodes; i++) {
        char *dir = layout_node_dir(&s->l, i);
        char *log = layout_file(&s->l, i, "flotillad.log");
        char *certificate = layout_file(&s->l, i, BUNDLE_FILE);

        if (s->node[i].made && is_unused(dir)) {
            unlink(log);
            unlink(certificate);
            rmdir(dir);
        }
        all = all && access(dir, F_OK) != 0;
        free(dir);
        free(log);
        free(certificate);
    }
    if (all) {
        char *file = format("%s/cluster.json", s->l.dir);
        char *authority = format("%s/%s", s->l.dir, AUTHORITY_FILE);

        unlink(file);
        if (s->authority_made) {
            unlink(authority);
        }
        free(file);
        free(authority);
    } else if (s->fresh) {
        complain("the nodes' files are kept in %s; run 'cluster start' again to continue",
                 s->l.dir);
    }
    if (all && s->made) {
        rmdir(s->l.dir);
    }
}
