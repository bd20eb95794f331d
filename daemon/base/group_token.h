/* GROUP_TOKEN_FILE lets the group of a node's directory see the status of the other nodes, also
 * while this daemon is down. Its first line is a token of the role monitor; the certificates of the
 * authorities follow. cli/base/login.c reads it. */
#ifndef FLOTILLA_GROUP_TOKEN_H
#define FLOTILLA_GROUP_TOKEN_H

#include "lib/trust/bundle.h"

/* Writes the file unless it is current. Slow, so not for the loop. A failure is ignored: the command
 * then tells the group to use sudo. */
void group_token_update(const char *dir, const struct bundle *b);

#endif
