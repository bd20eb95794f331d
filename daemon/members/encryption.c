/* How a cluster comes to encrypt; see encryption.h. */
#include "daemon/members/encryption.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "lib/wire/address.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/directory/nodefile.h"
#include "daemon/base/credentials.h"
#include "daemon/base/link.h"
#include "lib/worker/log.h"
#include "daemon/base/manual.h"
#include "daemon/base/module.h"
#include "daemon/members/members.h"
#include "daemon/members/peers.h"
#include "daemon/members/registry.h"
#include "daemon/members/revocation.h"
#include "daemon/raft/backend.h"

/* ---- Who is spoken to how ---------------------------------------------------------------- */

bool encryption_with(const struct node *n, uint32_t id)
{
    const struct peer *p = peers_find(n->peers, id);

    return p != NULL && p->link != NULL && p->link->channel != NULL &&
           p->link->channel->seal != NULL;
}

static bool is_sealed(void *, uint32_t, const struct channel *ch)
{
    return ch->seal != nullptr;
}

/* Raft's connections come back at once, and have to be there when the links go. Those of guests
 * end by themselves (daemon/leader/client_links.h). A node that is in no cluster yet is to be open
 * to nobody, as one whose certificate was there at its first start. */
static void end_what_is_open(void *data)
{
    const struct node *n = data;

    if (!n->credentials->tls_only && !n->joined && !members_formed(n->members) &&
        credentials_require_soon(n->credentials, n->loop) != FLO_OK) {
        log_error("tls_only_failed", "hint=\"out of memory: run 'flotilla cert require'\"");
    }
    streams_renew(&n->backend->streams, is_sealed, nullptr);
    peers_renew(n->peers);
}

/* ---- Who can reach it ----------------------------------------------------------------------- */

static bool is_required(const struct credentials *c)
{
    return c->pass != NULL && c->tls_only;
}

static const char *members_port(const struct settings *s)
{
    return s->listen[0] != '\0' ? s->listen : settings_self(s)->address;
}

static bool is_open(const struct node *n)
{
    const struct settings *s = &n->settings;

    return !is_required(n->credentials) &&
           (s->insecure || !address_is_loopback(members_port(s)) || !address_is_loopback(s->http));
}

/* Made by a release whose nodes could run as different users, or behind tunnels? */
static bool is_old_installation(const struct node *n)
{
    char path[DIRFILE_PATH_BYTES];

    dirfile_path(n->settings.dir, NO_STRANGERS_FILE, path);
    return access(path, F_OK) != 0 && errno == ENOENT;
}

/* May this node start? FLO_OPENLY, with n->errmsg: strangers could reach it, and no setting says
 * that they should. */
static int encryption_check(struct node *n)
{
    const struct settings *s = &n->settings;

    if (!is_open(n) || s->insecure) {
        return FLO_OK;
    }
    snprintf(n->errmsg, sizeof n->errmsg,
             "%.80s is on the network, and whoever reaches it could read and change everything. "
             "%s; see %.120s. On a network that you trust, set insecure (--insecure) instead",
             address_is_loopback(s->http) ? members_port(s) : s->http,
             n->credentials->pass != NULL
                 ? "Start it with --insecure until you have run 'flotilla cert require'"
             : s->join
                 ? "Run 'flotilla join', with --replace if this node has lost its directory; or by hand "
                   "'flotilla cert node', then 'flotilla cert install'"
                 : "Give this node a certificate: 'flotilla cert node', then 'flotilla cert install'",
             manual_page("reference/security.md"));
    return FLO_OPENLY;
}

enum other_users encryption_other_users(const struct node *n)
{
    if (n->settings.insecure || !address_is_loopback(members_port(&n->settings))) {
        return OTHERS_ARE_ANYTHING;
    }
    return is_old_installation(n) ? OTHERS_ARE_MEMBERS : OTHERS_ARE_GUESTS;
}

static void warn_of_strangers(const struct node *n)
{
    char what[700];

    if (n->credentials->pass != NULL) {
        snprintf(what, sizeof what, "when all nodes have certificates, run 'flotilla cert require'");
    } else {
        snprintf(what, sizeof what, "run 'flotilla cert node %u=HOST', and on this machine "
                 "'flotilla cert install node%u.pem --dir %s'",
                 n->settings.id, n->settings.id, n->settings.dir);
    }
    log_warn("not_encrypted", "reason=\"whoever reaches this node's ports can read and change "
             "everything\" hint=\"%s; see %s\"", what, manual_page("reference/security.md"));
}

/* Follow the node's certificate; one line in the log if strangers can reach it without. */
static int encryption_start(struct node *n)
{
    credentials_watch(n->credentials, n->loop);
    n->credentials->encrypts = end_what_is_open;
    n->credentials->data = n;
    if (is_open(n)) {
        warn_of_strangers(n);
    }
    return FLO_OK;
}

void encryption_status(const struct node *n, struct encryption_status *s)
{
    const struct credentials *c = n->credentials;

    *s = (struct encryption_status){.certificate = c->pass != NULL,
                                    .required = is_required(c),
                                    .open = is_open(n)};
    if (c->pass != NULL) {
        s->expires_ms = c->pass->bundle.expires * 1000;
        s->authority_expires_ms = c->pass->bundle.authority_expires * 1000;
        s->is_rotating = c->pass->bundle.secrets.n > 1;
        s->has_expired = wall_ms() > s->expires_ms;
    }
}

/* ---- The last step ----------------------------------------------------------------------------- */

int encryption_require(struct node *n, char *text, size_t text_n)
{
    if (n->credentials->pass == NULL) {
        snprintf(text, text_n, "this node has no certificate: see 'flotilla cert --help'");
        return FLO_NOTFOUND;
    }
    for (unsigned i = 0; i < n->members->n; i++) {
        const struct member_record *rec = &n->members->list[i].rec;

        if (!rec->removed && rec->id != n->settings.id && !encryption_with(n, rec->id)) {
            snprintf(text, text_n, "node %" PRIu32 " is unreachable or has no certificate yet, and "
                     "would be locked out", rec->id);
            return FLO_NOLEADER;
        }
    }
    snprintf(text, text_n, "this node now requires encryption");
    return credentials_require_soon(n->credentials, n->loop);
}

static int start_credentials(struct node *n)
{
    struct credentials *c = n->credentials;
    char why[BUNDLE_WHY_BYTES], host[ADDRESS_MAX + 1] = "", port[ADDRESS_MAX + 1];
    int rc;

    (void)address_split(settings_self(&n->settings)->address, host, port); /* the settings are valid */
    snprintf(c->names, sizeof c->names, "%s,%s", host, n->settings.http_names);
    snprintf(c->dir, sizeof c->dir, "%s", n->settings.dir);
    snprintf(c->cluster, sizeof c->cluster, "%s", n->settings.cluster);
    c->node = n->settings.id;
    c->identity = n->identity;
    c->pepper = pepper_in(registry_current(n));
    rc = credentials_open(c, n->fresh, why);
    if (rc != FLO_OK) {
        return node_fail(n, rc, n->settings.dir, why);
    }
    rc = encryption_check(n);
    return rc == FLO_OK ? revocation_open(n) : rc;
}

static void stop(struct node *n)
{
    credentials_close(n->credentials);
}

const struct module encryption_module = {
    MODULE_STATE(credentials), .start[START_MEMBERS] = start_credentials, .start[START_WATCHING] = encryption_start,
    .stop[STOP_LAST] = stop};
