/* A roster: a cluster's list of its lines, by which readers know what must be there.
 *
 *   flotilla~clusters/CLUSTER-GENERATION      both in hexadecimal
 *
 * It is a record (label.h) for struct roster, and one for each line. The highest generation
 * counts, and each archiver has one of its own, from its leader's term (daemon/history/archiver.c). So a
 * former leader cannot replace a newer list, and can tell that it is out of date. Errors are those of line.h. */
#ifndef FLOTILLA_ARCHIVE_ROSTER_H
#define FLOTILLA_ARCHIVE_ROSTER_H

#include "lib/archive/label.h"
#include "lib/history/aging.h"

#define ROSTER_FOLDER "flotilla~clusters"
#define CLUSTERS_MAX 256
#define ROSTER_SUPERSEDED                                                                          \
    "another node sends to the archive for this cluster: a newer leader, or a copy of this node, " \
    "which needs an archive of its own"

struct roster_name
{
    uint64_t cluster, generation;
};

struct roster_names
{
    struct roster_name of[CLUSTERS_MAX];
    unsigned n;
};

struct roster
{
    uint64_t serial;  /* rises with each write */
    char name[64];    /* the cluster's, as far as it is ASCII */
    bool is_complete; /* each database of the cluster has a line */
    bool is_encrypted; /* its writer had recipients */
    uint64_t n_lines;
    int64_t keep_us;
    int64_t until_us; /* a cluster that still sends replaces the roster before this time; 0: not known */
    struct aging aging; /* by which files expire. A new leader may have missed the entries that set it back */

    /* Of the dropped databases that have expired: the newest life, and the latest drop. */
    uint64_t expired_life;
    int64_t expired_us;

    /* The clusters that it has seen here. Two that have seen each other ran at the same time. */
    uint64_t seen[CLUSTERS_MAX];
    unsigned n_seen;
};

bool roster_has_seen(const struct roster *r, uint64_t cluster);

/* The newest roster of each cluster; and that of one, or generation 0. */
int rosters_list(struct store *s, struct roster_names *out);
struct roster_name rosters_find(const struct roster_names *names, uint64_t cluster);

/* After FLO_CORRUPT, `found` has been given the lines that could be read. */
typedef void roster_found(void *data, const char *db, const struct label *label);
int roster_read(struct store *s, struct roster_name name, struct roster *out, roster_found *found,
                void *data);

/* The first record; label_print adds the others. False: out of memory or space. */
bool roster_print(FILE *f, const struct roster *r);
bool roster_parse(const char *record, struct roster *out);

struct store_key roster_key(struct roster_name name);

/* Remove the cluster's earlier generations. */
int rosters_prune(struct store *s, struct roster_name name);

#endif
