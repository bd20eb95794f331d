/* flotilla.pem, read and read again; see credentials.h.
 *
 * A thread looks at the file each second, and reads it when it is another. One that is
 * damaged, or missing, changes nothing for a node that runs: it says so, and keeps what it
 * had. */
#include "daemon/base/credentials.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <sodium.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/directory/nodefile.h"
#include "daemon/base/group_token.h"
#include "lib/worker/log.h"
#include "lib/trust/pem.h"
#include "lib/trust/guest_keys.h"
#include "lib/trust/issue.h"

#define LOOK_MS 1000
#define RENEWAL_MS 60000
#define KEYS_PAUSE 20 /* times as long as going through all databases took */
#define DAY_S 86400

/* ---- One reading -------------------------------------------------------------------------- */

struct pass *pass_take(struct pass *p)
{
    p->refs++;
    return p;
}

void pass_drop(struct pass *p)
{
    if (p == NULL || --p->refs > 0) {
        return;
    }
    if (p->tls != NULL) {
        gnutls_certificate_free_credentials(p->tls);
    }
    bundle_close(&p->bundle);
    free(p);
}

static int make_tls(struct pass *p, char *why)
{
    gnutls_datum_t certificate = datum(p->bundle.certificate), key = datum(p->bundle.key);
    gnutls_datum_t authorities = datum(p->bundle.authorities);
    int rv = gnutls_certificate_allocate_credentials(&p->tls);

    if (rv == 0) {
        rv = gnutls_certificate_set_x509_key_mem(p->tls, &certificate, &key, GNUTLS_X509_FMT_PEM);
    }
    if (rv == 0) {
        rv = gnutls_certificate_set_x509_trust_mem(p->tls, &authorities, GNUTLS_X509_FMT_PEM);
    }
    if (rv < 0) {
        snprintf(why, BUNDLE_WHY_BYTES, "%s: %s", BUNDLE_FILE, gnutls_strerror(rv));
        return FLO_CORRUPT;
    }
    return FLO_OK;
}

static int check_owner(const struct credentials *c, const struct bundle *b, char *why)
{
    if (b->node == c->node && strcmp(b->cluster, c->cluster) == 0) {
        return FLO_OK;
    }
    snprintf(why, BUNDLE_WHY_BYTES, "the settings say node %u of cluster %s, but %s is for node %u of "
             "cluster %s: correct the setting '%s'; if it is right, install this node's certificate",
             c->node, c->cluster, BUNDLE_FILE, b->node, b->cluster, b->node != c->node ? "id" : "cluster");
    return FLO_IDENTITY;
}

/* The group's token and the guests' keys. With the same secret only the databases' modes may have changed. Going
 * through all of them takes too long for a start, so without `stopping` that is left to the next look. */
static int write_keys(const struct credentials *c, const struct pass *p, const struct pepper *pepper, const atomic_bool *stopping)
{
    struct bundle seasoned = p->bundle;
    int rc = FLO_OK;

    seasoned.secrets = pepper_season(pepper, &p->bundle.secrets);
    group_token_update(c->dir, &seasoned);
    if (stopping != nullptr || !guest_keys_have_secret(c->dir, seasoned.secrets.bytes[0], c->node, c->identity)) {
        rc = guest_keys_update(c->dir, seasoned.secrets.bytes[0], c->node, c->identity, stopping);
    }
    sodium_memzero(&seasoned, sizeof seasoned);
    return rc;
}

/* A node without a key works until a member is removed, so a full disk does not keep it from starting. */
static void sign_certificate(const struct credentials *c, struct pass *p)
{
    char key[NODE_KEY_BYTES + 1];
    uint8_t fingerprint[32] = {};
    int rc = dirfile_read(c->dir, NODE_KEY_FILE, key, sizeof key);

    if (rc == FLO_NOTFOUND) {
        node_key_make(key);
        rc = dirfile_write_mode(c->dir, NODE_KEY_FILE, key, 0600);
    }
    (void)certificate_fingerprint(p->bundle.certificate, fingerprint); /* the bundle is valid */
    certificate_text(fingerprint, p->signed_text);
    if (rc != FLO_OK || !signature_make(key, p->signed_text, p->signature)) {
        log_error("node_key_unusable", "file=" NODE_KEY_FILE " reason=%s hint=\"after a member's removal the others may refuse "
                  "this node: give the file to the daemon's user, or delete it if it is damaged, and restart\"",
                  log_quote(rc == FLO_IO ? strerror(errno) : "it is damaged"));
    }
    sodium_memzero(key, sizeof key);
}

/* FLO_NOTFOUND: there is no file. */
static int pass_read(const struct credentials *c, const struct pepper *pepper, struct pass **out, char *why)
{
    struct pass *p = calloc(1, sizeof *p);
    char path[DIRFILE_PATH_BYTES];
    int rc;

    if (p == NULL) {
        snprintf(why, BUNDLE_WHY_BYTES, "%s", flo_strerror(FLO_NOMEM));
        return FLO_NOMEM;
    }
    p->refs = 1;
    dirfile_path(c->dir, BUNDLE_FILE, path);
    rc = bundle_read(&p->bundle, path, why);
    if (rc == FLO_OK) {
        rc = check_owner(c, &p->bundle, why);
    }
    if (rc == FLO_OK) {
        rc = make_tls(p, why);
    }
    /* A group that the daemon is not in, or a user's file in the key's place, costs that database
     * its key, and no more: see looked(). */
    if (rc == FLO_OK && write_keys(c, p, pepper, NULL) != FLO_OK && errno != EPERM && errno != EEXIST) {
        snprintf(why, BUNDLE_WHY_BYTES, "%.250s/%s: %s", c->dir, GUEST_KEY_FILE, strerror(errno));
        rc = FLO_IO;
    }
    if (rc != FLO_OK) {
        pass_drop(p);
        return rc;
    }
    for (unsigned i = 0; i < p->bundle.secrets.n; i++) {
        p->fingerprints[i] = secret_fingerprint(p->bundle.secrets.bytes[i]);
    }
    sign_certificate(c, p);
    *out = p;
    return FLO_OK;
}

/* ---- Reading it again ----------------------------------------------------------------------- */

static void now_encrypts(const struct credentials *c)
{
    if (c->encrypts != NULL) {
        c->encrypts(c->data);
    }
}

struct look
{
    uint64_t keys_after; /* 0: they were not looked at */
    uv_work_t work;
    struct credentials *owner;
    struct stat before, now;
    bool changed;
    int rc;
    int keys_error;      /* errno of writing the guests' keys */
    struct pass *in_use; /* a reference; may be NULL */
    bool writes_keys, checks_renewal;
    struct pepper pepper;
    struct renewal renewal;
    struct rotation_order rotation;
    char rotation_error[BUNDLE_WHY_BYTES];
    struct pass *pass;
    char why[BUNDLE_WHY_BYTES];
};

static bool same_file(const struct stat *a, const struct stat *b)
{
    return a->st_ino == b->st_ino && a->st_size == b->st_size && a->st_mode == b->st_mode &&
           a->st_ctim.tv_sec == b->st_ctim.tv_sec && a->st_ctim.tv_nsec == b->st_ctim.tv_nsec;
}

static void stat_file(const char *dir, struct stat *st)
{
    char path[DIRFILE_PATH_BYTES];

    dirfile_path(dir, BUNDLE_FILE, path);
    if (stat(path, st) != 0) {
        memset(st, 0, sizeof *st);
    }
}

static void look(uv_work_t *work)
{
    struct look *l = work->data;

    if (l->rotation.step != 0) {
        renewal_rotate(&l->rotation, l->owner->dir, &l->in_use->bundle, l->rotation_error);
    }
    stat_file(l->owner->dir, &l->now);
    l->changed = !same_file(&l->before, &l->now);
    if (l->changed) {
        l->rc = pass_read(l->owner, &l->pepper, &l->pass, l->why);
    }
    l->checks_renewal = l->changed ? l->pass != NULL : l->checks_renewal;
    if (l->checks_renewal) {
        const struct pass *newest = l->changed ? l->pass : l->in_use;

        renewal_check(&l->renewal, l->owner->dir, &newest->bundle, l->owner->names);
    }
    if (l->pass == NULL && l->writes_keys) {
        uint64_t began = uv_hrtime();

        l->keys_error = write_keys(l->owner, l->in_use, &l->pepper, &l->owner->closing) != FLO_OK ? errno : 0;
        l->keys_after = uv_hrtime() + KEYS_PAUSE * (uv_hrtime() - began);
    }
}

static void take(struct credentials *c, struct look *l)
{
    bool first = c->pass == NULL;

    if (l->rc != FLO_OK) { /* it is tried again: what is in the way may pass */
        if (strcmp(c->why, l->why) == 0) {
            return;
        }
        strcpy(c->why, l->why);
        log_warn("certificate_unusable", "reason=%s hint=\"the node keeps running with %s\"",
                 log_quote(l->why), c->pass != NULL ? "its old certificate" : "no encryption");
        return;
    }
    c->seen = l->now;
    c->why[0] = '\0';
    pass_drop(c->pass);
    c->pass = l->pass;
    c->keys_are_due = true;
    log_info("certificate", "node=%u cluster=%s expires_in_days=%lld", c->pass->bundle.node,
             log_quote(c->pass->bundle.cluster),
             (long long)(c->pass->bundle.expires - time(NULL)) / DAY_S);
    if (first) {
        now_encrypts(c);
    }
}

static void looked(uv_work_t *work, int status)
{
    struct look *l = work->data;
    struct credentials *c = l->owner;

    c->look = NULL;
    if (l->rotation.step != 0) {
        memcpy(c->rotation_error, l->rotation_error, sizeof c->rotation_error);
        issue_forget(l->rotation.added);
    }
    pass_drop(l->in_use);
    if (l->keys_error != 0 && l->keys_error != c->keys_error) {
        log_warn("guest_keys_not_written", "reason=%s hint=\"applications may be unable to write "
                 "while this daemon is down: it needs room on the disk, to be in the group of "
                 "each database, and no other file under the name FILE-key\"",
                 log_quote(strerror(l->keys_error)));
    }
    if (l->keys_after != 0) {
        c->keys_error = l->keys_error;
        c->keys_after = l->keys_after;
        c->keys_are_due = c->keys_are_due || l->keys_error != 0;
    }
    if (status == 0 && l->checks_renewal && !c->closing) {
        renewal_take(&c->renewal, &l->renewal);
        c->renewal_at = uv_now(work->loop) + RENEWAL_MS;
    }
    renewal_close(&l->renewal);
    if (status == 0 && l->changed && !c->closing) {
        take(c, l);
    } else {
        pass_drop(l->pass);
    }
    free(l);
}

/* Once a day. */
static void warn_of_end(struct credentials *c)
{
    int64_t now = time(NULL), left = c->pass != NULL ? c->pass->bundle.expires - now : INT64_MAX;

    if (left < CERTIFICATE_WARN_DAYS * DAY_S && now - c->warned_at >= DAY_S) {
        c->warned_at = now;
        log_warn("certificate_expires", "in_days=%lld hint=\"after that, this node cannot connect; "
                 "%s\"", (long long)(left / DAY_S),
                 c->pass->bundle.authority_expires == c->pass->bundle.expires
                     ? "the authority itself expires: replace it with 'flotilla cert rotate'"
                     : "renew it with 'flotilla cert node' and 'flotilla cert install'");
    }
}

static void watch_clock(struct credentials *c)
{
    bool is_news = c->too_early[0] == '\0';

    if (c->pass == nullptr || c->pass->bundle.begins <= time(nullptr)) {
        c->too_early[0] = '\0';
    } else if (certificate_blame_clock(c->pass->bundle.begins, c->too_early) != nullptr && is_news) {
        log_warn("clock_behind", "hint=%s", log_quote(c->too_early));
    }
}

static void on_timer(uv_timer_t *timer)
{
    struct credentials *c = timer->data;
    struct look *l = c->look == NULL ? calloc(1, sizeof *l) : NULL;

    warn_of_end(c);
    watch_clock(c);
    if (l == NULL) {
        return;
    }
    l->owner = c;
    l->before = c->seen;
    l->pepper = c->pepper;
    if (c->pass != NULL) {
        l->in_use = pass_take(c->pass);
        l->rotation = c->rotation;
        l->checks_renewal = uv_now(timer->loop) >= c->renewal_at || l->rotation.step != 0;
        l->writes_keys = c->keys_are_due && uv_hrtime() >= c->keys_after;
        c->keys_are_due = c->keys_are_due && !l->writes_keys;
    }
    l->work.data = l;
    if (uv_queue_work(timer->loop, &l->work, look, looked) == 0) {
        c->look = l;
        c->rotation = (struct rotation_order){0};
    } else {
        pass_drop(l->in_use);
        free(l);
    }
}

void credentials_watch(struct credentials *c, uv_loop_t *loop)
{
    uv_timer_init(loop, &c->timer);
    c->timer.data = c;
    watch_clock(c);
    uv_timer_start(&c->timer, on_timer, LOOK_MS, LOOK_MS);
}

/* ---- From the outside ------------------------------------------------------------------------- */

void credentials_rotate(struct credentials *c, struct rotation_order o)
{
    issue_forget(c->rotation.added);
    c->rotation = o;
    c->rotation_error[0] = '\0';
    log_info("rotation_ordered", "step=%u", o.step);
    on_timer(&c->timer);
}

/* A first step counts as soon as it is ordered. Otherwise a `cert rotate` that follows a killed one would see no
 * rotation, and plan a second one. */
uint64_t credentials_rotating_to(const struct credentials *c)
{
    const struct rotation_order *o = c->look != nullptr && c->look->rotation.step != 0 ? &c->look->rotation : &c->rotation;

    return c->renewal.rotating_to == 0 && o->step == 1 ? o->to : c->renewal.rotating_to;
}

void credentials_take_pepper(struct credentials *c, struct pepper pepper)
{
    c->pepper = pepper;
    c->keys_are_due = true;
    c->keys_after = 0;
    if (c->timer.data != nullptr) {
        on_timer(&c->timer);
    }
}

static int write_tls_only(const struct credentials *c)
{
    return dirfile_write(c->dir, TLS_ONLY_FILE,
                         "This node requires encryption and certificates.\n"
                         "Without this file, it also accepts unencrypted connections.\n");
}

struct order
{
    uv_work_t work;
    struct credentials *owner;
    int rc;
};

static void write_order(uv_work_t *work)
{
    struct order *o = work->data;

    o->rc = write_tls_only(o->owner);
}

static void order_written(uv_work_t *work, int status)
{
    struct order *o = work->data;

    if (status == 0 && o->rc == FLO_OK) {
        o->owner->tls_only = true;
        log_info("tls_only", "dir=%s", log_quote(o->owner->dir));
        now_encrypts(o->owner);
    } else {
        log_error("tls_only_failed", "dir=%s hint=\"the directory is not writable; fix that, "
                  "and run 'flotilla cert require' again\"", log_quote(o->owner->dir));
    }
    free(o);
}

int credentials_require_soon(struct credentials *c, uv_loop_t *loop)
{
    struct order *o = calloc(1, sizeof *o);

    if (o == NULL) {
        return FLO_NOMEM;
    }
    o->owner = c;
    o->work.data = o;
    if (uv_queue_work(loop, &o->work, write_order, order_written) != 0) {
        free(o);
        return FLO_NOMEM;
    }
    return FLO_OK;
}

/* An expired certificate must be replaced before the first connection. */
static int read_and_renew(struct credentials *c, char *why)
{
    struct renewal r = {0};
    int rc = pass_read(c, &c->pepper, &c->pass, why);

    if (rc != FLO_OK) {
        return rc;
    }
    renewal_check(&r, c->dir, &c->pass->bundle, c->names);
    renewal_take(&c->renewal, &r);
    if (!c->renewal.has_renewed) {
        return FLO_OK;
    }
    pass_drop(c->pass);
    c->pass = NULL;
    return pass_read(c, &c->pepper, &c->pass, why);
}

int credentials_open(struct credentials *c, bool fresh, char *why)
{
    char path[DIRFILE_PATH_BYTES];
    int rc;

    if (sodium_init() < 0) {
        snprintf(why, BUNDLE_WHY_BYTES, "libsodium does not start");
        return FLO_IO;
    }
    dirfile_path(c->dir, TLS_ONLY_FILE, path);
    c->tls_only = access(path, F_OK) == 0;
    stat_file(c->dir, &c->seen);
    rc = read_and_renew(c, why);
    c->keys_are_due = true;
    if (rc == FLO_NOTFOUND && c->tls_only) {
        snprintf(why, BUNDLE_WHY_BYTES, "%.200s is missing, and this node requires "
                 "encryption: put it back, or make a new one with 'flotilla cert node'", BUNDLE_FILE);
        return rc;
    }
    if (rc == FLO_OK && fresh) {
        if (write_tls_only(c) != FLO_OK) {
            snprintf(why, BUNDLE_WHY_BYTES, "%.200s: %s", path, strerror(errno));
            return FLO_IO;
        }
        c->tls_only = true;
    }
    return rc == FLO_NOTFOUND ? FLO_OK : rc;
}

void credentials_close(struct credentials *c)
{
    c->closing = true;
    uv_close((uv_handle_t *)&c->timer, NULL);
    pass_drop(c->pass);
    c->pass = NULL;
    renewal_close(&c->renewal);
    issue_forget(c->rotation.added);
    denylist_close(&c->revoked.list);
}
