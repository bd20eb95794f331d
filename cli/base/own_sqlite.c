/* See own_sqlite.h. These settings name code to run, often as root. So they come from the environment, or
 * from a file that only this user and root can change, and never from a node's answer. */
#include "cli/base/own_sqlite.h"

#include <fcntl.h>
#include <libconfig.h>
#include <stdlib.h>
#include <unistd.h>

#include "cli/base/layout.h"
#include "cli/base/own_node.h"
#include "cli/base/trusted.h"
#include "lib/base/textfile.h"
#include "lib/dialect/library.h"

char **own_sqlite_argv;

/* Malloc'd. It need not exist. */
static char *find_settings(const struct args *a)
{
    const char *named = a->dir != NULL ? a->dir : a->socket, *dir = named != NULL ? named : ".";
    char *file = format("%s/" SETTINGS_FILE, dir);

    if (own_node_is(dir) && layout_has_settings(dir) && (named != NULL || own_node_config() == NULL)) {
        return file;
    }
    free(file);
    return format("%s", own_node_config() != NULL ? own_node_config() : SETTINGS_DIR "/" SETTINGS_FILE);
}

/* False if it cannot be read. Its faults are reported where the nodes are looked up. */
static bool parse_settings(config_t *c, const char *file, bool *is_trusted)
{
    int fd = open(file, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    char error[TEXTFILE_ERROR_BYTES], *opened, *text;
    bool is_usable;

    if (fd < 0) {
        return false;
    }
    opened = format("/proc/self/fd/%d", fd);
    text = textfile_read(opened, true, error);
    is_usable = text != NULL && own_node_parse(c, text);
    *is_trusted = trusted_with_code(fd);
    close(fd);
    free(opened);
    free(text);
    return is_usable;
}

/* False if it names no SQLite that may be used. */
static bool read_settings(config_t *c, const char *file)
{
    bool is_trusted = false;
    bool names_one = parse_settings(c, file, &is_trusted) &&
                     (config_lookup(c, "sqlite_library") != NULL || config_lookup(c, "sqlite_extensions") != NULL);

    if (names_one && !is_trusted) {
        complain("note: another user can change %s, so the SQLite that it names is not loaded; if you trust those "
                 "files, set " LIBRARY_VARIABLE " and " LIBRARY_EXTENSIONS_VARIABLE, file);
    }
    return names_one && is_trusted;
}

bool own_settings_command(const struct args *a, const char *key, char *out, size_t size)
{
    char *file = find_settings(a);
    const char *command = "";
    bool is_trusted = false;
    config_t c;

    config_init(&c);
    if (parse_settings(&c, file, &is_trusted) && is_trusted) {
        (void)config_lookup_string(&c, key, &command);
    }
    snprintf(out, size, "%s", command);
    config_destroy(&c);
    free(file);
    return out[0] != '\0';
}

bool own_sqlite_choose(const struct args *a)
{
    const char *library = getenv(LIBRARY_VARIABLE), *extensions = getenv(LIBRARY_EXTENSIONS_VARIABLE);
    char why[LIBRARY_WHY_BYTES], *file = find_settings(a);
    bool has_settings, ok;
    config_t c;

    config_init(&c);
    has_settings = (library == NULL || extensions == NULL) && read_settings(&c, file);
    if (has_settings && library == NULL) {
        (void)config_lookup_string(&c, "sqlite_library", &library);
    }
    if (has_settings && extensions == NULL) {
        (void)config_lookup_string(&c, "sqlite_extensions", &extensions);
    }
    ok = library_choose(library != NULL ? library : "", extensions != NULL ? extensions : "", own_sqlite_argv, why);
    if (!ok) {
        complain("%s; to do without, set " LIBRARY_VARIABLE "= " LIBRARY_EXTENSIONS_VARIABLE "=", why);
    }
    config_destroy(&c);
    free(file);
    return ok;
}
