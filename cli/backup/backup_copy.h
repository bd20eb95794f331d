/* One database on its way from a node into an ordinary SQLite file, or to standard output.
 *
 *   1. GET /_db/NAME/backup into FILE.partial, at the speed of disk and net
 *   2. check: as long as announced, and sound (quick_check)
 *   3. give it its mode (backup_mode.h), fsync, rename to FILE, fsync the directory
 *
 * To standard output the bytes go as they come, and the exit code says whether they are all.
 * Of a file: whatever fails, FILE is not touched and FILE.partial is removed; one that a
 * killed run left is replaced. A lock on it keeps two runs apart. Limits:
 * 2 s to connect, stall_s without a byte; memory does not grow with the size. */
#ifndef FLOTILLA_CLI_BACKUP_COPY_H
#define FLOTILLA_CLI_BACKUP_COPY_H

#include <curl/curl.h>
#include <sys/types.h>

#include "cli/base/cli.h"
#include "cli/base/fetch.h"
#include "cli/base/progress.h"

#define ERROR_BYTES_MAX 4096

struct copy
{
    char *db; /* owned */
    const char *at;  /* a moment of the node's history; NULL: the present */
    int64_t time_us; /* of that moment; -1: the node has named none */
    const char *path;
    char *partial; /* owned; NULL: it goes to standard output */
    unsigned stall_s;
    char *http;    /* the node's; owned */
    char *replica; /* the database's file on this machine; owned, or NULL */
    mode_t mode;   /* of the node's file */
    int fd;
    long code; /* HTTP status */
    uint64_t total, n;
    unsigned long long txid;
    char checksum[17];
    bool is_local;   /* --local */
    bool may_be_old; /* the node could not make sure that it has the newest transactions */
    char refusal[ERROR_BYTES_MAX + 1]; /* the body of an error */
    size_t refusal_n;
    char error[FETCH_ERROR_BYTES];
    int write_errno;
    bool may_be_gone; /* then it is no complaint if the node knows no such database, */
    bool is_gone;     /* but this is set */
    CURL *curl;
    struct progress progress;
};

/* path: "-" is standard output. db, http and replica are to be set before backup_copy. */
void backup_copy_init(struct copy *c, const char *path, unsigned stall_s);
void backup_copy_close(struct copy *c);

/* A node would adopt a copy in its directory. False after a complaint if path, which need not exist, leads there. */
bool backup_copy_check_place(const char *path);

/* On a disk that ignores case, two names can be one file. `written` is an object, in which a run notes its files.
 * False after a complaint if path has another database's copy. */
void backup_copy_note(json_t *written, const char *path, const char *db);
bool backup_copy_check_own(json_t *written, const char *path, const char *db);

/* May FILE be made? CLI_OK, or CLI_REFUSED after a complaint. */
int backup_copy_check_free(const struct copy *c, bool force);

/* The exit code, after a complaint unless it is CLI_OK. */
int backup_copy(struct copy *c, const struct args *a);

/* Only step 1, into c->fd, after progress_begin. Returns the same. */
int backup_copy_transfer(struct copy *c);

#endif
