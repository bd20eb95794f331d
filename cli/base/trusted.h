/* Whose files the command believes.
 *
 * cluster.json, authority.pem and a node's files decide where requests and tokens go, and which
 * processes are started and stopped. So:
 *
 *   named by the user   the file belongs to the user, to root, or to the owner of its directory
 *   merely found        file and directory belong to the user or to root, and nobody else can
 *                       change them. INSTALLED_DIR counts as named: only root can make it
 *
 * `option` is NULL for what the user named; else it is the way to name it, for the complaint:
 * "--dir". */
#ifndef FLOTILLA_CLI_TRUSTED_H
#define FLOTILLA_CLI_TRUSTED_H

#include <sys/types.h>

#include "lib/directory/nodefile.h"

#define SETTINGS_DIR "/etc/flotilla" /* of the installed node; `init --dir` uses the node's directory */
#define SETTINGS_FILE "flotillad.conf"

/* Open it for reading. A descriptor, or -1 after a complaint. */
int trusted_open(const char *path, const char *option);

/* False after a complaint. */
bool trusted_directory(const char *dir, const char *option);

/* True if only the user and root can change this file, so that it may name code to load. */
bool trusted_with_code(int fd);

/* Is that the user who runs the command, or root? */
bool trusted_user(uid_t user);

#endif
