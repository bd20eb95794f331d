/* When a transaction that begins with a plain BEGIN gets the write lock: the option flotilla_reserve.
 *
 * Readers never talk to the daemon, so they find the node's setting in a file. It holds the mode's name, and
 * is absent for `auto`. No release lets a database's name begin as this file's does. */
#ifndef FLOTILLA_RESERVE_MODE_H
#define FLOTILLA_RESERVE_MODE_H

#define RESERVE_FILE "flotilla.id.reserve"

enum reserve_mode { RESERVE_AUTO, RESERVE_ALWAYS, RESERVE_OFF };

const char *reserve_mode_name(enum reserve_mode mode);
bool reserve_mode_parse(const char *name, enum reserve_mode *mode);

/* Of the node in this directory. */
enum reserve_mode reserve_mode_load(const char *dir);

/* Waits for the disk if the mode has changed. FLO_IO, with errno. */
int reserve_mode_save(const char *dir, enum reserve_mode mode);

#endif
