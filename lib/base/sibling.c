/* See sibling.h. */
#include "lib/base/sibling.h"

#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

bool sibling_find(const char *name, const char *const *folders, int permission, char path[PATH_MAX])
{
    char self[PATH_MAX] = "", file[PATH_MAX], folder[PATH_MAX];
    const char *own = readlink("/proc/self/exe", self, sizeof self - 1) > 0 ? dirname(self) : NULL;
    struct stat st;

    for (; *folders != NULL; folders++) {
        const char *from = **folders == '/' ? "" : own;

        if (from == NULL || snprintf(file, sizeof file, "%s/%s", from, *folders) >= PATH_MAX ||
            realpath(file, folder) == NULL || snprintf(file, sizeof file, "%s/%s", folder, name) >= PATH_MAX) {
            continue;
        }
        if (stat(file, &st) == 0 && S_ISREG(st.st_mode) && access(file, permission) == 0) {
            snprintf(path, PATH_MAX, "%s", file);
            return true;
        }
    }
    return false;
}
