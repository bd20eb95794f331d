/* Which line a restore means.
 *
 * First, which cluster. Several count as one only if each has taken over from the one before: its
 * databases began with the last states of that one's, and the two never ran side by side. A cluster
 * that had no data at the wanted time does not count. Anything else is for the user to decide.
 *
 * Then, for each name, which life: the last one, or the one that the time falls into. */
#ifndef FLOTILLA_ARCHIVE_CHOICE_H
#define FLOTILLA_ARCHIVE_CHOICE_H

#include "lib/archive/retrieve.h"
#include "lib/archive/roster.h"

struct archived_cluster
{
    uint64_t id; /* 0: all that ran ffbe68a */
    struct roster roster;
    bool is_listed; /* its roster could be read */
    bool has_folders, has_inherited;
    bool counts, has_taken_over; /* set by choose_cluster */
};

struct archived_line
{
    char db[DB_NAME_MAX + 1];
    struct archived_cluster *cluster;
    struct inventory inv;
    int rc;      /* of inventory_take */
    bool counts; /* set by choose_cluster */
};

/* The lines are in the order of their names and numbers. False: the clusters that count are not
 * one. */
bool choose_cluster(struct archived_cluster *clusters, size_t n_clusters, struct archived_line *lines,
                    size_t n_lines, struct moment_wanted w);

struct choice
{
    enum {
        CHOICE_UNBORN, /* there was no such database yet; the rest is not set */
        CHOICE_LIVE,
        CHOICE_DROPPED /* by then; the aim is its last state */
    } kind;
    const struct archived_line *line;
    struct aim aim;
    bool is_after_end; /* the line is open, and the wanted time is after its last moment */
};

/* Among the lines of one name. FLO_NOTFOUND: the archive cannot tell how the database was then; and
 * the errors of era.h. With the store's why. */
int choose_line(struct store *s, const struct archived_line *lines, size_t n, struct moment_wanted w,
                struct choice *out);

#endif
