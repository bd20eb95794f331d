/* See origin.h. Closing is not seen, so an entry stays until its number is given out again. */
#include "cli/run/supervisor/origin.h"

#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "lib/directory/db_place.h"
#include "cli/run/supervisor/advice.h"

#define BUCKETS 256

struct origin
{
    struct origin *next;
    pid_t pid;
    int fd;
    uint64_t inode;
    char db[];
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct origin *origins[BUCKETS];

static struct origin **bucket(int fd)
{
    return &origins[(unsigned)fd % BUCKETS];
}

static bool is_of(const struct origin *o, const struct call *c, int fd)
{
    return o->fd == fd && syscall(SYS_tgkill, o->pid, c->n.pid, 0) == 0;
}

void origin_forget(const struct call *c, int fd)
{
    pthread_mutex_lock(&mutex);
    for (struct origin **link = bucket(fd); *link != NULL;) {
        struct origin *o = *link;

        if (is_of(o, c, fd) || kill(o->pid, 0) != 0) {
            *link = o->next;
            free(o);
        } else {
            link = &o->next;
        }
    }
    pthread_mutex_unlock(&mutex);
}

void origin_note(const struct call *c, pid_t pid, int fd, const char *db)
{
    size_t n = strlen(db) + 1;
    struct origin *o = must(malloc(sizeof *o + n));

    *o = (struct origin){.pid = pid, .fd = fd, .inode = db_inode(db, "")};
    memcpy(o->db, db, n);
    origin_forget(c, fd);
    pthread_mutex_lock(&mutex);
    o->next = *bucket(fd);
    *bucket(fd) = o;
    pthread_mutex_unlock(&mutex);
}

/* inode 0: any. */
static bool differs(const struct call *c, int fd, const char *db, uint64_t inode)
{
    const struct origin *o;
    bool is_other;

    pthread_mutex_lock(&mutex);
    o = *bucket(fd);
    while (o != NULL && !is_of(o, c, fd)) {
        o = o->next;
    }
    is_other = o != NULL && (strcmp(o->db, db) != 0 || (inode != 0 && o->inode != inode));
    if (is_other) {
        advise(o->db, ADVICE_REMOVED);
    }
    pthread_mutex_unlock(&mutex);
    return is_other;
}

bool origin_has_moved(const struct call *c, int fd, const char *db)
{
    return differs(c, fd, db, 0);
}

bool origin_is_replaced(const struct call *c, int fd, const char *db)
{
    return differs(c, fd, db, db_inode(db, ""));
}
