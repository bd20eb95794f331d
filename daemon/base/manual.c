#include "daemon/base/manual.h"

#include <stdio.h>
#include <unistd.h>

#include "lib/base/sibling.h"

const char *manual_page(const char *page)
{
    static const char *const folders[] = {"../share/doc/flotilla", FLOTILLA_DOCDIR, NULL};
    static char path[PATH_MAX];

    if (!sibling_find(page, folders, R_OK, path)) {
        snprintf(path, sizeof path, "doc/%s", page);
    }
    return path;
}
