/* A database file that a program without the extension made or copied into a node's
 * directory: is it finished?
 *
 * Nobody tells when a copy is complete, so this is found out by what is there:
 *
 *   short      its first page names more pages than it and its WAL have
 *   hollow     it has its size, but not all of its content: a hole, or a WAL that ends within a frame
 *   changing   it, its journal or its WAL was changed less than a second ago (and it
 *              was not opened as a replica before: that changes it, too)
 *
 * A client that asks for the database takes it to be finished. That shortens the second to
 * NEWFILE_WANTED_MS, if the sizes of the file and its WAL agree.
 *
 * One that SQLite itself goes on writing to is left to its maker for NEWFILE_PATIENCE_MS
 * from its making on: an import, statement by statement. Then SQLite's locks decide. */
#ifndef FLOTILLA_NEWFILE_H
#define FLOTILLA_NEWFILE_H

#define NEWFILE_QUIET_MS 1000
#define NEWFILE_WANTED_MS 20 /* cp gets from one file of a folder to the next */
#define NEWFILE_HOLLOW_MS 15000 /* unchanged for so long, it is meant to be hollow */
#define NEWFILE_PATIENCE_MS 60000

/* FLO_OK: finished; or the cluster's, by its position file; or empty, or not there.
 * FLO_BUSY: not finished. FLO_CORRUPT: not a database. FLO_IO: cannot be read. Else why
 * is a phrase. Nobody in this process may have the file open: its locks would be lost. */
int newfile_look(const char *dir, const char *name, bool is_wanted, const char **why);

/* The reason for FLO_BUSY if the file is short, and has not changed for NEWFILE_QUIET_MS. */
extern const char newfile_cut_short[];

/* Does it begin like a database? It is opened and closed, which drops this process's locks. */
bool newfile_is_database(const char *path);

#endif
