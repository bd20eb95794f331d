/* The daemon's part of `flotilla leave`: a stopped node's replicas become plain SQLite files.
 *
 * Each database is brought as far as the log allows. Then the directory is marked HOME_LEFT, and only then do the
 * databases lose their side files. So a repeated run never applies the log to a file that programs may have written. */
#ifndef FLOTILLA_LEAVE_H
#define FLOTILLA_LEAVE_H

/* The exit code, after a line on stderr unless it is 0. */
int leave_data(const char *dir);

#endif
