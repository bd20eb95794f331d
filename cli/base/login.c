/* Encryption and tokens of the command's requests; see login.h. */
#include "cli/base/login.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "lib/archive/system_ca.h"
#include "cli/base/authority.h"
#include "cli/base/cli.h"
#include "cli/base/fetch.h"
#include "cli/base/layout.h"
#include "cli/base/local_socket.h"
#include "cli/base/route.h"
#include "cli/base/trusted.h"
#include "lib/wire/address.h"
#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/base/moment.h"
#include "lib/directory/nodefile.h"
#include "lib/trust/bundle.h"
#include "lib/trust/issue.h"
#include "lib/trust/pem.h"
#include "lib/trust/signature.h"
#include "lib/trust/token.h"

#define DAY_S 86400
#define OR_CHOOSE_PLAIN "if the node has no certificate yet, name it as http://HOST:PORT in --nodes"

static struct
{
    bool looked;
    const char *preferred;   /* an authority's file; may be NULL */
    char *source;            /* the file that shows that there are certificates; NULL: none */
    char *authorities;       /* PEM; NULL: none known */
    char token[TOKEN_BYTES]; /* "": none */
    char *key;               /* that signs the token: lib/trust/signature.h; NULL: none */
    bool open_here;          /* loopback addresses are asked in plain text */
    bool only_monitors;
    bool is_group;           /* the token and the authorities are from GROUP_TOKEN_FILE */
} login;

/* ---- Finding it -------------------------------------------------------------------------- */

/* The certificates in a file that has keys, too. */
static char *only_certificates(const char *text)
{
    char *all = must(strdup(""));
    gnutls_datum_t block;

    while ((block = pem_next(&text, PEM_CERTIFICATE)).size > 0) {
        char *more = format("%s%.*s", all, (int)block.size, block.data);

        free(all);
        all = more;
    }
    return all;
}

/* Valid until tomorrow, for clocks that differ. */
static void make_token(const struct secrets *s)
{
    struct token t = {.role = ROLE_ADMIN, .name = TOKEN_OWN_NAME,
                      .last_day = (uint32_t)(time(NULL) / DAY_S) + 1};

    if (token_make(s, &t, login.token) != FLO_OK) {
        login.token[0] = '\0';
    }
}

/* After a removal the secret alone proves nothing. path: the file that has this text. */
static void take_key(const char *path, const char *text)
{
    char *dir = directory_of(path), key[NODE_KEY_BYTES + 1];

    issue_forget(login.key);
    login.key = format("%s", dirfile_read(dir, NODE_KEY_FILE, key, sizeof key) == FLO_OK ? key : text);
    explicit_bzero(key, sizeof key);
    free(dir);
}

static void set_source(const char *path)
{
    free(login.source);
    login.source = format("%s", path);
}

static int take_environment(void)
{
    const char *token = getenv("FLOTILLA_TOKEN"), *file = getenv("FLOTILLA_CACERT");
    char *text;

    if (token != NULL && (!token_trim(token, login.token) || strpbrk(login.token, "\r\n") != NULL)) {
        complain("FLOTILLA_TOKEN is too long, or has several lines: set it to what 'flotilla token' prints");
        return CLI_USAGE;
    }
    if (file == NULL || file[0] == '\0') {
        return CLI_OK;
    }
    if (read_text(file, &text) == CLI_OK) {
        login.authorities = only_certificates(text);
        issue_forget(text);
    }
    if (login.authorities == NULL || login.authorities[0] == '\0') {
        complain("FLOTILLA_CACERT=%s gives no certificate: set it to the public part of the "
                 "cluster's " AUTHORITY_FILE, file);
        return CLI_USAGE;
    }
    set_source(file);
    return CLI_OK;
}

/* No authority is known yet. -1: look further. */
static int take_authority(const char *path, const char *option)
{
    struct secrets s;
    char *text;
    int rc = -1;

    if (access(path, F_OK) != 0) {
        return -1;
    }
    set_source(path);
    if (access(path, R_OK) != 0) {
        return -1;
    }
    if (read_private(path, option, &text) != CLI_OK) {
        return CLI_USAGE;
    }
    if (pem_secrets(text, &s) == FLO_OK) {
        login.authorities = only_certificates(text);
        if (login.token[0] == '\0') {
            make_token(&s);
            take_key(path, text);
        }
        rc = CLI_OK;
    }
    issue_forget(text);
    return rc;
}

/* The user has chosen the authority. The secret of another cluster must not be used: these nodes
 * would get an administrator's token for that one. -1: look further. */
static int take_token(const char *path, const char *option)
{
    struct secrets s;
    char *text = NULL;

    cli_quiet = true;
    if (login.token[0] == '\0' && read_private(path, option, &text) == CLI_OK &&
        certificates_overlap(text, login.authorities) && pem_secrets(text, &s) == FLO_OK) {
        make_token(&s);
        take_key(path, text);
    }
    cli_quiet = false;
    issue_forget(text);
    return login.token[0] != '\0' ? CLI_OK : -1;
}

/* -1: look further. */
static int look_at(const char *path, const char *option)
{
    return login.authorities == NULL ? take_authority(path, option) : take_token(path, option);
}

/* -1: look further. */
static int look_in(const char *dir, const char *option)
{
    static const char *const names[] = {AUTHORITY_FILE, BUNDLE_FILE, ("node1/" BUNDLE_FILE)};
    size_t n = layout_has_node(dir) ? 2 : layout_is_for_databases(dir) ? 0 : 3;
    int rc = -1;

    for (size_t i = 0; rc == -1 && i < n; i++) {
        char *path = format("%s/%s", dir, names[i]);

        rc = look_at(path, option);
        free(path);
    }
    return rc;
}

/* Is it certain that no node there has that file? home is a node's directory, or a cluster's. */
static bool no_node_has(const char *home, const char *name)
{
    bool none = access(home, X_OK) == 0;

    for (unsigned i = 0; none && i <= (layout_has_node(home) ? 0 : MEMBERS_MAX); i++) {
        char *path = i == 0 ? format("%s/%s", home, name) : format("%s/node%u/%s", home, i, name);

        none = access(path, F_OK) != 0 && errno == ENOENT;
        free(path);
    }
    return none;
}

void login_use(const char *pem, const char *token, const char *dir)
{
    char *path = format("%s/" AUTHORITY_FILE, dir);
    struct secrets s;

    login.looked = true;
    set_source("the cluster");
    free(login.authorities);
    login.authorities = only_certificates(pem);
    snprintf(login.token, sizeof login.token, "%s", token != NULL ? token : "");
    if (token == NULL && pem_secrets(pem, &s) == FLO_OK) {
        make_token(&s);
    }
    take_key(path, pem);
    free(path);
}

/* For a user who may not read the certificate in the directory `home`. */
static void take_group_token(const char *home, const char *option)
{
    char *path = format("%s/" GROUP_TOKEN_FILE, home), *text;
    int fd = access(path, R_OK) == 0 ? trusted_open(path, option) : -1;

    if (fd >= 0 && read_opened(fd, path, &text) == CLI_OK) {
        snprintf(login.token, sizeof login.token, "%.*s", (int)strcspn(text, "\r\n"), text);
        login.authorities = only_certificates(text);
        login.is_group = true;
        set_source(path);
        issue_forget(text);
    }
    free(path);
}

void login_only_monitors(void)
{
    login.only_monitors = true;
}

bool login_is_for_monitor(void)
{
    return login.only_monitors;
}

void login_prefer(const char *path)
{
    login.preferred = path;
}

int login_find(const char *home, const char *option)
{
    static const char variables[] = "FLOTILLA_CACERT, and set FLOTILLA_TOKEN";
    bool given;
    int rc;

    if (login.looked) {
        return CLI_OK;
    }
    login.looked = true;
    if (take_environment() != CLI_OK) {
        return CLI_USAGE;
    }
    local_socket_consider(home);
    given = login.authorities != NULL || login.token[0] != '\0';
    login.open_here = home != NULL && no_node_has(home, given ? BUNDLE_FILE : TLS_ONLY_FILE);
    rc = login.preferred != NULL ? look_at(login.preferred, NULL) : -1;
    if (rc == -1 && home != NULL) {
        rc = look_in(home, option);
    }
    if (rc == -1) {
        rc = look_in(".", variables);
    }
    if (rc == -1 && home == NULL) {
        rc = look_in(LAYOUT_DIR, variables);
    }
    if (rc == -1) {
        rc = look_in(INSTALLED_DIR, NULL);
    }
    if (rc == -1 && login.only_monitors && !given && login.source != NULL) {
        take_group_token(home != NULL ? home : INSTALLED_DIR, option);
    }
    return rc == -1 ? CLI_OK : rc;
}

/* ---- Using it -------------------------------------------------------------------------------- */

const char *login_authorities(void)
{
    return login.authorities;
}

bool login_is_limited(void)
{
    return token_looks_limited(login.token);
}

static bool has_own_token(void)
{
    return login.token[0] != '\0' && !login.is_group;
}

static bool is_url(const char *base)
{
    return strstr(base, "://") != NULL;
}

static bool needs_protection(const char *base)
{
    return !is_url(base) && !(login.open_here && address_is_loopback(base)) &&
           (login.source != NULL || login.token[0] != '\0');
}

/* The group's own node answers it without a token, even if the certificate has expired. */
static bool is_encrypted(const char *base)
{
    return strncasecmp(base, "https://", 8) == 0 ||
           (needs_protection(base) && login.authorities != NULL && !(login.is_group && route_stays_here(base)));
}

/* curl is connected, and has sent nothing yet. The group of a node's directory may not read its
 * certificate, and needs none for a connection that stays on this machine. */
static int without_authority_cb(void *arg, char *remote, char *local, int remote_port,
                                int local_port)
{
    bool stays_here = strcmp(remote, local) == 0 || address_is_loopback(remote);

    (void)arg, (void)remote_port, (void)local_port;
    return stays_here && !has_own_token() ? CURL_PREREQFUNC_OK : CURL_PREREQFUNC_ABORT;
}

static bool sign_for(const char *base, char out[SIGNATURE_BYTES])
{
    CURLU *url = must(curl_url());
    char message[SIGNED_BYTES], *host = NULL;
    bool ok = login.key != NULL && curl_url_set(url, CURLUPART_URL, base, CURLU_DEFAULT_SCHEME) == CURLUE_OK &&
              curl_url_get(url, CURLUPART_HOST, &host, 0) == CURLUE_OK &&
              signature_make(login.key, signature_message(login.token, host, message), out);

    curl_free(host);
    curl_url_cleanup(url);
    return ok;
}

/* What does not apply is unset: the handle may have served another node before. */
const char *login_prepare(CURL *c, const char *base)
{
    bool encrypted = is_encrypted(base), shows_token = encrypted && login.token[0] != '\0';
    char signature[SIGNATURE_BYTES];
    bool signs = shows_token && sign_for(base, signature);
    const char *socket = shows_token ? NULL : local_socket_of(base);

    curl_easy_setopt(c, CURLOPT_UNIX_SOCKET_PATH, socket);
    curl_easy_setopt(c, CURLOPT_HTTPAUTH, shows_token && !signs ? CURLAUTH_BEARER : CURLAUTH_BASIC);
    curl_easy_setopt(c, CURLOPT_XOAUTH2_BEARER, shows_token && !signs ? login.token : NULL);
    curl_easy_setopt(c, CURLOPT_USERNAME, signs ? signature : NULL);
    curl_easy_setopt(c, CURLOPT_PASSWORD, signs ? login.token : NULL);
    curl_easy_setopt(c, CURLOPT_PREREQFUNCTION,
                     needs_protection(base) && !encrypted && socket == NULL ? without_authority_cb : NULL);
    if (encrypted && login.authorities != NULL) {
        struct curl_blob blob = {.data = login.authorities, .len = strlen(login.authorities),
                                 .flags = CURL_BLOB_COPY};
        const char *address = is_url(base) ? base + strlen("https://") : base;

        curl_easy_setopt(c, CURLOPT_CAINFO_BLOB, &blob);
        curl_easy_setopt(c, CURLOPT_CAPATH, NULL); /* else the system's authorities count, too */
        /* A certificate need not have the name "localhost"; only nodes have one of this authority. */
        curl_easy_setopt(c, CURLOPT_SSL_VERIFYHOST, address_is_loopback(address) ? 0L : 2L);
    } else if (encrypted) {
        system_ca_use(c);
    }
    return is_url(base) ? "" : encrypted ? "https://" : "http://";
}

char *login_follow(const char *from, const char *address)
{
    char host[ADDRESS_MAX + 1], port[ADDRESS_MAX + 1];

    if (address == NULL || address_split(address, host, port) != FLO_OK ||
        strpbrk(host, "/@") != NULL) {
        return NULL;
    }
    return format("%s%s", is_encrypted(from) && !is_encrypted(address) && !login.is_group ? "https://" : "", address);
}

bool login_is_shut_out(json_t *answer)
{
    return strcmp(json_text(answer, "error.code", ""), "token_not_recorded") == 0;
}

const char *login_advice(const char *code)
{
    if (has_own_token()) {
        return NULL;
    }
    if (strcmp(code, "token_needed") == 0 || strcmp(code, "not_encrypted") == 0) {
        return "on a node's machine, use sudo or join the group of its directory (sudo usermod -aG flotilla "
               "USER, then log in again); elsewhere, set FLOTILLA_TOKEN and FLOTILLA_CACERT";
    }
    return strcmp(code, "not_permitted") == 0 || strcmp(code, "token_revoked") == 0 ? "run this with sudo" : NULL;
}

char *login_explain(CURLcode rc, const char *error)
{
    int64_t begins = rc == CURLE_PEER_FAILED_VERIFICATION && login.authorities != NULL ? certificates_begin(login.authorities) : 0;
    char text[BUNDLE_WHY_BYTES];

    if (begins > time(NULL)) {
        return format("its certificate is not valid yet: %s", certificate_blame_clock(begins, text));
    }
    if (rc == CURLE_PEER_FAILED_VERIFICATION && strstr(error, "not yet valid") != NULL) { /* curl keeps the date to itself */
        return format("its certificate is not valid yet, and this machine's clock says %.19s UTC: " CLOCK_ADVICE,
                      moment_time(time(NULL) * SECOND_US, text));
    }
    if (rc == CURLE_ABORTED_BY_CALLBACK && has_own_token()) {
        return format("not asked: FLOTILLA_TOKEN is set, but no authority is known to check the node "
                      "with: set FLOTILLA_CACERT; " OR_CHOOSE_PLAIN);
    }
    if (rc == CURLE_ABORTED_BY_CALLBACK) {
        return format("not asked: the cluster has certificates, but you cannot use %s: run this with sudo, "
                      "or set FLOTILLA_CACERT and FLOTILLA_TOKEN; " OR_CHOOSE_PLAIN, login.source);
    }
    if (rc == CURLE_PEER_FAILED_VERIFICATION && login.authorities != NULL && certificates_have_expired(login.authorities)) {
        return format("the cluster's authority in %s has expired, or this machine's clock is wrong: see "
                      "\"An expired authority\" in security.md", login.source);
    }
    if (rc == CURLE_PEER_FAILED_VERIFICATION) {
        return format("its certificate is not accepted (%s) when checked against %s: renew it, or "
                      "name another authority with FLOTILLA_CACERT", error,
                      login.authorities != NULL ? login.source : "this system's authorities");
    }
    if (rc == CURLE_SSL_CONNECT_ERROR) {
        return format("TLS failed (%s), so nothing was sent: try again, or " OR_CHOOSE_PLAIN,
                      error);
    }
    return NULL;
}
