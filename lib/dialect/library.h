/* Running with the SQLite and the extensions that a node's settings name (doc/reference/sqlite.md). The choice holds
 * for the whole process, and the programs that it starts inherit it through the environment. */
#ifndef FLOTILLA_LIBRARY_H
#define FLOTILLA_LIBRARY_H

#include <sqlite3.h>

#define LIBRARY_VARIABLE "FLOTILLA_SQLITE_LIBRARY"
#define LIBRARY_EXTENSIONS_VARIABLE "FLOTILLA_SQLITE_EXTENSIONS"
#define LIBRARY_WHY_BYTES 1024

/* Either setting may be "". To change its library, the program starts again with argv, so call this before
 * any thread or lasting effect. False: why says which file cannot be used. */
bool library_choose(const char *path, const char *extensions, char **argv, char why[LIBRARY_WHY_BYTES]);

/* Start SQLite in the daemon or a worker. False unless it is the chosen library, is still fit, and can limit its
 * memory. The loader only warns of a preloaded file that is gone, and the file may have been replaced. */
bool library_check(char why[LIBRARY_WHY_BYTES]);

/* True if either setting has named something. */
bool library_is_chosen(void);

/* Load those extensions into a new connection. Its SQL still cannot load any. */
bool library_extend(sqlite3 *db, char why[LIBRARY_WHY_BYTES]);

#endif
