/* What was typed at the prompt, from one session to the next: $XDG_STATE_HOME/flotilla/sql_history.
 *
 * Each line is one entry as a JSON string, so an entry may have lines of its own. It is appended
 * when it was typed, so that sessions at the same time and sessions that are killed lose nothing.
 * Statements may contain secrets: only the user can read the file. After an error, which is told
 * once, the history lasts for this session only. */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/base/files.h"
#include "cli/sql/sql.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"

#define LINE_BYTES_MAX (64u << 10) /* longer entries are not saved */

static char *path; /* NULL: there is no file */

static void give_up(const char *why)
{
    complain("the history is not saved in %s%s%s", path, why != NULL ? ": " : "",
             why != NULL ? why : "");
    free(path);
    path = NULL;
}

static char *find_path(void)
{
    const char *state = getenv("XDG_STATE_HOME"), *home = getenv("HOME");

    return state != NULL && state[0] == '/' ? format("%s/flotilla/sql_history", state)
           : home != NULL && home[0] == '/' ? format("%s/.local/state/flotilla/sql_history", home)
                                            : NULL;
}

/* A descriptor, or -1 after giving up. */
static int open_file(int flags)
{
    int fd = file_make_folders(path, 0, 0700, false, "") ? file_open(path, flags | O_CREAT, 0600) : -1;

    if (fd < 0) {
        give_up(NULL);
    } else if (fchmod(fd, 0600) != 0) {
        give_up(strerror(errno));
        close(fd);
        return -1;
    }
    return fd;
}

static char *line_of(json_t *entry)
{
    char *json = must(json_dumps(entry, JSON_ENCODE_ANY)), *line = format("%s\n", json);

    free(json);
    return line;
}

static void rewrite(json_t *entries)
{
    char *text = NULL;
    size_t size, i;
    FILE *f = must(open_memstream(&text, &size));
    json_t *entry;

    json_array_foreach(entries, i, entry) {
        char *line = line_of(entry);

        fputs(line, f);
        free(line);
    }
    must(fclose(f) == 0 ? text : NULL);
    if (file_replace(path, text, 0600, NULL) != CLI_OK) {
        give_up(NULL);
    }
    free(text);
}

/* Lines that are no entry, such as one that a full disk cut short, are passed over. */
json_t *sql_history_load(void)
{
    json_t *entries = must(json_array());
    unsigned long n_lines = 0;
    char *line;
    FILE *f;
    int fd;

    path = find_path();
    fd = path != NULL ? open_file(O_RDWR) : -1;
    if (fd < 0) {
        return entries;
    }
    f = must(fdopen(fd, "r"));
    line = must(malloc(LINE_BYTES_MAX + 1));
    for (; fgets(line, LINE_BYTES_MAX + 1, f) != NULL; n_lines++) {
        json_t *entry = json_loads(line, JSON_DECODE_ANY, NULL);

        if (json_is_string(entry)) {
            json_array_append(entries, entry);
        }
        if (json_array_size(entries) > SQL_HISTORY_ENTRIES) {
            json_array_remove(entries, 0);
        }
        json_decref(entry);
    }
    if (ferror(f)) {
        give_up(strerror(errno));
    } else if (n_lines > 2 * SQL_HISTORY_ENTRIES) {
        rewrite(entries);
    }
    fclose(f);
    free(line);
    return entries;
}

void sql_history_add(const char *entry)
{
    json_t *v = json_string(entry);
    char *line = v != NULL ? line_of(v) : NULL;
    size_t n = line != NULL ? strlen(line) : 0;
    int fd = path != NULL && n > 0 && n <= LINE_BYTES_MAX ? open_file(O_WRONLY | O_APPEND) : -1;

    if (fd >= 0) {
        if (write_all(fd, line, n) != FLO_OK) {
            give_up(strerror(errno));
        }
        close(fd);
    }
    free(line);
    json_decref(v);
}
