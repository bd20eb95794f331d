/* The daemon's part of `flotilla fork`: the data of a stopped copy becomes that of node 1 of a new cluster.
 *
 * Each database is brought as far as the copy's log allows. The new log is a manifest of these, and names no
 * member and no program. The directory stays marked HOME_FORKING, until the command has replaced its keys and
 * settings. After an interruption, all of it can be repeated. */
#ifndef FLOTILLA_FORK_H
#define FLOTILLA_FORK_H

/* The exit code, after a line on stderr unless it is 0. */
int fork_data(const char *dir);

#endif
