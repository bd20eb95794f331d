/* What a client may ask through the socket: no more than the files allow its user
 * (daemon/base/user.h).
 *
 *   take a database's write lock, write its first page, drop it   whoever may write its file
 *   have its pages checked, give it another's permissions         the same
 *   have the other nodes remove an empty folder                   whoever may write in it
 *   read its past (session_moment.c)                              whoever may read its file
 *   any other order                                               root and the directory's owner
 *   everything else, which shows no content                       whoever can connect */
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"
#include "daemon/base/channel.h"
#include "daemon/base/user.h"
#include "daemon/clients/session_impl.h"
#include "daemon/db/db.h"
#include "daemon/db/files/folders.h"

enum role session_role(const struct session *s, const char *database)
{
    const char *dir = s->owner->node->settings.dir;
    struct user u;
    uv_os_fd_t fd;

    if (uv_fileno((const uv_handle_t *)s->link.channel->stream, &fd) != 0 ||
        !user_of_socket(&u, fd, dir)) {
        return ROLE_NONE;
    }
    return user_role(&u, dir, database);
}

static bool may_write(struct session *s, const struct wire_msg *m, const char *database)
{
    wire_str text;

    /* What is no name is refused by the request itself, with a better reason. */
    if (!db_name_valid(database) || session_role(s, database) >= ROLE_WRITE) {
        return true;
    }
    snprintf(text, sizeof text, "permission denied: this user may not write %.150s%s; see its "
             "owner, group and mode", db_label(database), db_ending(database));
    /* Pending frames are in the WAL already, and may be committed with those of others. */
    session_result(s, m->request, m->type == MSG_PENDING ? FLO_UNKNOWN : FLO_INVALID, 0, text);
    return false;
}

/* Like an open file, a session keeps the right that it had at first. So no commit waits for the
 * check. */
static bool may_go_on_writing(struct session *s, const struct wire_msg *m, const char *database)
{
    if (strcmp(s->writable, database) == 0) {
        return true;
    }
    if (!may_write(s, m, database)) {
        return false;
    }
    if (db_find(s->owner->node, database) != NULL) {
        snprintf(s->writable, sizeof s->writable, "%.*s", DB_NAME_MAX, database);
    }
    return true;
}

static bool may_order(struct session *s, const struct wire_msg *m)
{
    wire_str inside;

    if (strcmp(m->admin.verb, WIRE_VERB_KEEP) == 0 || strcmp(m->admin.verb, WIRE_VERB_REMOVE) == 0) {
        return true; /* they need the write lock */
    }
    if (strcmp(m->admin.verb, WIRE_VERB_LEASE) == 0) {
        return true;
    }
    if (strcmp(m->admin.verb, WIRE_VERB_PAGE) == 0) {
        return true; /* session_check_page asks whether the user may read */
    }
    if ((strcmp(m->admin.verb, WIRE_VERB_RMDIR) == 0 || strcmp(m->admin.verb, WIRE_VERB_FIRST) == 0) &&
        folder_name_inside(m->admin.arg, inside)) {
        return may_write(s, m, inside);
    }
    if (strcmp(m->admin.verb, WIRE_VERB_CHECK) == 0 || strncmp(m->admin.verb, WIRE_VERB_LIKE, strlen(WIRE_VERB_LIKE)) == 0) {
        return may_write(s, m, m->admin.arg);
    }
    if (strcmp(m->admin.verb, "drop") == 0) {
        char name[DB_NAME_MAX + 1];

        return may_write(s, m, catalog_meant(s->owner->node->catalog, m->admin.arg, name));
    }
    if (session_role(s, "") == ROLE_ADMIN) {
        return true;
    }
    session_result(s, m->request, FLO_INVALID, 0,
                   "permission denied: admin commands are for root and the owner "
                   "of the node's directory");
    return false;
}

bool session_permits(struct session *s, const struct wire_msg *m)
{
    switch (m->type) {
        case MSG_LOCK:
        case MSG_SHARE:
            return may_go_on_writing(s, m, m->lock.db);
        case MSG_REFUSED:
            return may_go_on_writing(s, m, m->refused.db);
        case MSG_PENDING:
            return may_go_on_writing(s, m, m->pending.db);
        case MSG_OPEN: /* it may make a file or a database, also in a folder that is closed to this user */
            return (strchr(m->open.db, '/') == NULL && catalog_find(s->owner->node->catalog, m->open.db) != NULL) ||
                   !db_name_valid(m->open.db) || session_role(s, m->open.db) >= ROLE_READ || may_write(s, m, m->open.db);
        case MSG_INIT:
            return may_write(s, m, m->init.db);
        case MSG_ADMIN:
            return may_order(s, m);
        default:
            return true;
    }
}
