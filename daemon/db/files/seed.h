/* A database whose content goes from one node to the others; see seed.c. */
#ifndef FLOTILLA_DB_FILES_SEED_H
#define FLOTILLA_DB_FILES_SEED_H

#include <stdint.h>

struct db_adoption
{
    struct db_seed *seed;    /* under way, from this node */
    uint32_t sent_page_size; /* of parts sent before the file was overwritten; or 0 */
    uint64_t part_at; /* uv_now() when the log had a part of what another node brings, which is not the last; or 0 */
};

#endif
