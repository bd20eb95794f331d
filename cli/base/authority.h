/* The file of a cluster's authorities (lib/trust/issue.h), and other files that only their owner may
 * read. Exit codes after a complaint. Texts are for issue_forget(). option: see trusted.h. */
#ifndef FLOTILLA_CLI_AUTHORITY_H
#define FLOTILLA_CLI_AUTHORITY_H

#include "lib/directory/nodefile.h"
#include "lib/trust/issue.h"

#define INSTALLED_AUTHORITY INSTALLED_DIR "/" AUTHORITY_FILE

/* Read it; if there is none, make one for that cluster, and set *made. */
int authority_get(const char *path, const char *option, const char *cluster, char **text,
                  bool *made);

/* The next of three steps: a second authority is trusted, it signs, the first is forgotten. */
int authority_rotate(const char *path, const char *option);

/* Change the file after read_private. It keeps its owner, who may be a daemon's user. */
int authority_rewrite(const char *path, const char *text);

/* Refused if others may read or write it, or it is not trusted. */
int read_private(const char *path, const char *option, char **text);

/* Any text. */
int read_text(const char *path, char **text);

/* The same from a descriptor, which is closed. */
int read_opened(int fd, const char *path, char **text);

/* Replaced whole or not at all. */
int write_private(const char *path, const char *text);

#endif
