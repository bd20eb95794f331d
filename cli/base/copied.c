/* See copied.h. */
#include "cli/base/copied.h"

#include <fcntl.h>
#include <stdlib.h>
#include <sys/file.h>
#include <unistd.h>

#include "cli/base/import_node.h"
#include "cli/base/layout.h"
#include "cli/base/own_node.h"
#include "lib/base/dirfile.h"
#include "lib/directory/home_record.h"

#define ACCEPTED_MS 3000 /* for a daemon that has just started on a restored directory */
#define POLL_MS 50
#define ORIGINAL_MS 1000

static bool expects_move;

bool copied_may_have_daemon(const char *dir)
{
    char path[DIRFILE_PATH_BYTES];
    bool is_locked;
    int fd;

    dirfile_path(dir, "flotilla.lock", path);
    fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) {
        return access(path, F_OK) == 0;
    }
    is_locked = flock(fd, LOCK_SH | LOCK_NB) != 0;
    close(fd);
    return is_locked;
}

static bool stays_copy(const char *dir, uint64_t deadline)
{
    while (home_is_copy(dir)) {
        if (now_ms() >= deadline || !copied_may_have_daemon(dir)) {
            return true;
        }
        sleep_ms(POLL_MS);
    }
    return false;
}

/* Does the node of that directory answer at its known address, with this flag of its status set? */
static bool answers(const struct targets *t, const char *dir, const char *flag)
{
    unsigned id = own_node_id(dir);
    bool yes = false;

    for (unsigned i = 0; id != 0 && i < t->n; i++) {
        struct fetch f;

        if (t->id[i] == id) {
            fetch_init(&f, t->http[i], "/status");
            fetch_all_unless(&f, 1, ORIGINAL_MS, -1);
            yes = json_flag(f.json, flag) && json_number(f.json, "node_id", 0) == id && import_is_member(f.json, dir);
            fetch_close(&f);
        }
    }
    return yes;
}

/* The home record of a cloned disk fits. The second look is for a daemon that has just started. */
static bool is_clone(const struct targets *t, const char *dir)
{
    if (copied_may_have_daemon(dir) || !answers(t, dir, "live")) {
        return false;
    }
    return !copied_may_have_daemon(dir);
}

/* In the true one, a single node may be a restored copy, but then another runs. */
static bool is_copied_cluster(const struct targets *t, const struct layout *l)
{
    uint64_t deadline = now_ms() + ACCEPTED_MS;
    bool has_copy = false, has_true_node = false;

    for (unsigned i = 1; i <= l->nodes && !has_true_node; i++) {
        char *dir = layout_node_dir(l, i);

        if (stays_copy(dir, deadline) || is_clone(t, dir)) {
            has_copy = true;
        } else {
            has_true_node = copied_may_have_daemon(dir);
        }
        free(dir);
    }
    return has_copy && !has_true_node;
}

static bool refuse(const char *dir)
{
    complain("%s is a copy, and its addresses lead to the original cluster: %s. To reach the original on purpose, "
             "use --nodes", dir,
             copied_may_have_daemon(dir) ? "its daemon was not accepted as the node, or waits for other voters: "
                                           "its /readyz says why"
                                         : HOME_COPY_ADVICE);
    return true;
}

void copied_expect_move(void)
{
    expects_move = true;
}

bool copied_refuse(const char *dir)
{
    return stays_copy(dir, now_ms() + ACCEPTED_MS) && refuse(dir);
}

bool copied_refuse_targets(const struct targets *t)
{
    struct layout l;

    if (expects_move && home_is_copy(t->home) && !answers(t, t->home, "ready")) {
        return false;
    }
    if (own_node_is(t->home)) {
        return copied_refuse(t->home) || (is_clone(t, t->home) && refuse(t->home));
    }
    return !t->is_from_settings && layout_read(&l, t->home, t->option) == CLI_OK && is_copied_cluster(t, &l) &&
           refuse(t->home);
}
