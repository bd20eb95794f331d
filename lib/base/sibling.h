/* The other programs and files of this build or installation, which may have been moved as a whole. */
#ifndef FLOTILLA_SIBLING_H
#define FLOTILLA_SIBLING_H

#include <limits.h>

/* The absolute path of the file in the first of the folders that has it, with that permission (R_OK, X_OK).
 * folders end with NULL; a relative one counts from this program's. False: none has it, and path is as it was. */
bool sibling_find(const char *name, const char *const *folders, int permission, char path[PATH_MAX]);

#endif
