/* Members whose disks were rolled back.
 *
 * Such a node cannot know that itself. So each tells the others how much of the committed log it has on its disk,
 * and with how much its process began. A process that began with less than its predecessor had was rolled back.
 * The others remember that only while they run.
 *
 * Its leader still believes the old acknowledgements, and needs a new term (G27). Loop thread only. */
#ifndef FLOTILLA_ROLLBACK_H
#define FLOTILLA_ROLLBACK_H

#include "daemon/base/node.h"

/* There is a new link to that member; it has sent EXTENT. */
void rollback_greet(struct node *n, uint32_t id);
void rollback_hear(struct node *n, uint32_t from, const struct wire_msg *m);

void rollback_tick(struct node *n);

#endif
