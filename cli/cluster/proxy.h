/* flotilla-faultproxy (cli/attack/proxy/faultproxy.c), which stands between the nodes of a
 * cluster that was started with --proxied.
 *
 *   DIR/proxy.sock   its control socket
 *   DIR/proxy.pid    its process, while it runs
 *   DIR/proxy.log    its output
 *
 * Node I listens on base_port + 10·(I−1) + 2, and the proxy where the others
 * look for it. */
#ifndef FLOTILLA_CLI_PROXY_H
#define FLOTILLA_CLI_PROXY_H

#include "cli/base/layout.h"

/* Start it if it does not run, and wait until it listens. CLI_OK, or CLI_USAGE
 * or CLI_REFUSED after a complaint. */
int proxy_start(const struct layout *l);

/* End it, if it runs, and remove these files. */
void proxy_stop(const struct layout *l);

/* Nothing passes between the two; undo all that; bytes held up to now. False if
 * the proxy does not answer. */
bool proxy_cut(const struct layout *l, unsigned a, unsigned b);
bool proxy_heal(const struct layout *l);
bool proxy_held(const struct layout *l, long long *bytes);

#endif
