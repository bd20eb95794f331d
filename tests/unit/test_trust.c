/* Certificates, secrets and tokens (lib/trust/): what is made can be read, and nothing else. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <gnutls/x509.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/trust/bundle.h"
#include "lib/trust/denylist.h"
#include "lib/trust/guest_keys.h"
#include "lib/trust/invitation.h"
#include "lib/trust/issue.h"
#include "lib/trust/pem.h"
#include "lib/trust/renew.h"
#include "lib/trust/token.h"

#define DAY_S 86400

static char *authority; /* of "shop" */
static char *bundle2;   /* node 2's */

static int make_all(void **state)
{
    static const char *const names[] = {"db2.example.org", "10.0.0.2", "::1"};
    const struct issue_node what = {.node = 2, .names = names, .n_names = 3};
    char why[BUNDLE_WHY_BYTES];

    (void)state;
    return sodium_init() < 0 || issue_authority("shop", &authority, why) != FLO_OK ||
           issue_bundle(authority, &what, &bundle2, why) != FLO_OK;
}

static int forget_all(void **state)
{
    (void)state;
    issue_forget(authority);
    issue_forget(bundle2);
    return 0;
}

static void test_bundle_has_what_was_asked_for(void **state)
{
    char why[BUNDLE_WHY_BYTES] = "";
    struct bundle b;

    (void)state;
    assert_int_equal(bundle_parse(&b, bundle2, why), FLO_OK);
    assert_string_equal(b.cluster, "shop");
    assert_int_equal(b.node, 2);
    assert_int_equal(b.secrets.n, 1);
    assert_in_range(b.expires, time(NULL) + (CERTIFICATE_DAYS - 1) * DAY_S,
                    time(NULL) + CERTIFICATE_DAYS * DAY_S);
    assert_null(strstr(b.authorities, "PRIVATE"));
    bundle_close(&b);
}

/* The authority's key must not leave its file. */
static void test_bundle_has_one_key(void **state)
{
    const char *first = strstr(bundle2, "BEGIN PRIVATE KEY");

    (void)state;
    assert_non_null(first);
    assert_null(strstr(first + 1, "BEGIN PRIVATE KEY"));
}

/* Without any one of its blocks, and with another's, it is refused with a reason. */
static void test_incomplete_and_mixed_bundles(void **state)
{
    static const char *const labels[] = {"PRIVATE KEY", "FLOTILLA SECRET", "CERTIFICATE"};
    const struct issue_node three = {.node = 3};
    char why[BUNDLE_WHY_BYTES], *other, *mixed = NULL;
    struct bundle b;

    (void)state;
    for (unsigned i = 0; i < 3; i++) {
        char *text = strdup(bundle2);

        for (char *p = text; (p = strstr(p, labels[i])) != NULL;) {
            p[0] = 'X';
        }
        why[0] = '\0';
        assert_int_equal(bundle_parse(&b, text, why), FLO_CORRUPT);
        assert_non_null(strstr(why, "flotilla cert node"));
        free(text);
    }
    assert_int_equal(issue_bundle(authority, &three, &other, why), FLO_OK);
    assert_true(asprintf(&mixed, "%.*s%s", (int)(strstr(bundle2, "-----BEGIN PRIVATE") - bundle2),
                         bundle2, strstr(other, "-----BEGIN PRIVATE")) > 0);
    assert_int_equal(bundle_parse(&b, mixed, why), FLO_CORRUPT);
    assert_non_null(strstr(why, "key does not belong"));
    free(mixed);
    issue_forget(other);
}

static void test_file_is_its_owners_only(void **state)
{
    char path[] = "/tmp/test_trust.XXXXXX", why[BUNDLE_WHY_BYTES];
    int fd = mkstemp(path);
    struct bundle b;

    (void)state;
    assert_true(fd >= 0);
    assert_int_equal(write(fd, bundle2, strlen(bundle2)), strlen(bundle2));
    close(fd);
    assert_int_equal(bundle_read(&b, path, why), FLO_OK);
    bundle_close(&b);
    assert_int_equal(chmod(path, 0640), 0);
    assert_int_equal(bundle_read(&b, path, why), FLO_IDENTITY);
    assert_non_null(strstr(why, "chmod 600"));
    unlink(path);
    assert_int_equal(bundle_read(&b, path, why), FLO_NOTFOUND);
}

/* Would a node with the first file let in one with the second, with its tokens? */
static bool accepts(const struct bundle *a, const struct bundle *b)
{
    const struct token t = {.role = ROLE_READ, .name = "x"};
    gnutls_datum_t list = {(unsigned char *)a->authorities, (unsigned)strlen(a->authorities)};
    gnutls_datum_t own = {(unsigned char *)b->certificate, (unsigned)strlen(b->certificate)};
    gnutls_x509_trust_list_t trust;
    gnutls_x509_crt_t cert;
    unsigned status = 1;
    struct token got;
    char text[TOKEN_BYTES];

    gnutls_x509_trust_list_init(&trust, 0);
    gnutls_x509_trust_list_add_trust_mem(trust, &list, NULL, GNUTLS_X509_FMT_PEM, 0, 0);
    gnutls_x509_crt_init(&cert);
    gnutls_x509_crt_import(cert, &own, GNUTLS_X509_FMT_PEM);
    gnutls_x509_trust_list_verify_crt(trust, &cert, 1, 0, &status, NULL);
    gnutls_x509_crt_deinit(cert);
    gnutls_x509_trust_list_deinit(trust, 1);
    return status == 0 && token_make(&b->secrets, &t, text) == FLO_OK &&
           token_check(&a->secrets, text, 0, &got) == FLO_OK;
}

static void test_wrong_names_are_refused(void **state)
{
    static const char *const bad[] = {"", "a b", "x\ny", "http://x/"};
    char why[BUNDLE_WHY_BYTES], *text;

    (void)state;
    for (unsigned i = 0; i < 4; i++) {
        const struct issue_node what = {.node = 1, .names = &bad[i], .n_names = 1};

        assert_int_equal(issue_bundle(authority, &what, &text, why), FLO_INVALID);
        assert_null(text);
    }
    assert_int_equal(issue_bundle("nothing", &(struct issue_node){.node = 1}, &text, why),
                     FLO_CORRUPT);
    assert_int_equal(issue_authority("", &text, why), FLO_INVALID);
}

/* A cluster may have any name; a certificate has it as it is. */
static void test_names_of_clusters(void **state)
{
    static const char *const names[] = {"a,b", " #x=\"y\" + <z>; \\ ", "größer"};

    (void)state;
    for (unsigned i = 0; i < 3; i++) {
        char why[BUNDLE_WHY_BYTES], *file, *text;
        struct bundle b;

        assert_int_equal(issue_authority(names[i], &file, why), FLO_OK);
        assert_int_equal(issue_bundle(file, &(struct issue_node){.node = 1}, &text, why), FLO_OK);
        assert_int_equal(bundle_parse(&b, text, why), FLO_OK);
        assert_string_equal(b.cluster, names[i]);
        bundle_close(&b);
        issue_forget(text);
        issue_forget(file);
    }
}

/* Between two steps every node of before and after understands each other: what one shows, the
 * other's file accepts. */
static void test_rotation(void **state)
{
    const struct issue_node what = {.node = 1};
    char why[BUNDLE_WHY_BYTES], *file = strdup(authority), *text;
    struct bundle was, is;
    unsigned step;

    (void)state;
    assert_int_equal(issue_bundle(file, &what, &text, why), FLO_OK);
    assert_int_equal(bundle_parse(&was, text, why), FLO_OK);
    issue_forget(text);
    for (unsigned i = 0; i < 3; i++) {
        char *next;

        assert_int_equal(issue_rotate(file, &next, &step, why), FLO_OK);
        assert_int_equal(step, i);
        issue_forget(file);
        file = next;
        assert_int_equal(issue_bundle(file, &what, &text, why), FLO_OK);
        assert_int_equal(bundle_parse(&is, text, why), FLO_OK);
        issue_forget(text);
        assert_true(accepts(&was, &is) && accepts(&is, &was));
        bundle_close(&was);
        was = is;
    }
    assert_int_equal(bundle_parse(&is, bundle2, why), FLO_OK);
    assert_false(accepts(&was, &is));
    bundle_close(&is);
    bundle_close(&was);
    issue_forget(file);
}

static struct secrets secrets_of(const char *file)
{
    struct secrets s;

    assert_int_equal(pem_secrets(file, &s), FLO_OK);
    return s;
}

static char *rotate(char *file, const char *revoke)
{
    char why[BUNDLE_WHY_BYTES], *next, *all;
    unsigned step;

    assert_int_equal(issue_rotate(file, &next, &step, why), FLO_OK);
    assert_true(asprintf(&all, "%s%s", next, revoke) > 0);
    issue_forget(file);
    issue_forget(next);
    return all;
}

/* The names that were revoked go with the secret of their tokens, and not before. */
static void test_rotation_forgets_revoked_tokens(void **state)
{
    struct secrets s;
    char *file;

    (void)state;
    assert_true(asprintf(&file, "%srevoked-token old\n", authority) > 0);
    file = rotate(rotate(file, ""), "revoked-token new\n");
    s = secrets_of(file);
    assert_int_equal(s.n_revoked, 2);
    file = rotate(file, "");
    s = secrets_of(file);
    assert_int_equal(s.n_revoked, 1);
    assert_string_equal(s.revoked[0], "new");
    issue_forget(file);
}

/* ---- Tokens ----------------------------------------------------------------------------- */

static const struct secrets one = {.n = 1, .bytes = {{1}}};

static void test_token_says_what_it_was_made_for(void **state)
{
    struct token t = {.role = ROLE_READ, .name = "grafana-1", .last_day = 20000}, got;
    char text[TOKEN_BYTES];

    (void)state;
    assert_int_equal(token_make(&one, &t, text), FLO_OK);
    assert_int_equal(token_check(&one, text, 20000LL * DAY_S + DAY_S - 1, &got), FLO_OK);
    assert_int_equal(got.role, ROLE_READ);
    assert_string_equal(got.name, "grafana-1");
    assert_int_equal(token_check(&one, text, 20001LL * DAY_S, &got), FLO_TIMEOUT);
}

/* No change of a byte makes another good token, nor does another cluster's secret. */
static void test_changed_tokens_are_refused(void **state)
{
    const struct token t = {.role = ROLE_MONITOR, .name = "p"};
    const struct secrets two = {.n = 1, .bytes = {{2}}};
    struct token got;
    char text[TOKEN_BYTES];

    (void)state;
    assert_int_equal(token_make(&one, &t, text), FLO_OK);
    assert_int_equal(token_check(&two, text, 0, &got), FLO_IDENTITY);
    for (char *p = text; *p != '\0'; p++) {
        char was = *p;

        for (int c = 1; c < 256; c++) {
            *p = (char)c;
            if (*p != was) {
                assert_int_equal(token_check(&one, text, 0, &got), FLO_IDENTITY);
            }
        }
        *p = '\0';
        assert_int_equal(token_check(&one, text, 0, &got), FLO_IDENTITY);
        *p = was;
    }
    assert_int_equal(token_check(&one, text, 0, &got), FLO_OK);
}

/* While the secret changes, tokens of both are good; new ones are made with the first. */
static void test_two_secrets(void **state)
{
    const struct secrets both = {.n = 2, .bytes = {{2}, {1}}}, later = {.n = 1, .bytes = {{2}}};
    const struct token t = {.role = ROLE_ADMIN, .name = "a"};
    struct token got;
    char text[TOKEN_BYTES];

    (void)state;
    assert_int_equal(token_make(&one, &t, text), FLO_OK);
    assert_int_equal(token_check(&both, text, 0, &got), FLO_OK);
    assert_int_equal(token_make(&both, &t, text), FLO_OK);
    assert_int_equal(token_check(&later, text, 0, &got), FLO_OK);
}

/* Every file that is made of the authority's from then on knows it. */
static void test_revoked_tokens(void **state)
{
    const struct issue_node what = {.node = 1};
    struct token t = {.role = ROLE_READ, .name = "lost"}, got;
    char token[TOKEN_BYTES], other[TOKEN_BYTES], why[BUNDLE_WHY_BYTES], *file, *text;
    struct bundle b;

    (void)state;
    assert_true(asprintf(&file, "%srevoked-token lost\n", authority) > 0);
    assert_int_equal(issue_bundle(file, &what, &text, why), FLO_OK);
    assert_int_equal(bundle_parse(&b, text, why), FLO_OK);
    assert_int_equal(token_make(&b.secrets, &t, token), FLO_OK);
    strcpy(t.name, "kept");
    assert_int_equal(token_make(&b.secrets, &t, other), FLO_OK);
    assert_int_equal(token_check(&b.secrets, token, 0, &got), FLO_LOST);
    assert_int_equal(token_check(&b.secrets, other, 0, &got), FLO_OK);
    bundle_close(&b);
    issue_forget(text);
    issue_forget(file);
}

static void test_no_token_for_that(void **state)
{
    char text[TOKEN_BYTES];
    struct token t = {.role = ROLE_NONE, .name = "a"};

    (void)state;
    assert_int_equal(token_make(&one, &t, text), FLO_INVALID);
    t.role = ROLE_READ;
    strcpy(t.name, "a.b");
    assert_int_equal(token_make(&one, &t, text), FLO_INVALID);
}

/* Under the sanitizers, this also finds what the walk through the directory leaves behind. */
static void test_node_that_stops_writes_no_guest_key(void **state)
{
    const atomic_bool stopping = true;
    char dir[] = "/tmp/test_trust.XXXXXX";

    (void)state;
    assert_non_null(mkdtemp(dir));
    assert_int_equal(guest_keys_update(dir, one.bytes[0], 1, 1, &stopping), FLO_OK);
    assert_int_equal(rmdir(dir), 0);
}

static char node_dir[] = "/tmp/test_trust.XXXXXX";
static const char *const node_files[] = {"a.db", "a.db-fence", "a.db-pos"};
static int syncs_until_drop;

static const char *in_node(const char *file)
{
    static char path[64];

    snprintf(path, sizeof path, "%s/%s", node_dir, file);
    return path;
}

int __real_fsync(int fd);
int __wrap_fsync(int fd);
int __wrap_fsync(int fd)
{
    if (--syncs_until_drop == 0) {
        for (int i = 0; i < 3; i++) {
            assert_int_equal(unlink(in_node(node_files[i])), 0);
        }
    }
    return __real_fsync(fd);
}

/* The first sync is that of the node's key, the second that of the database's. */
static void test_database_that_is_dropped_meanwhile_leaves_no_key(void **state)
{
    (void)state;
    assert_non_null(mkdtemp(node_dir));
    for (int i = 0; i < 3; i++) {
        assert_int_equal(mknod(in_node(node_files[i]), S_IFREG, 0), 0);
        assert_int_equal(chmod(in_node(node_files[i]), 0660), 0);
    }
    syncs_until_drop = 2;
    assert_int_equal(guest_keys_update(node_dir, one.bytes[0], 1, 1, NULL), FLO_OK);
    assert_int_equal(syncs_until_drop, 0);
    assert_int_equal(unlink(in_node("guest.key")), 0);
    assert_int_equal(rmdir(node_dir), 0);
}

static void test_a_scope_cannot_be_changed_or_removed(void **state)
{
    const struct secrets s = {.n = 1, .bytes = {{1}}};
    struct token t = {.role = ROLE_READ, .name = "a"};
    char text[TOKEN_BYTES], other[TOKEN_BYTES];

    (void)state;
    assert_null(scope_add(&t.scope, "acme/*"));
    assert_int_equal(token_make(&s, &t, text), FLO_OK);
    assert_int_equal(token_check(&s, text, 0, &t), FLO_OK);
    for (size_t i = 0; text[i] != '\0'; i++) {
        for (int c = '!'; c <= '~'; c++) {
            strcpy(other, text);
            other[i] = (char)c;
            assert_int_equal(token_check(&s, other, 0, &t), c == text[i] ? FLO_OK : FLO_IDENTITY);
        }
    }
    snprintf(other, sizeof other, "read.a.0%s", strrchr(text, '.'));
    assert_int_equal(token_check(&s, other, 0, &t), FLO_IDENTITY);
}

static void fill_denylist(struct denylist *d, const struct secrets *s)
{
    static char text[DENYLIST_NAMES_MAX * DENYLIST_LINE + 1];
    struct denylist sample = {0};

    assert_int_equal(denylist_add(&sample, s, "x"), FLO_OK);
    for (size_t i = 0; i < DENYLIST_NAMES_MAX; i++) {
        sprintf(text + i * DENYLIST_LINE, "%.8s %-32.5zu\n", sample.text, i);
    }
    assert_int_equal(denylist_merge(d, s, text, strlen(text)), FLO_OK);
    denylist_close(&sample);
}

static void test_a_full_denylist_has_room_after_each_rotation(void **state)
{
    struct denylist d = {0};

    (void)state;
    for (uint8_t i = 0; i < 4; i++) {
        const struct secrets s = {.n = 1, .bytes = {{i}}};

        assert_false(denylist_has(&d, &s, "00007"));
        assert_int_equal(denylist_add(&d, &s, "00007"), FLO_OK);
        fill_denylist(&d, &s);
        assert_int_equal(denylist_add(&d, &s, "more"), FLO_TOOBIG);
        assert_int_equal(denylist_add(&d, &s, "00007"), FLO_OK);
        assert_true(denylist_has(&d, &s, "09999") && d.bytes <= DENYLIST_BYTES_MAX);
    }
    denylist_close(&d);
}

static void test_a_name_revoked_during_a_rotation_stays_revoked(void **state)
{
    const struct secrets both = {.n = 2, .bytes = {{1}, {2}}}, next = {.n = 1, .bytes = {{2}}};
    struct denylist d = {0};

    (void)state;
    assert_int_equal(denylist_add(&d, &both, "lost"), FLO_OK);
    assert_true(denylist_has(&d, &next, "lost"));
    denylist_close(&d);
}

static void test_no_character_of_an_invitation_can_be_changed(void **state)
{
    struct invitation made = {.addresses = "10.0.0.1:7401,[::1]:7411", .end = 1000}, read;
    char text[INVITATION_BYTES];
    struct secrets s;

    (void)state;
    assert_int_equal(pem_secrets(authority, &s), FLO_OK);
    assert_int_equal(invitation_make(&made, authority, text), FLO_OK);
    assert_int_equal(invitation_check(&read, text, s.bytes[0], 1000), FLO_OK);
    assert_int_equal(invitation_check(&read, text, s.bytes[0], 1001), FLO_TIMEOUT);
    for (char *at = text; *at != '\0'; at++) {
        char was = *at;

        *at = was == 'A' ? 'Q' : 'A';
        assert_int_equal(invitation_check(&read, text, s.bytes[0], 0), FLO_IDENTITY);
        *at = '\0';
        assert_false(invitation_parse(&read, text));
        *at = was;
    }
}

static void test_renewal_is_due_only_when_it_helps(void **state)
{
    const char *wanted = "new.example.org, 2001:DB8:0::1,no/name";
    char why[BUNDLE_WHY_BYTES], *text;
    int64_t now = time(NULL);
    struct bundle b, next;

    (void)state;
    assert_int_equal(bundle_parse(&b, bundle2, why), FLO_OK);
    assert_false(renew_is_due(&b, "", b.expires - (RENEW_DAYS + 1LL) * DAY_S));
    assert_true(renew_is_due(&b, "", b.expires - (RENEW_DAYS - 1LL) * DAY_S));
    assert_true(renew_is_due(&b, "", b.expires + DAY_S));
    assert_false(renew_is_due(&b, "", 0));
    assert_false(renew_is_due(&b, "", now + (AUTHORITY_DAYS + 1LL) * DAY_S));
    assert_true(renew_is_due(&b, wanted, now));

    assert_int_equal(renew_bundle(&b, authority, wanted, &text, why), FLO_OK);
    assert_int_equal(bundle_parse(&next, text, why), FLO_OK);
    assert_false(renew_is_due(&next, wanted, now));
    assert_false(renew_is_due(&next, "db2.example.org,10.0.0.2,::1", now));
    assert_string_not_equal(next.key, b.key);
    issue_forget(text);
    bundle_close(&next);
    bundle_close(&b);
}

static void test_renewal_undoes_no_rotation_or_revocation(void **state)
{
    char why[BUNDLE_WHY_BYTES], *rotated;
    struct bundle b;
    unsigned step;

    (void)state;
    assert_int_equal(bundle_parse(&b, bundle2, why), FLO_OK);
    assert_int_equal(issue_rotate(authority, &rotated, &step, why), FLO_OK);
    assert_true(renew_authority_fits(&b, authority));
    assert_false(renew_authority_fits(&b, rotated));
    memcpy(b.secrets.revoked[b.secrets.n_revoked++], "lost", sizeof "lost");
    assert_false(renew_authority_fits(&b, authority));
    issue_forget(rotated);
    bundle_close(&b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_bundle_has_what_was_asked_for),
        cmocka_unit_test(test_bundle_has_one_key),
        cmocka_unit_test(test_incomplete_and_mixed_bundles),
        cmocka_unit_test(test_file_is_its_owners_only),
        cmocka_unit_test(test_wrong_names_are_refused),
        cmocka_unit_test(test_names_of_clusters),
        cmocka_unit_test(test_rotation),
        cmocka_unit_test(test_rotation_forgets_revoked_tokens),
        cmocka_unit_test(test_token_says_what_it_was_made_for),
        cmocka_unit_test(test_changed_tokens_are_refused),
        cmocka_unit_test(test_two_secrets),
        cmocka_unit_test(test_no_character_of_an_invitation_can_be_changed),
        cmocka_unit_test(test_renewal_is_due_only_when_it_helps),
        cmocka_unit_test(test_renewal_undoes_no_rotation_or_revocation),
        cmocka_unit_test(test_revoked_tokens),
        cmocka_unit_test(test_no_token_for_that),
        cmocka_unit_test(test_a_scope_cannot_be_changed_or_removed),
        cmocka_unit_test(test_a_full_denylist_has_room_after_each_rotation),
        cmocka_unit_test(test_a_name_revoked_during_a_rotation_stays_revoked),
        cmocka_unit_test(test_node_that_stops_writes_no_guest_key),
        cmocka_unit_test(test_database_that_is_dropped_meanwhile_leaves_no_key),
    };

    return cmocka_run_group_tests(tests, make_all, forget_all);
}
