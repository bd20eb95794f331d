/* Recovery of a cluster that has lost its majority for good: one surviving
 * directory becomes a cluster of one node, from its own log. What the others
 * had acknowledged without it is lost, so it is done on the survivor that is
 * furthest, by hand, and in two steps (doc/guides/troubleshooting.md):
 *
 *   flotillad … --recover show          prints what this node can build, and a token
 *   flotillad … --recover TOKEN         does it, if the token is still right
 *
 * The token is NODE-TERM-INDEX, of the last entry in the log: it cannot be typed
 * without having looked, and not for another state than the one looked at. If the archive has
 * more, or cannot be read, the token ends with words that accept this. */
#ifndef FLOTILLA_RECOVER_H
#define FLOTILLA_RECOVER_H

#include "daemon/base/settings/settings.h"

/* Does what --recover says, and nothing else; the daemon is not started. The
 * exit code, after some lines on stdout, or on stderr. */
int recover(const struct settings *s);

#endif
