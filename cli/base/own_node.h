/* The node of this machine, as its files describe it: whom it knows, and where their HTTP is. */
#ifndef FLOTILLA_CLI_OWN_NODE_H
#define FLOTILLA_CLI_OWN_NODE_H

#include "cli/base/targets.h"

/* Is that a node's own directory, which we may read? */
bool own_node_is(const char *dir);

/* The number of the node in that directory; 0: there is none that we may read. */
unsigned own_node_id(const char *dir);

/* True, after a complaint, if the user may not enter that directory. */
bool own_node_is_closed(const char *dir);

/* May the command believe what it says? False after a complaint. option: see trusted.h. */
bool own_node_trusted(const char *dir, const char *option);

/* Appends a member. Its HTTP port is that of `address`, plus `above`. */
void own_node_add_member(struct targets *t, unsigned id, const char *address, int above);

/* All members that the node in that directory knows. CLI_OK, or CLI_USAGE after a complaint. */
int own_node_targets(struct targets *t, const char *dir);

/* After it: if the directory has usable settings, ask its own node where they say. */
void own_node_use_settings(struct targets *t, const char *dir);

/* A node's configuration file: the one that FLOTILLA_CONFIG names, and that of the installed service.
 * NULL: there is none. */
const char *own_node_config(void);
const char *own_node_installed(void);

/* The same from that file, and the directory that it names; *dir is malloc'd. */
int own_node_configured(struct targets *t, const char *file, char **dir);

struct config_t;

/* config_read_string, with the values that the daemon takes without quotes. */
bool own_node_parse(struct config_t *c, const char *text);

#endif
