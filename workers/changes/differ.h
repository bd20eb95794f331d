/* Finds the rows that a transaction has changed, from the pages before and after it. lib/btree/change.h has
 * their order, and the errors. */
#ifndef FLOTILLA_DIFFER_H
#define FLOTILLA_DIFFER_H

#include "lib/btree/change.h"
#include "lib/history/page_source.h"

struct differ;

/* Temporary files go into folder. It and why, which has MOMENT_WHY_BYTES, are borrowed. NULL: out of
 * memory. */
struct differ *differ_new(const char *folder, char *why);
void differ_free(struct differ *d);

/* Report one transaction, which wrote these pages. `before` is the last call's `after`, or anything in
 * the first call. If it is empty, `written` is not needed, and the result is a snapshot. */
int differ_step(struct differ *d, const struct page_source *before, const struct page_source *after,
                const uint32_t *written, size_t n_written, const struct differ_sink *sink);

/* The new value of PRAGMA schema_version if the current or last step has changed it, or else 0. */
uint32_t differ_new_schema_version(const struct differ *d);

/* Before the first step: report only the schema of this database, as created. */
int differ_list_schema(struct differ *d, const struct page_source *source, const struct differ_sink *sink);

#endif
