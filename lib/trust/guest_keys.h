/* The keys in a node's directory with which its applications write through other nodes while its
 * daemon is away (lib/wire/secure.h). A key is readable only by users who may write all that it opens:
 *
 *   guest.key      opens every database. The directory's group may read it as long as it may write
 *                  every database.
 *   FILE-key       opens that database. Exists only while guest.key is closed to the group, and
 *                  only for a database that its own group may write.
 *
 * Each holds 64 hexadecimal digits and a newline. */
#ifndef FLOTILLA_GUEST_KEYS_H
#define FLOTILLA_GUEST_KEYS_H

#include <stdatomic.h>
#include <stdint.h>

#include "lib/base/db_name.h"
#include "lib/trust/secret.h"

/* May the group of the node's files read and write that database? */
bool database_is_for_group(const char *dir, const char *database);

/* If guest.key is closed to this user: finds a database whose key it may read. */
bool guest_keys_find_database(const char *dir, char name[DB_NAME_MAX + 1]);

/* Is guest.key the one of this secret? Unlike an update, this does not go through all databases. */
bool guest_keys_have_secret(const char *dir, const uint8_t secret[SECRET_BYTES], uint32_t node,
                            uint64_t identity);

/* Make the files match the secret and the modes of the databases; writes only what differs. Files
 * that root writes belong to the directory's owner. FLO_IO, with errno. Once another thread sets
 * *stopping, the rest stays as it is; NULL: never. */
int guest_keys_update(const char *dir, const uint8_t secret[SECRET_BYTES], uint32_t node,
                      uint64_t identity, const atomic_bool *stopping);

#endif
