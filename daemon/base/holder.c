/* See holder.h. */
#include "daemon/base/holder.h"

#include <ctype.h>
#include <pwd.h>
#include <stdio.h>
#include <string.h>

#include "daemon/base/events.h"
#include "lib/worker/log.h"

#define USERS_MAX 2000 /* that are searched */

void holder_set_name(char out[HOLDER_NAME_BYTES], const char *name)
{
    snprintf(out, HOLDER_NAME_BYTES, "%.*s", HOLDER_NAME_BYTES - 1, name);
    for (char *c = out; *c != '\0'; c++) {
        if (!isalnum((unsigned char)*c) && strchr(".+-", *c) == NULL) {
            *c = '_';
        }
    }
}

/* Not getpwuid(), which may ask another machine. */
static void read_user(uint32_t uid, char name[HOLDER_NAME_BYTES])
{
    FILE *file = fopen("/etc/passwd", "re");
    struct passwd entry, *found;
    char line[1024];

    name[0] = '\0';
    if (file == NULL) {
        return;
    }
    for (int n = 0; n < USERS_MAX && fgetpwent_r(file, &entry, line, sizeof line, &found) == 0; n++) {
        if (entry.pw_uid == uid) {
            holder_set_name(name, entry.pw_name);
            break;
        }
    }
    fclose(file);
}

void holder_find_user(struct holder *h)
{
    static uint32_t last_uid = UINT32_MAX;
    static char last_name[HOLDER_NAME_BYTES];

    if (h->uid != last_uid) {
        last_uid = h->uid;
        read_user(h->uid, last_name);
    }
    memcpy(h->user, last_name, sizeof h->user);
}

struct wire_msg holder_message(const struct holder *h, const char *db)
{
    struct wire_msg m = {.type = MSG_HOLDER,
                         .holder = {.node = h->node, .pid = h->pid, .uid = h->uid, .ms = h->ms, .is_guess = h->is_guess}};

    snprintf(m.holder.db, sizeof m.holder.db, "%s", db);
    memcpy(m.holder.program, h->program, sizeof h->program);
    memcpy(m.holder.user, h->user, sizeof h->user);
    return m;
}

struct holder holder_of_message(const struct wire_msg *m)
{
    struct holder h = {.node = m->holder.node, .pid = m->holder.pid, .uid = m->holder.uid, .ms = m->holder.ms,
                       .is_guess = m->holder.is_guess != 0};

    holder_set_name(h.program, m->holder.program);
    holder_set_name(h.user, m->holder.user);
    return h;
}

const char *holder_describe(const struct holder *h, wire_str text)
{
    char process[128] = "";

    if (h->node == 0) {
        return WIRE_LOCK_IS_HELD;
    }
    if (h->pid != 0) {
        snprintf(process, sizeof process, ", process %u%s%s, user %u%s%s", h->pid, h->program[0] != '\0' ? " " : "",
                 h->program, h->uid, h->user[0] != '\0' ? " " : "", h->user);
    }
    snprintf(text, sizeof(wire_str), WIRE_LOCK_IS_HELD " (node %u%s" EVENT_DURATION "%llu ms)", h->node, process,
             (unsigned long long)h->ms);
    return text;
}

bool holder_log(const struct holder *h, const char *db, struct holder_line *last, uint64_t now)
{
    bool is_same = h->node == last->node && h->pid == last->pid && h->ms >= now - last->at;
    wire_str text;

    if (h->node == 0 || is_same || (h->ms < HOLDER_LONG_MS && now - last->at < HOLDER_LONG_MS)) {
        return false;
    }
    *last = (struct holder_line){h->node, h->pid, now};
    log_info("write_refused", "db=%s reason=%s hint=%s", log_db(db), log_quote(holder_describe(h, text)),
             log_quote(h->ms >= HOLDER_LONG_MS ? "keep that program's transactions short"
                                               : "set a busy timeout; for transactions that read first, see 'reserve'"));
    return true;
}
