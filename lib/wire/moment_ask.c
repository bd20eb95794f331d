/* See moment_ask.h. */
#include "lib/wire/moment_ask.h"

#include <stdio.h>
#include <string.h>

#include "lib/wire/client.h"
#include "lib/base/error.h"

#define CONNECT_MS 5000
#define LOOK_MS 100

static int take_answer(const char *dir, const struct wire_msg *m, struct moment_file *out)
{
    struct wire_blob text = m->moment_is.text;

    if (m->type == MSG_RESULT && m->result.code != FLO_OK) {
        snprintf(out->why, sizeof out->why, "%s", m->result.text);
        return (int)m->result.code;
    }
    if (m->type != MSG_MOMENT_IS) {
        snprintf(out->why, sizeof out->why, "%s", flo_strerror(FLO_PROTOCOL));
        return FLO_PROTOCOL;
    }
    if (m->moment_is.code != FLO_OK) {
        snprintf(out->why, sizeof out->why, "%.*s", (int)text.len, (const char *)text.data);
        return (int)m->moment_is.code;
    }
    out->moment = (struct moment){.position = {m->moment_is.txid, m->moment_is.checksum},
                                  .time_us = (int64_t)m->moment_is.time_us};
    snprintf(out->path, sizeof out->path, "%s/" MOMENTS_DIRECTORY "/%.*s", dir, (int)text.len,
             (const char *)text.data);
    return FLO_OK;
}

int moment_ask(const char *dir, const char *db, const char *at, bool (*is_cancelled)(void *data),
               void *data, struct moment_file *out)
{
    struct wire_msg m = {.type = MSG_MOMENT}, answer;
    int64_t deadline = uptime_ms() + MOMENT_ASK_MS;
    struct client c;
    int rc;

    snprintf(m.moment.db, sizeof m.moment.db, "%s", db);
    snprintf(m.moment.at, sizeof m.moment.at, "%s", at);
    client_init(&c, dir);
    rc = client_connect(&c, uptime_ms() + CONNECT_MS);
    rc = rc == FLO_OK ? client_send(&c, &m) : rc;
    if (rc != FLO_OK) {
        snprintf(out->why, sizeof out->why, "%s; only the daemon can read the history", c.error);
        client_close(&c);
        return rc;
    }
    do {
        rc = client_receive(&c, m.request, &answer, uptime_ms() + LOOK_MS);
    } while (rc == FLO_TIMEOUT && uptime_ms() < deadline &&
             (is_cancelled == NULL || !is_cancelled(data)));
    if (rc == FLO_OK) {
        rc = take_answer(dir, &answer, out);
    } else {
        snprintf(out->why, sizeof out->why, "%s",
                 rc == FLO_TIMEOUT ? "timed out waiting for flotillad to rebuild that moment"
                                   : "flotillad closed the connection: it is stopping, or its "
                                     "release keeps no history");
    }
    client_close(&c);
    return rc;
}
