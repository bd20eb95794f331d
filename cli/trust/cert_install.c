/* flotilla cert install, and cert show: a node's certificate or the cluster's authority, in a file. */
#include "cli/trust/cert_install.h"

#include <errno.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "cli/base/authority.h"
#include "cli/base/files.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/trust/guest_keys.h"
#include "lib/trust/pepper.h"
#include "lib/trust/renew.h"

static int read_bundle(struct bundle *b, const char *path)
{
    char why[BUNDLE_WHY_BYTES];

    if (bundle_read(b, path, why) != FLO_OK) {
        complain("%s%s", why, access(path, R_OK) != 0 && errno == EACCES ? "; run this with sudo" : "");
        return CLI_USAGE;
    }
    return CLI_OK;
}

static void describe(const struct bundle *b)
{
    time_t expires = (time_t)b->expires;
    struct tm at;
    char day[16];

    gmtime_r(&expires, &at);
    strftime(day, sizeof day, "%Y-%m-%d", &at);
    say(stdout, "node %u of cluster %s, valid until %s%s\n", b->node, b->cluster, day,
        b->expires == b->authority_expires ? ", the end of its authority" : "");
}

static void describe_authority(const char *text)
{
    static const char *const steps[] = {"no rotation is under way", "after step 1 of 3 of a rotation",
                                        "after step 2 of 3 of a rotation"};
    char cluster[64] = "?";

    (void)issue_cluster(text, cluster);
    say(stdout, "authority of cluster %s: %s%s\n", cluster, steps[issue_rotation_step(text)],
        certificates_have_expired(text) ? "; it has expired" : "");
}

/* False, silently, if the file is something else. */
static bool show_authority(const char *path)
{
    char *text = NULL;
    struct stat st;
    bool is_one;

    cli_quiet = true;
    is_one = stat(path, &st) == 0 && S_ISREG(st.st_mode) && read_text(path, &text) == CLI_OK &&
             issue_is_authority(text);
    cli_quiet = false;
    if (is_one) {
        describe_authority(text);
    }
    issue_forget(text);
    return is_one;
}

int cert_show(const struct args *a)
{
    struct bundle b;
    int rc;

    if (show_authority(a->words[0])) {
        return CLI_OK;
    }
    rc = read_bundle(&b, a->words[0]);
    if (rc == CLI_OK) {
        uint8_t hash[32];
        char hex[2 * sizeof hash + 1];

        describe(&b);
        if (certificate_fingerprint(b.certificate, hash)) {
            printf("SHA-256 fingerprint: %s\n", sodium_bin2hex(hex, sizeof hex, hash, sizeof hash));
        }
        bundle_close(&b);
    }
    return rc;
}

/* Is the directory that node's? A new one, whose identity is 0, is anybody's. */
static int check_directory(const struct bundle *b, const char *dir, uint64_t *identity)
{
    char text[IDENTITY_FILE_BYTES];
    struct identity_file f;

    *identity = 0;
    if (dirfile_read(dir, IDENTITY_FILE, text, sizeof text) != FLO_OK ||
        identity_parse(text, &f) != FLO_OK) {
        return CLI_OK;
    }
    if (f.node == b->node && strcmp(f.cluster, b->cluster) == 0) {
        *identity = f.identity;
        return CLI_OK;
    }
    complain("%s belongs to node %u of cluster %s, and this certificate to node %u of cluster %s",
             dir, f.node, f.cluster, b->node, b->cluster);
    return CLI_USAGE;
}

/* With one that a new authority has signed, the others would refuse the node. */
static int check_authority(const struct bundle *b, const char *path)
{
    char why[BUNDLE_WHY_BYTES];
    struct bundle now;
    bool fits;

    if (bundle_read(&now, path, why) != FLO_OK) {
        return CLI_OK;
    }
    fits = certificates_overlap(now.authorities, b->authorities);
    bundle_close(&now);
    if (fits) {
        return CLI_OK;
    }
    complain("this certificate is from another authority than %s: make it with "
             "the cluster's %s. If the installed file is the wrong one, or this node was down during "
             "'cert rotate', move that file away and install again", path, AUTHORITY_FILE);
    return CLI_REFUSED;
}

/* The daemon does it, too, but may be away for long: clients of its directory show the key to other
 * nodes then. */
static int write_guest_keys(const struct bundle *b, uint64_t identity, const char *dir)
{
    struct pepper pepper = pepper_read(dir);
    struct secrets seasoned = pepper_season(&pepper, &b->secrets);

    if (guest_keys_update(dir, seasoned.bytes[0], b->node, identity, NULL) != FLO_OK) {
        complain("%s/%s: %s; run this with sudo, or as the directory's owner", dir, GUEST_KEY_FILE,
                 strerror(errno));
        return CLI_REFUSED;
    }
    return CLI_OK;
}

static void tell_of_authority(const struct bundle *b, const char *path)
{
    char *text = NULL;

    if (access(path, R_OK) != 0 || read_text(path, &text) != CLI_OK) {
        return;
    }
    if (renew_authority_fits(b, text)) {
        describe_authority(text);
    } else {
        complain("warning: %s does not match this certificate, so the node can neither renew it nor invite: "
                 "install the cluster's current " AUTHORITY_FILE " too", path);
    }
    issue_forget(text);
}

/* The daemon's user owns its directory, and has to own the keys. authority may be NULL. It goes first,
 * because the daemon reads it again when the certificate changes. */
static int install(const struct bundle *b, const char *text, const char *authority, const char *dir)
{
    char *path = format("%s/" BUNDLE_FILE, dir), *authority_path = format("%s/" AUTHORITY_FILE, dir);
    uint64_t identity = 0;
    struct stat st;
    int rc = CLI_USAGE;

    if (stat(dir, &st) != 0) {
        complain("%s: %s; make it, for the daemon's user: install -d -o USER -g GROUP -m 2750 %s",
                 dir, strerror(errno), dir);
    } else {
        rc = check_directory(b, dir, &identity);
    }
    if (rc == CLI_OK && authority == NULL) {
        rc = check_authority(b, path);
    }
    if (rc == CLI_OK && identity != 0) {
        rc = write_guest_keys(b, identity, dir);
    }
    if (rc == CLI_OK && authority != NULL) {
        rc = file_replace(authority_path, authority, 0600, &st);
    }
    if (rc == CLI_OK) {
        rc = file_replace(path, text, 0600, &st);
    }
    if (rc == CLI_OK) {
        describe(b);
        tell_of_authority(b, authority_path);
    }
    free(path);
    free(authority_path);
    return rc;
}

/* False if the node has missed a step, or would trust a retired authority again. Step 2 is the only one
 * that changes the first secret, and it must find the retiring one still there. */
static bool is_next_step(const struct secrets *old, const struct secrets *next, unsigned step)
{
    const uint8_t *known = next->bytes[step == 2];

    return memcmp(known, old->bytes[0], SECRET_BYTES) == 0 ||
           (step == 2 && old->n == 2 && memcmp(known, old->bytes[1], SECRET_BYTES) == 0);
}

/* The node's next certificate is made here, so its key stays on this machine. */
static int install_authority(const char *authority, const char *dir, bool force)
{
    char *path = format("%s/" BUNDLE_FILE, dir), *text = NULL, why[BUNDLE_WHY_BYTES];
    struct bundle old = {0}, next = {0};
    int rc = CLI_USAGE;

    if (read_bundle(&old, path) != CLI_OK) {
        complain("an authority can be installed only on a node that has a certificate: see 'flotilla cert node'");
    } else if (renew_bundle(&old, authority, "", &text, why) != FLO_OK || bundle_parse(&next, text, why) != FLO_OK) {
        complain("cannot make a certificate with this authority: %s", why);
    } else if (!force && !is_next_step(&old.secrets, &next.secrets, issue_rotation_step(authority))) {
        complain("this authority is not the next one for this node: it is an old copy, or another "
                 "cluster's. If instead the node has missed steps of 'cert rotate', add --force");
        rc = CLI_REFUSED;
    } else {
        rc = install(&next, text, authority, dir);
    }
    bundle_close(&old);
    bundle_close(&next);
    issue_forget(text);
    free(path);
    return rc;
}

int cert_install(const struct args *a)
{
    struct bundle b = {0};
    char *text = NULL, why[BUNDLE_WHY_BYTES];
    int rc;

    if (a->dir == NULL) {
        complain("cert install: say which directory with --dir");
        return CLI_USAGE;
    }
    rc = read_private(a->words[0], NULL, &text);
    if (rc != CLI_OK) {
        return rc;
    }
    if (issue_is_authority(text)) {
        rc = install_authority(text, a->dir, a->force);
    } else if (bundle_parse(&b, text, why) == FLO_OK) {
        rc = install(&b, text, NULL, a->dir);
    } else {
        complain("%s: %s", a->words[0], why);
        rc = CLI_USAGE;
    }
    bundle_close(&b);
    issue_forget(text);
    return rc;
}
