/* Files that are mapped, and that another program cuts off: truncate, or a cp that begins.
 * Linux answers the next access to such a page with SIGBUS, which would end the process.
 * Instead there are zeros from then on, and whoever reads them finds that they are not what
 * was written (replica_is_overwritten). A page that the disk cannot read is the same. */
#ifndef FLOTILLA_SIGBUS_H
#define FLOTILLA_SIGBUS_H

/* From now on, in all threads that do not block the signal. */
void sigbus_survive(void);

#endif
