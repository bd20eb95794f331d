/* Is this the directory in which a node has served, or a copy of it?
 *
 * "flotilla.id.home" has the directory's inode and time of creation, as two hexadecimal numbers. Mounts, pods,
 * renames and moved disks keep both; copies of files do not. The daemon writes it again once its cluster has
 * accepted it, which is how a restored backup becomes the node. The file may also say "copy", "forking" or "left".
 * An operator empties it to let a twin become the node: it then counts as any other copy.
 *
 * Thread-safe. All functions block on the disk. */
#ifndef FLOTILLA_HOME_RECORD_H
#define FLOTILLA_HOME_RECORD_H

#define HOME_RECORD_FILE "flotilla.id.home"
#define FORK_DATA_FLAG "--fork-data" /* of flotillad: daemon/fork.h */
#define LEAVE_DATA_FLAG "--leave-data" /* daemon/leave.h */

enum home_state {
    HOME_UNKNOWN, /* as in an older release's directory; it is not taken for a copy */
    HOME_OWN,
    HOME_COPY,
    HOME_TWIN,   /* a copy whose daemon has found its original running */
    HOME_LEFT,   /* by `flotilla leave`: no daemon may start, because it would adopt the databases */
    HOME_FORKING /* `flotilla fork` has not finished, so no daemon may start */
};

enum home_state home_record_read(const char *dir);

/* The same, if the file had this text. */
enum home_state home_record_judge(const char *dir, const char *text);

/* HOME_OWN, HOME_TWIN, HOME_LEFT or HOME_FORKING. FLO_IO, with errno. */
int home_record_write(const char *dir, enum home_state state);

static inline bool home_is_copy(const char *dir)
{
    return home_record_read(dir) >= HOME_COPY;
}

#define HOME_LEFT_TEXT "this node has left its cluster, and its databases are plain SQLite files: reopen them without Flotilla"

/* `text` explains that the directory is a copy. Returns that, or the true reason for a node that has left. */
static inline const char *home_explain(const char *dir, const char *text)
{
    return home_record_read(dir) == HOME_LEFT ? HOME_LEFT_TEXT : text;
}

#define HOME_COPY_ADVICE \
    "'flotilla fork' makes it a cluster of its own; if it replaces the original, start its daemon"

#endif
