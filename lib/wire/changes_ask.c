/* See changes_ask.h. */
#include "lib/wire/changes_ask.h"

#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"

#define CONNECT_MS 5000
#define ANSWER_MS 30000 /* a daemon that is still working answers without frames */
#define LOOK_MS 100

void changes_ask_init(struct changes_ask *a, const char *dir, const char *db, const char *table,
                      uint64_t from_txid, uint64_t to_txid)
{
    *a = (struct changes_ask){.request.type = MSG_CHANGES, .place.at.position.txid = from_txid};
    client_init(&a->client, dir);
    snprintf(a->request.changes.db, sizeof a->request.changes.db, "%s", db);
    a->request.changes.form = FORM_FIELDS;
    a->request.changes.to = to_txid;
    if (table != NULL) {
        a->request.changes.tables = (struct wire_blob){(const uint8_t *)table, (uint32_t)strlen(table) + 1};
    }
}

void changes_ask_close(struct changes_ask *a)
{
    client_close(&a->client);
}

static int fail(struct changes_ask *a, int rc, const char *why)
{
    snprintf(a->why, sizeof a->why, "%s", why);
    return rc;
}

static int take_answer(struct changes_ask *a, const struct wire_msg *m)
{
    struct wire_blob bytes = m->changes_are.bytes;

    if (m->type == MSG_RESULT && m->result.code != FLO_OK) {
        return fail(a, (int)m->result.code, m->result.text);
    }
    if (m->type != MSG_CHANGES_ARE) {
        return fail(a, FLO_PROTOCOL, flo_strerror(FLO_PROTOCOL));
    }
    if (m->changes_are.code != FLO_OK) {
        snprintf(a->why, sizeof a->why, "%.*s", (int)bytes.len, (const char *)bytes.data);
        return (int)m->changes_are.code;
    }
    a->request.changes.to = m->changes_are.to;
    a->frames = cursor_of(bytes.data, bytes.len);
    return FLO_OK;
}

static int fetch(struct changes_ask *a, bool (*is_cancelled)(void *data), void *data)
{
    int64_t deadline = uptime_ms() + ANSWER_MS;
    struct wire_msg m = a->request, answer;
    uint8_t place[CHANGES_PLACE_BYTES];
    int rc = client_connect(&a->client, uptime_ms() + CONNECT_MS);

    changes_place_store(place, &a->place);
    m.changes.place = (struct wire_blob){place, sizeof place};
    if (rc == FLO_OK) {
        rc = client_send(&a->client, &m);
    }
    if (rc != FLO_OK) {
        snprintf(a->why, sizeof a->why, "%s; only the daemon can read the history", a->client.error);
        return rc;
    }
    do {
        rc = client_receive(&a->client, m.request, &answer, uptime_ms() + LOOK_MS);
        if (is_cancelled(data)) {
            return fail(a, FLO_TIMEOUT, "interrupted");
        }
    } while (rc == FLO_TIMEOUT && uptime_ms() < deadline);
    if (rc == FLO_TIMEOUT) {
        return fail(a, rc, "flotillad does not answer: see 'flotilla status'");
    }
    if (rc != FLO_OK) {
        return fail(a, rc, "flotillad closed the connection: it is stopping, or its release is too old for this");
    }
    return take_answer(a, &answer);
}

int changes_ask_next(struct changes_ask *a, bool (*is_cancelled)(void *data), void *data,
                     struct wire_blob *piece)
{
    *piece = (struct wire_blob){0};
    while (piece->len == 0 && !a->is_over) {
        struct changes_frame f;

        while (a->frames.n == 0) {
            int rc = fetch(a, is_cancelled, data);

            if (rc != FLO_OK) {
                return rc;
            }
        }
        if (changes_frame_next(&a->frames, &f) != FLO_OK) {
            return fail(a, FLO_PROTOCOL, flo_strerror(FLO_PROTOCOL));
        }
        a->place = f.place;
        a->is_over = changes_place_is_past(&f.place, a->request.changes.to);
        *piece = f.bytes;
    }
    return FLO_OK;
}
