/* Local files: the files below a node's directory that are not replicated, as a short list.
 *
 *   secret.key            a file beside a database, or the only file of a folder
 *   uploads/              a folder without a database, or one that would fill the list
 *   a folder and "*"      the files directly in that folder, if they are many
 *
 * The list leaves out databases and their side files, the node's own files, empty files (they may
 * be new databases) and whatever is no regular file. A search follows no symbolic link, and enters
 * neither mount points, which may be shared storage that hangs, nor other nodes' directories.
 *
 * A search reads the disk, so it needs a thread of its own. Its memory grows only with the depth of
 * the folders, which is limited. */
#ifndef FLOTILLA_LOCAL_FILES_H
#define FLOTILLA_LOCAL_FILES_H

#include <stdint.h>

#define LOCAL_FILES_MAX 32
#define LOCAL_NAME_MAX 255
#define LOCAL_FILES_MANUAL "\"Files beside the database\" in programs.md"

struct local_entry
{
    char name[LOCAL_NAME_MAX + 1]; /* any bytes; cut if it is longer */
    bool is_partial;               /* a folder could not be read, so there may be more files */
    uint64_t n_files, bytes;
};

struct local_files
{
    unsigned n;
    struct local_entry entries[LOCAL_FILES_MAX]; /* sorted by name */
    struct local_entry omitted;                  /* the sum of those that found no room */
};

enum local_choice { LOCAL_SKIP, LOCAL_ASK_BELOW, LOCAL_TAKE };

struct local_search
{
    const char *dir;
    bool may_open; /* the result of local_files_isolate_thread() */

    /* A file that was created just now may be temporary. It counts only if this list covers it,
     * which keeps a file listed while a program replaces it. NULL: all files count. */
    const struct local_files *known;

    /* Limits the search to some files and folders, by their full paths; or NULL. */
    enum local_choice (*choose)(const char *path);

    uint64_t n_visited; /* grows with each name that is read, for the caller's pace */
};

/* Closing a database would drop the process's locks on it, which belong to its table of descriptors.
 * This gives the calling thread its own table, with only stderr in it. False: the kernel cannot. */
bool local_files_isolate_thread(void);

/* False: the directory cannot be read. */
bool local_files_find(struct local_search *search, struct local_files *out);

/* Is this name in the list, or part of one of its sums? */
bool local_files_cover(const struct local_files *list, const char *name);

void local_files_add(struct local_files *list, const struct local_entry *entry);

#endif
