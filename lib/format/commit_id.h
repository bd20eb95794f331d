/* A commit id tells a transaction from others that were written for the same txid.
 *
 * A token is a txid and a commit id, and its length is fixed by released parsers. So the id itself says
 * which database it is for. Without that, another database's transaction with the same txid would pass
 * for proof that this one was lost.
 *
 *     63      54           34                    0
 *     +--------+------------+--------------------+
 *     | 0x3c5  | origin     | random             |
 *     +--------+------------+--------------------+
 *
 * The origin is a hash of the database's name, its life, and the identity of the writer's node, which
 * stands for the cluster. Three pairs of databases in a million share an origin, so a token is called lost only
 * if all databases with its origin deny it. Ids under a program's lease (lib/format/program.h) have no origin, nor have
 * those of older releases. Only the connection that made such an id can learn that it is lost. */
#ifndef FLOTILLA_COMMIT_ID_H
#define FLOTILLA_COMMIT_ID_H

#include <stdint.h>

#include "lib/format/posfile.h"

#define COMMIT_ID_MARK 0x3c5U
#define COMMIT_ID_ORIGIN_BITS 20
#define COMMIT_ID_ORIGINS (1U << COMMIT_ID_ORIGIN_BITS)
#define COMMIT_ID_RANDOM_BITS 34

/* A bijection in which each bit depends on all others: the finalizer of SplitMix64. */
static inline uint64_t commit_id_mix(uint64_t x)
{
    x = (x ^ x >> 30) * 0xbf58476d1ce4e5b9U;
    x = (x ^ x >> 27) * 0x94d049bb133111ebU;
    return x ^ x >> 31;
}

/* The mark and the origin. life: the index of the database's CREATE; 0 if that is not known. */
static inline uint32_t commit_id_prefix_for(const char *name, uint64_t life, uint64_t identity)
{
    uint64_t hash = commit_id_mix(commit_id_mix(posfile_name_hash(name) ^ identity) + life);

    return COMMIT_ID_MARK << COMMIT_ID_ORIGIN_BITS | (uint32_t)(hash >> (64 - COMMIT_ID_ORIGIN_BITS));
}

static inline uint64_t commit_id_with_prefix(uint32_t prefix, uint64_t random)
{
    return (uint64_t)prefix << COMMIT_ID_RANDOM_BITS | random >> (64 - COMMIT_ID_RANDOM_BITS);
}

/* 0: it has no origin. */
static inline uint32_t commit_id_prefix(uint64_t id)
{
    uint32_t prefix = (uint32_t)(id >> COMMIT_ID_RANDOM_BITS);

    return prefix >> COMMIT_ID_ORIGIN_BITS == COMMIT_ID_MARK ? prefix : 0;
}

#endif
