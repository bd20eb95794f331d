/* What is below a node's directory: databases, and what else the node has to know of.
 *
 * A small tree is read as a whole each time. A large one is watched with inotify: then only the
 * names that something has happened to are looked at, and all of them now and then. Writes are not
 * watched, or each commit would pay; a file that is written to is also made, closed or renamed.
 *
 * Links are not followed, and raft/, parcels/ and other nodes' directories not entered. No file is
 * opened that may be a replica's database or index: closing it would drop this process's locks.
 *
 * For one worker thread at a time. */
#ifndef FLOTILLA_TREE_H
#define FLOTILLA_TREE_H

#include <stdatomic.h>
#include <stdint.h>

#include "lib/base/name_list.h"

enum sighting_kind {
    SEEN_NAME,    /* a database may have this name; its files may be there or not */
    SEEN_KEPT,    /* a copy that was set aside */
    SEEN_LOG,     /* a log that was set aside (daemon/members/log_divergence.h) */
    SEEN_REFUSED  /* a database that cannot have a name, or a link to where databases may be */
};

struct sighting
{
    const char *name; /* first; of the database. Else a slash, and the file's path */
    enum sighting_kind kind;
    const char *never; /* why it cannot be adopted; or NULL */
    uint64_t bytes;    /* 0: there is nothing to adopt or to show */
    uint64_t change;   /* another number whenever somebody has written to it */
    uint64_t stamp;    /* replica_files_stamp; 0: it has no position file */
    bool was_cluster;  /* that names a position */
    bool has_lost_commits;
    char text[];
};

struct tree
{
    const char *dir;  /* borrowed */
    int inotify;      /* owned; -1: none */
    char **folders;   /* owned; by the number of their watch */
    size_t n_folders;
    bool has_missed;  /* a folder is not watched, or events were lost */
    size_t n_entries; /* at the last whole look */
    uint64_t whole_at; /* now_ms() then */
    atomic_bool stopping; /* any thread may set it: a look ends early, and is not whole */
};

struct tree_look
{
    struct name_list seen; /* the caller's: name_list_free */
    bool is_whole;         /* nothing else is there. If set before the look, it is made so */
    bool rights_changed;   /* databases may have come, gone or changed their mode */
};

void tree_init(struct tree *t, const char *dir);
void tree_close(struct tree *t);

/* What has changed since the last time, at least. To be called twice a second. */
void tree_look(struct tree *t, struct tree_look *out);

/* True if every look is whole, and so reports a change again. Not during a look. */
bool tree_is_small(const struct tree *t);

/* Look at the files of one database only. Any thread. */
void tree_look_at(const char *dir, const char *name, struct tree_look *out);

/* The same for a copy that was set aside. */
void tree_look_at_kept(const char *dir, const char *file, struct tree_look *out);

#endif
