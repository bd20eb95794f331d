/* See reserve_mode.h. */
#include "lib/directory/reserve_mode.h"

#include <strings.h>
#include <unistd.h>

#include "lib/base/dirfile.h"
#include "lib/base/error.h"

static const char *const names[] = {[RESERVE_AUTO] = "auto", [RESERVE_ALWAYS] = "always", [RESERVE_OFF] = "off"};

const char *reserve_mode_name(enum reserve_mode mode)
{
    return names[mode];
}

bool reserve_mode_parse(const char *name, enum reserve_mode *mode)
{
    for (unsigned i = 0; i < sizeof names / sizeof *names; i++) {
        if (strcasecmp(name, names[i]) == 0) {
            *mode = (enum reserve_mode)i;
            return true;
        }
    }
    return false;
}

enum reserve_mode reserve_mode_load(const char *dir)
{
    enum reserve_mode mode = RESERVE_AUTO;
    char text[16];

    if (dirfile_read(dir, RESERVE_FILE, text, sizeof text) == FLO_OK) {
        (void)reserve_mode_parse(text, &mode);
    }
    return mode;
}

int reserve_mode_save(const char *dir, enum reserve_mode mode)
{
    char path[DIRFILE_PATH_BYTES];

    if (mode == reserve_mode_load(dir)) {
        return FLO_OK;
    }
    if (mode != RESERVE_AUTO) {
        return dirfile_write(dir, RESERVE_FILE, names[mode]);
    }
    dirfile_path(dir, RESERVE_FILE, path);
    return unlink(path) == 0 ? FLO_OK : FLO_IO;
}
