/* The part of `flotilla status` that lists each node's local files (lib/directory/local_files.h). */
#ifndef FLOTILLA_CLI_STATUS_LOCAL_FILES_H
#define FLOTILLA_CLI_STATUS_LOCAL_FILES_H

#include "cli/base/fetch.h"

void status_local_files_show(const struct fetch *f, unsigned n);

#endif
