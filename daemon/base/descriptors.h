/* File descriptors: as many as the system allows, and some that clients never get: raft's
 * journal, the replicas and the other members go on when there are no more for anybody else. */
#ifndef FLOTILLA_DESCRIPTORS_H
#define FLOTILLA_DESCRIPTORS_H

#include "daemon/base/settings/settings.h"

/* At the start of the process, which may open as many as its hard limit says then. One line
 * if the settings may need more. */
void descriptors_raise(const struct settings *s);

/* How many databases may be open beside so many clients. */
unsigned descriptors_for_databases(unsigned clients);

/* `wanted`, or one in `parts` of all descriptors if that is fewer. */
unsigned descriptors_part(unsigned wanted, unsigned parts);

/* Is it time to close databases, before clients have to be refused? */
bool descriptors_are_short(void);

/* Are there so few left that a new client is to be refused? One line in 10 s says so. */
bool descriptors_are_low(const char *for_whom);

/* The same as descriptors_are_low, without the log line. Any thread. */
bool descriptors_are_used_up(void);

#endif
