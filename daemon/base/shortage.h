/* Could this node make files and processes? What it has open works on without them, so only the next new
 * database or request for SQL would find out. */
#ifndef FLOTILLA_SHORTAGE_H
#define FLOTILLA_SHORTAGE_H

#include "daemon/status/status.h"

/* It may block on the disk: not on the loop. */
enum shortage shortage_find(const char *dir);

#endif
