/* Files below the node's directory that the cluster does not have: databases that somebody
 * made or copied there without the extension, and copies that were set aside.
 *
 *   a database of a name that the cluster does not know
 *     written to, or incomplete      left alone (lib/directory/newfile.h)
 *     in use by a program            its transaction is waited for
 *     adopt is off                   left alone
 *     else                           put into WAL mode, then CREATE is proposed: now it is
 *                                    a database as all others (db.h), whose content only
 *                                    this node has (seed.c)
 *   FILE.kept-TIME                   named in status, for as long as it is there
 *   a database without a valid name, a link out of the directory      the same, with the reason
 *
 * Twice a second a worker of its own looks what has changed (tree.h). What it sees of the cluster's
 * databases, and of those that were the cluster's once, goes to db_sleep.c and db_remove.c. A client
 * does not wait for that: the file that it asks for is looked at now, and taken next.
 *
 * While the daemon runs, a DROP removes the files itself. So only the first whole look can find
 * leftovers of a dropped database. What appears later was put there, whatever its position file says.
 *
 * That worker has at most one file open, and db.c does not open the same one meanwhile:
 * closing it would drop the other's locks. Loop thread. */
#ifndef FLOTILLA_NEW_FILES_H
#define FLOTILLA_NEW_FILES_H

#include <stddef.h>
#include <stdint.h>

#include "lib/base/db_name.h"
#include "lib/base/name_list.h"
#include "daemon/status/status.h"
#include "daemon/base/worker.h"
#include "daemon/db/files/tree.h"

struct node;
struct new_files_scan;
struct adopt_take;

struct new_files
{
    struct node *node;
    struct worker worker;
    bool running;          /* the worker */
    struct tree tree;      /* the worker's, while a scan is under way */
    struct name_list files; /* owned */
    size_t next_file;      /* its turn to be taken */
    bool saw_all;          /* since the log was replayed */
    bool is_swept;         /* that look is done: no leftovers remain */
    char wanted[DB_NAME_MAX + 1]; /* by a client: it is taken next */
    uint64_t next_scan;    /* uv_now() */
    struct new_files_scan *scan; /* under way */
    struct adopt_take *take;     /* under way: one file at a time */
};

/* Does the worker have the files of this database now? */
bool new_files_has_open(const struct new_files *a, const char *name);

/* What status shows of them: at most STATUS_FILES_MAX. Returns how many. */
unsigned new_files_status(const struct new_files *a, struct file_status *out);

/* A client asks for a database that has no content on this node. If there is a file of that name,
 * its adoption begins now, and text says how it stands.
 *
 *   FLO_NOTFOUND   there is no such file
 *   FLO_BUSY       it is being adopted: ask again
 *   FLO_INVALID    it will not be, unless somebody changes something */
int new_files_explain(struct new_files *a, const char *name, char *text, size_t n);

/* The newest copy of this database that was set aside, or NULL. */
const char *new_files_kept(const struct new_files *a, const char *name);

/* This file, unless it is "", was just set aside. If it has lost commits, status shows it before the next scan. */
void new_files_see_kept(struct new_files *a, const char *file);

/* How many files and logs were set aside with commits that the cluster has lost, and one of them. */
uint32_t new_files_lost_commits(const struct new_files *a, wire_str one);

#endif
