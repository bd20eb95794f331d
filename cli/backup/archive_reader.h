/* An archive, as `flotilla restore --from` and `flotilla history --from` read it: what it has
 * (archive_reader.c), and many requests at once (archive_jobs.c). */
#ifndef FLOTILLA_CLI_ARCHIVE_READER_H
#define FLOTILLA_CLI_ARCHIVE_READER_H

#include "lib/archive/choice.h"
#include "cli/base/cli.h"

struct archive_reader
{
    const char *url;
    struct archive_keys keys;
    struct age_identities identities;
    struct store store;
    struct archived_cluster *clusters; /* owned */
    size_t n_clusters;
    struct archived_line *lines; /* owned; by name, and of one name the oldest first */
    size_t n;
    int64_t opened_at; /* an uptime */
};

/* With the lines that the database's name, --cluster and --folder leave; at least one. A line that
 * cannot be read is complained of, and has its rc. The exit code, after a complaint. To be closed in
 * any case. */
int archive_reader_open(struct archive_reader *r, const char *url, const struct args *a);
void archive_reader_close(struct archive_reader *r);

/* The first line after this one that has another name, or r->n. */
size_t archive_next_name(const struct archive_reader *r, size_t i);

/* Is it known which databases this cluster has? False after a complaint. */
bool archive_knows_all(const struct archived_cluster *c);

/* As --cluster takes it. Returns out. */
#define CLUSTER_ID_BYTES 17
const char *archive_cluster_id(const struct archived_cluster *c, char out[CLUSTER_ID_BYTES]);

/* In $TMPDIR or /var/tmp; to be closed in any case. An error is in the store's why. */
int archive_draft(struct store *s, struct draft *d);

/* For an error of the archive's. */
int archive_exit_code(int rc);

struct archive_jobs
{
    const char *what; /* for the progress line */
    size_t n;
    void *data;

    /* On any thread, with that thread's store. */
    int (*run)(void *data, size_t i, struct store *s);

    /* On the caller's thread, in order; with what run has returned, and the store's why. */
    void (*done)(void *data, size_t i, int rc, const char *why);

    /* The temporary space that a job takes until it is done. May be NULL. */
    uint64_t (*bytes)(void *data, size_t i);
};

void archive_run_jobs(const struct archive_reader *r, const struct archive_jobs *jobs);

#endif
