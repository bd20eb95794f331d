/* See record.h. */
#include "cli/trust/record.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "cli/base/login.h"
#include "cli/base/targets.h"
#include "lib/trust/pepper.h"
#include "lib/trust/token.h"

#define PATIENCE_MS 5000
#define POLL_MS 10

/* -1: ask again. *is_required: without its record it would be refused. */
static int ask(const char *http, const char *path, bool *is_required)
{
    const char *code;
    struct fetch f;
    int result = RECORDED_AT_USE;

    fetch_init(&f, http, path);
    f.post = true;
    fetch_all(&f, 1);
    code = json_text(f.json, "error.code", "");
    *is_required = *is_required || json_flag(f.json, "required");
    if (f.code == 200 || f.code == 202) {
        result = f.code == 200 ? RECORDED : -1;
    } else if (f.code == 404 || strcmp(code, "old_members") == 0) {
        result = RECORDED_NEVER;
    } else if (f.code != 0 && strcmp(code, "other_secret") != 0) {
        complain("%s: %s", http, json_text(f.json, "error.message", "refused"));
        result = RECORDED_REFUSED;
    }
    fetch_close(&f);
    return result;
}

/* One node that has a leader is enough. Each is asked in turn, and left out once it has not answered. */
static enum recorded ask_all(const struct targets *t, const char *path, bool *is_required)
{
    uint64_t deadline = now_ms() + PATIENCE_MS;
    bool is_silent[MEMBERS_MAX] = {};
    unsigned n_silent = 0;

    for (unsigned turn = 0; n_silent < t->n && (turn < t->n || now_ms() < deadline); turn++) {
        unsigned i = turn % t->n;
        int result = is_silent[i] ? -1 : ask(t->http[i], path, is_required);

        if (result == RECORDED_AT_USE) {
            is_silent[i] = true;
            n_silent++;
        } else if (result != -1) {
            return (enum recorded)result;
        } else {
            sleep_ms(POLL_MS);
        }
    }
    return RECORDED_AT_USE;
}

enum recorded record_in_cluster(const struct args *a, const struct to_record *r)
{
    char hash[TOKEN_HASH_BYTES], *dir = directory_of(r->file), *path;
    struct pepper pepper = pepper_read(dir);
    bool is_required = pepper_exposes(&pepper, r->secret);
    enum recorded result = RECORDED_AT_USE;
    struct targets t;

    token_hash(r->text, hash);
    path = format("/_raft/token?name=%s&hash=%s&secret=%" PRIx64 "&last_day=%" PRIu32 "&machines=%u", r->name, hash,
                  secret_fingerprint(r->secret), r->last_day, r->machines);
    unsetenv("FLOTILLA_TOKEN"); /* no token may do this */
    login_prefer(r->file);
    cli_quiet = a->nodes == nullptr; /* an authority may be kept away from its cluster */
    if (targets_find(&t, a) == CLI_OK) {
        cli_quiet = false;
        result = ask_all(&t, path, &is_required);
    }
    cli_quiet = false;
    if (result == RECORDED_AT_USE && (is_required || a->nodes != nullptr || r->machines > 1)) {
        complain("nothing was made: the cluster must record it, and no node with a leader has answered; see '%s status'", cli_program);
        result = RECORDED_REFUSED;
    }
    targets_close(&t);
    free(path);
    free(dir);
    return result;
}
