/* A user of this machine, and what the node's files let that user do. The daemon serves nobody
 * more than the files would:
 *
 *   root, the daemon's user, the directory's owner   admin
 *   the directory's group                            write or read, as the database's file and
 *                                                    folders allow; monitor for everything else
 *   other users                                      nothing */
#ifndef FLOTILLA_USER_H
#define FLOTILLA_USER_H

#include <sys/types.h>

#include "lib/trust/token.h"

#define USER_GROUPS_MAX 256 /* further ones give no rights */

struct user
{
    uid_t id;
    bool at_socket; /* has connected to it, so the directory lets this user in */
    unsigned n_groups;
    gid_t groups[USER_GROUPS_MAX];
};

/* Root, or this process's user. */
bool user_is_ours(uid_t id);

/* Fills in the groups of u->id from the system's list of users, which may be on another machine
 * that does not answer: not on the loop, and not on many threads at once. */
void user_find_groups(struct user *u);

/* The user at the other end of a connection to the socket in dir. False: the kernel does not
 * say. */
bool user_of_socket(struct user *u, int fd, const char *dir);

/* Commands find a node by two of its files, and fresh reads need its lease and its socket. Opens these to the users
 * whom the directory's access control list lets in. Not on the loop. */
void user_show_node(const char *dir);

/* database: a valid name, or "" for the node as a whole. */
enum role user_role(const struct user *u, const char *dir, const char *database);

#endif
