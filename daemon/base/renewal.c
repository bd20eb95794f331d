/* See renewal.h. */
#include "daemon/base/renewal.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"
#include "lib/worker/log.h"
#include "lib/trust/issue.h"
#include "lib/trust/renew.h"

void renewal_check(struct renewal *r, const char *dir, const struct bundle *b, const char *names)
{
    char *text = NULL;

    r->authority = calloc(1, BUNDLE_BYTES_MAX + 1);
    r->has_file = r->authority != NULL && dirfile_read(dir, AUTHORITY_FILE, r->authority, BUNDLE_BYTES_MAX) == FLO_OK;
    if (r->has_file && (issue_rotation_step(r->authority) != 0 || b->secrets.n > 1)) {
        r->rotating_to = issue_newest(r->authority);
    }
    if (!r->has_file || !renew_authority_fits(b, r->authority)) {
        renewal_close(r);
        return;
    }
    if (renew_is_due(b, names, time(NULL)) && renew_bundle(b, r->authority, names, &text, r->why) == FLO_OK) {
        r->has_renewed = dirfile_write_mode(dir, BUNDLE_FILE, text, 0600) == FLO_OK;
        if (!r->has_renewed) {
            snprintf(r->why, sizeof r->why, BUNDLE_FILE ": %s", strerror(errno));
        }
    }
    issue_forget(text);
}

void renewal_take(struct renewal *last, struct renewal *result)
{
    if (result->has_renewed) {
        log_info("certificate_renewed", "file=%s", BUNDLE_FILE);
    } else if (result->why[0] != '\0' && strcmp(result->why, last->why) != 0) {
        log_warn("certificate_not_renewed", "reason=%s hint=\"the node keeps its certificate, and tries again\"",
                 log_quote(result->why));
    }
    renewal_close(last);
    *last = *result;
    result->authority = NULL;
}

void renewal_close(struct renewal *r)
{
    issue_forget(r->authority);
    r->authority = NULL;
}

/* The next state of the file; NULL after an error. */
static char *rotated(const struct rotation_order *o, const char *authority, char *why)
{
    unsigned done = issue_steps_to(authority, o->to), unused;
    char *text = NULL;
    int rc;

    if (done >= o->step) {
        return strdup(authority);
    }
    if (done + 1 != o->step) {
        snprintf(why, BUNDLE_WHY_BYTES, "its " AUTHORITY_FILE " has missed a step");
        return NULL;
    }
    rc = o->step == 1 ? issue_add(authority, o->added, &text, why) : issue_rotate(authority, &text, &unused, why);
    return rc == FLO_OK ? text : NULL;
}

void renewal_rotate(const struct rotation_order *o, const char *dir, const struct bundle *b, char *why)
{
    char *before = calloc(1, BUNDLE_BYTES_MAX + 1), *after = NULL, *certificate = NULL;
    struct bundle next = {0};

    snprintf(why, BUNDLE_WHY_BYTES, AUTHORITY_FILE " cannot be read");
    if (before != NULL && dirfile_read(dir, AUTHORITY_FILE, before, BUNDLE_BYTES_MAX) == FLO_OK) {
        after = rotated(o, before, why);
    }
    if (after != NULL && renew_bundle(b, after, "", &certificate, why) == FLO_OK &&
        bundle_parse(&next, certificate, why) == FLO_OK) {
        if (!certificates_overlap(b->authorities, next.authorities)) {
            snprintf(why, BUNDLE_WHY_BYTES, "its " AUTHORITY_FILE " does not match its certificate");
        } else if (dirfile_write_mode(dir, AUTHORITY_FILE, after, 0600) != FLO_OK ||
                   dirfile_write_mode(dir, BUNDLE_FILE, certificate, 0600) != FLO_OK) {
            snprintf(why, BUNDLE_WHY_BYTES, "its keys cannot be written: %s", strerror(errno));
        } else {
            why[0] = '\0';
        }
    }
    bundle_close(&next);
    issue_forget(before);
    issue_forget(after);
    issue_forget(certificate);
}
