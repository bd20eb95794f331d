/* A new machine's side of an invitation; daemon/http/routes/http_invitation.c is the other.
 *
 *   1. ask all its addresses for the authority's certificate, without trusting them or sending a secret
 *   2. keep the certificate that matches the pin
 *   3. show the invitation, only over TLS to a server that this authority has certified */
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "cli/base/fetch.h"
#include "cli/base/files.h"
#include "cli/base/login.h"
#include "cli/setup/setup.h"
#include "lib/base/textfile.h"

#define ELECTION_MS 10000
#define RETRY_MS 100
#define CLOCK_SKEW_S 1800 /* a new certificate is valid from an hour ago */

/* Mail may have wrapped and quoted the invitation. Only the whole of it parses, so pieces are joined until it does. */
static bool find_invitation(const char *all, struct invitation *i, char text[INVITATION_BYTES])
{
    static const char letters[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_";

    for (all = strstr(all, INVITATION_PREFIX); all != NULL; all = strstr(all + 1, INVITATION_PREFIX)) {
        size_t used = 0, n;

        for (const char *at = all; (n = strspn(at, letters)) > 0 && used + n < INVITATION_BYTES; used += n) {
            snprintf(text + used, INVITATION_BYTES - used, "%.*s", (int)n, at);
            if (invitation_parse(i, text)) {
                return true;
            }
            at += n + strspn(at + n, " \t\r\n>=");
        }
    }
    return false;
}

/* Up to the invitation's end or an empty line within it, so that a user who pastes one need not end the input. */
static char *read_input(struct invitation *i, char text[INVITATION_BYTES])
{
    enum { KEPT_BYTES = 8192, LINES_MAX = 1000 };
    char *kept = must(calloc(1, KEPT_BYTES));

    for (unsigned n = 0; n < LINES_MAX && !find_invitation(kept, i, text); n++) {
        size_t at = strstr(kept, INVITATION_PREFIX) != NULL ? strlen(kept) : 0;

        if (fgets(kept + at, (int)(KEPT_BYTES - at), stdin) == NULL || (at > 0 && kept[at] == '\n')) {
            break;
        }
    }
    return kept;
}

int introduce_read(const char *word, struct invitation *i, char text[INVITATION_BYTES])
{
    char error[TEXTFILE_ERROR_BYTES], *all;
    bool ok;

    if (strncmp(word, INVITATION_PREFIX, strlen(INVITATION_PREFIX)) == 0) {
        all = format("%s", word);
    } else {
        all = strcmp(word, "-") == 0 ? read_input(i, text) : textfile_read(word, false, error);
    }
    if (all == NULL) {
        complain("%s; give an invitation (" INVITATION_PREFIX "…), a file that contains one, or - for stdin", error);
        return CLI_USAGE;
    }
    ok = find_invitation(all, i, text);
    if (!ok) {
        complain("the invitation is missing or incomplete: copy the whole word that begins with " INVITATION_PREFIX
                 ", or make another with 'flotilla invite' on a member");
    }
    free(all);
    return ok ? CLI_OK : CLI_USAGE;
}

static int take_authority(struct setup *s, const struct fetch *f)
{
    long long skew = llabs(json_number(f->json, "time_ms", 0) / 1000 - (long long)time(NULL));

    if (skew > CLOCK_SKEW_S) {
        complain("the clocks of this machine and of %s differ by %lld minutes, so certificates would be refused: "
                 "set them, for example with NTP", f->base, skew / 60);
        return CLI_REFUSED;
    }
    s->authority = format("%s", json_text(f->json, "authority", ""));
    return CLI_OK;
}

/* greeting: a member's answer to step 1. It is replaced by the answer to step 3, or gets an error. */
static void show_invitation(struct setup *s, const struct invitation *i, const char *text,
                            struct fetch *greeting)
{
    char *pinned = invitation_pinned(i, json_text(greeting->json, "certificates", ""));
    struct fetch f;

    if (pinned == NULL && greeting->code != 0) {
        greeting->code = 0;
        snprintf(greeting->error, sizeof greeting->error, "this server is not of the cluster that made the "
                 "invitation, and was not shown it; make a new one with 'flotilla invite' on a member");
    } else if (pinned != NULL) {
        login_use(pinned, text, s->dir);
        fetch_init(&f, greeting->base, "/_raft/invitation");
        f.post = f.verbatim = true;
        fetch_all(&f, 1);
        s->may_be_counted = f.code != 403 && (s->may_be_counted || f.code == 200 || (f.code == 0 && !f.unsent) ||
                                              strcmp(json_text(f.json, "error.code", ""), "not_recorded") == 0);
        if (s->authority != NULL && f.code != 503) { /* an earlier attempt got that, perhaps with an invitation that has ended */
            fetch_close(&f);
        } else {
            fetch_close(greeting);
            *greeting = f;
        }
    }
    free(pinned);
}

/* Returns how many addresses there are. */
static unsigned greet_all(const struct invitation *i, struct fetch f[MEMBERS_MAX])
{
    char *list = format("%s", i->addresses), *rest = list;
    unsigned n = 0;

    for (; rest != NULL && n < MEMBERS_MAX; n++) {
        char *url = format("https://%s", strsep(&rest, ","));

        fetch_init(&f[n], url, "/_raft/authority");
        f[n].unverified = f[n].verbatim = true;
        free(url);
    }
    free(list);
    fetch_all(f, n);
    return n;
}

static int say_why_not(const struct fetch *f, unsigned n)
{
    bool is_silent = true, is_refused = false;

    for (unsigned k = 0; k < n; k++) {
        complain("%s: %s", f[k].base, f[k].code == 0 ? f[k].error : json_text(f[k].json, "error.message", "refused"));
        is_refused = is_refused || f[k].code != 0;
        is_silent = is_silent && f[k].unsent;
    }
    if (is_silent) {
        complain("no member was reached: check that they run, that firewalls allow it, and this machine's clock. If "
                 "the members or the authority have changed, run 'flotilla invite' on a member for a new invitation");
    }
    return is_refused ? CLI_REFUSED : CLI_UNREACHABLE;
}

/* -1: the members have no leader, or are still counting this machine; try again. A 403 is final, since the others may not have heard of a
 * revocation yet. */
static int ask_members(struct setup *s, const struct invitation *i, const char *text, bool may_wait, char **member)
{
    struct fetch f[MEMBERS_MAX];
    unsigned n = greet_all(i, f);
    bool is_electing = false;
    int rc = -1;

    for (unsigned k = 0; k < n && rc == -1; k++) {
        show_invitation(s, i, text, &f[k]);
        if (f[k].code == 200) {
            *member = format("%s", f[k].base + strlen("https://"));
            rc = s->authority == NULL ? take_authority(s, &f[k]) : CLI_OK;
        } else if (f[k].code == 403) {
            rc = say_why_not(&f[k], 1);
        }
        is_electing = is_electing || f[k].code == 503;
    }
    if (rc == -1 && !(is_electing && may_wait)) {
        rc = say_why_not(f, n);
    }
    for (unsigned k = 0; k < n; k++) {
        fetch_close(&f[k]);
    }
    return rc;
}

int introduce(struct setup *s, const struct invitation *i, const char *text, char **member)
{
    uint64_t until = now_ms() + ELECTION_MS;
    char *path = format("%s/" NODE_KEY_FILE, s->dir), key[NODE_KEY_BYTES];
    bool is_new = access(path, F_OK) != 0;
    int rc = -1;

    node_key_make(key);
    if (is_new && file_replace(path, key, 0600, &s->dir_stat) != CLI_OK) {
        rc = CLI_USAGE;
    }
    while (rc == -1 && (rc = ask_members(s, i, text, now_ms() < until && now_ms() < s->deadline, member)) == -1) {
        sleep_ms(RETRY_MS);
    }
    if (rc == CLI_OK) {
        login_use(s->authority, NULL, s->dir);
    } else if (is_new && !s->may_be_counted) {
        (void)unlink(path); /* a refusal leaves no directory behind */
    }
    free(path);
    return rc;
}
