/* Files in the node's directory that the cluster does not have: databases that somebody
 * made or copied there without the extension, and copies that were set aside.
 *
 *   NAME.db, of a name that the cluster does not know
 *     written to, or incomplete      left alone (core/newfile.h)
 *     in use by a program            its transaction is waited for
 *     adopt is off                   left alone
 *     else                           put into WAL mode, then CREATE is proposed: now it is
 *                                    a database as all others (db.h), whose content only
 *                                    this node has (seed.c)
 *   NAME.db.kept-TIME                named in status, for as long as it is there
 *
 * A file beside a position file that names a cluster's position was the cluster's once,
 * and is not looked at here. The directory is read twice a second on a worker of its own.
 * That worker has at most one file open, and db.c does not open the same one meanwhile:
 * closing it would drop the other's locks. Loop thread. */
#ifndef FLOTILLA_NEW_FILES_H
#define FLOTILLA_NEW_FILES_H

#include <stdbool.h>
#include <stdint.h>

#include "daemon/members/proposal.h"
#include "daemon/base/status.h"
#include "daemon/base/worker.h"

struct node;
struct new_files_scan;
struct adopt_take;

struct adopt_file
{
    struct file_status shown;
    bool kept;        /* a copy that was set aside */
    uint64_t stamp;   /* of the file, its journal and its WAL */
    uint64_t tried;   /* that stamp was tried, and is not to be adopted */
    uint64_t retry_at; /* uv_now() */
};

struct new_files
{
    struct node *node;
    struct worker worker;
    bool running; /* the worker */
    struct adopt_file files[STATUS_FILES_MAX];
    unsigned n_files;
    uint64_t next_scan; /* uv_now() */
    struct new_files_scan *scan; /* under way */
    struct adopt_take *take; /* under way: one file at a time */
};

int new_files_start(struct new_files *a, struct node *n);
void new_files_tick(struct new_files *a);
void new_files_close(struct new_files *a);

/* Does the worker have the files of this database now? */
bool new_files_has_open(const struct new_files *a, const char *name);

/* The same, or it is about to be the cluster's, or waits for that. */
bool new_files_takes(struct new_files *a, const char *name);

/* What status shows of them: at most STATUS_FILES_MAX. Returns how many. */
unsigned new_files_status(const struct new_files *a, struct file_status *out);

/* Why a client cannot have a database that the cluster does not know: because there is a
 * file of that name here. FLO_BUSY: it is being adopted; FLO_INVALID: it never will be.
 * text says so. FLO_NOTFOUND: there is none. */
int new_files_explain(struct new_files *a, const char *name, char *text, size_t n);

/* The newest copy of this database that was set aside, or NULL. */
const char *new_files_kept(const struct new_files *a, const char *name);

#endif
