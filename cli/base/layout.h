/* A cluster that this command made on this machine.
 *
 *   DIR/cluster.json          {"nodes": 3, "base_port": 7400}, and with
 *                             --proxied "proxied": true
 *   DIR/node1 …               each node's own directory
 *   DIR/node1/flotillad.log   its output
 *   DIR/node1/flotillad.pid   its process, while it runs
 *
 * Node I listens for peers on base_port + 10·(I−1), and serves HTTP one port
 * above, on 127.0.0.1. With --proxied it listens for peers two ports above, and
 * a proxy stands where they look for it (proxy.h). */
#ifndef FLOTILLA_CLI_LAYOUT_H
#define FLOTILLA_CLI_LAYOUT_H

#include <limits.h>

#include "cli/base/cli.h"
#include "lib/directory/nodefile.h"

#define LAYOUT_DIR "./run"
#define LAYOUT_NODES 3
#define LAYOUT_BASE_PORT 7400
#define LAYOUT_PORT_STEP 10

struct layout
{
    char dir[PATH_MAX]; /* absolute */
    unsigned nodes, base_port;
    bool proxied;
};

/* Read DIR/cluster.json. CLI_OK; CLI_USAGE when it cannot be used, after a
 * complaint; -1, silently, when there is none. option: see trusted.h. */
int layout_read(struct layout *l, const char *dir, const char *option);
int layout_write(const struct layout *l);

/* Is it instead the directory of one node that `init` or `join` has set up? False for NULL. */
bool layout_is_node(const char *dir);

/* Is it the directory of a node, however that was set up? */
bool layout_has_node(const char *dir);

/* Is it that, or a folder below? A file there may be a database, whatever its name suggests. */
bool layout_is_for_databases(const char *dir);

/* Has it a SETTINGS_FILE that is no database, nor a folder of them? */
bool layout_has_settings(const char *dir);

/* That option for the value of --dir, which is NULL if it was not given. */
const char *layout_option(const char *named);

/* Malloc'd strings. */
char *layout_node_dir(const struct layout *l, unsigned i);
char *layout_file(const struct layout *l, unsigned i, const char *name);
char *layout_address(const struct layout *l, unsigned i);
char *layout_listen(const struct layout *l, unsigned i); /* its own, for peers */
char *layout_http(const struct layout *l, unsigned i);
char *layout_members(const struct layout *l);
unsigned layout_port(const struct layout *l, unsigned i);

#endif
