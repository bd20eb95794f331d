/* What a node starts from: its journal, which is made if there is none yet, of what an older
 * release left or of the cluster's first configuration. */
#ifndef FLOTILLA_BEGIN_H
#define FLOTILLA_BEGIN_H

#include "daemon/migrate/format1.h"
#include "daemon/journal/journal.h"

/* dir: raft/ in the node's directory. first: of a new cluster; NULL: the log comes from a
 * leader. covers: see format1.h. FLO_CORRUPT with j->errmsg, and in out what was whole before
 * the damage; FLO_IO, FLO_FULL, FLO_NOMEM. The caller frees out, also after a failure. */
int journal_begin(struct journal *j, const char *dir, const struct raft_configuration *first,
                  format1_covers covers, struct journal_content *out);

/* Begin anew with c; what was there is kept beside it, as DIR.KIND-TIME, whose name goes to
 * kept. At any moment dir holds one or the other, where the file system can exchange names.
 * FLO_IO, FLO_FULL, FLO_NOMEM; j->errmsg says why, but for the last. */
int journal_replace(struct journal *j, const char *dir, const struct journal_content *c,
                    const char *kind, char *kept, size_t kept_size);

/* The log is not this cluster's: the next journal_begin sets it aside (disowned-TIME), and
 * starts an empty one in the next term. FLO_IO. */
int journal_disown(const char *dir);
bool journal_is_disowned(const char *dir);

/* It counts after all: the operator said so. journal_begin comes next. FLO_IO. */
int journal_own(const char *dir);

#endif
