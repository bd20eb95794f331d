/* Permissions as text that means the same on all nodes: entries KIND:NAME:BITS, separated by commas.
 *
 *   G  the file's group; no NAME: the node's own      u, g  a user, a group of the access control list
 *   o  all others                                     m     the list's mask
 *
 * BITS is a digit, as for chmod. A NAME such as #1000 is an id that has no name. The owner's rights are left out.
 * Names may come from a server that does not answer, so printing and parsing do not belong on the loop. */
#ifndef FLOTILLA_PERMS_TEXT_H
#define FLOTILLA_PERMS_TEXT_H

#include "lib/base/perms.h"
#include "lib/format/registry_table.h"

#define PERMS_DEFAULT "G::6,o::0"
#define PERMS_CLOSED "G::0,o::0"
#define PERMS_HOME UINT32_MAX /* as perms.group: the node's own */

typedef char perms_text[REGISTRY_VALUE_MAX + 1];

/* What does not fit becomes PERMS_CLOSED, here and in perms_meet. */
void perms_print(const struct perms *p, perms_text out);

/* Names that this machine does not know get no rights; after a damaged entry nobody does. */
struct perms perms_parse(const char *text);

/* What both allow. Looks no name up. */
void perms_meet(const char *a, const char *b, perms_text out);

#endif
