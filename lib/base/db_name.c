/* Names of databases; see db_name.h. */
#include "lib/base/db_name.h"

#include <fnmatch.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/moment.h"
#include "lib/base/plain_text.h"

#define WORD "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_"
#define COUNT(list) (sizeof(list) / sizeof(list)[0])

static bool is_plain(const char *s, size_t n)
{
    return n >= 1 && n <= DB_PLAIN_MAX && s[0] != '.' && s[0] != '-' && strspn(s, WORD ".-") >= n;
}

/* The length without that end; 0 if s has another one. */
static size_t before(const char *s, const char *end)
{
    size_t n = strlen(s), m = strlen(end);

    return n > m && strcmp(s + n - m, end) == 0 ? n - m : 0;
}

bool db_name_is_plain(const char *name)
{
    return is_plain(name, strlen(name));
}

const char *db_label(const char *name)
{
    return name[0] == '.' && name[1] == '/' ? name + 2 : name;
}

const char *db_log_label(const char *name)
{
    const char *label = db_label(name);

    return db_name_is_plain(label) && strchr(label, '.') == NULL ? name : label;
}

const char *db_ending(const char *name)
{
    return db_name_is_plain(name) ? ".db" : "";
}

const char *db_exact(const char *name, char out[DB_EXACT_MAX + 1])
{
    snprintf(out, DB_EXACT_MAX + 1, "./%s%s", db_label(name), db_ending(name));
    return out;
}

const char *db_argument(const char *name, char out[DB_ARGUMENT_BYTES])
{
    char exact[DB_EXACT_MAX + 1];

    return shell_quote(db_exact(name, exact), out);
}

void db_path(char out[DB_PATH_BYTES], const char *dir, const char *name, const char *suffix)
{
    snprintf(out, DB_PATH_BYTES, "%s/%s%s%s", dir, db_label(name), db_ending(name), suffix);
}

/* ---- Files that are no databases ----------------------------------------------------------- */

size_t db_side_file(const char *file)
{
    static const char *const suffixes[] = {"-wal", "-shm", "-journal", "-pos",
                                           "-fence", "-key", "-new"};
    size_t n = 0;

    for (size_t i = 0; i < COUNT(suffixes) && n == 0; i++) {
        n = before(file, suffixes[i]);
    }
    return n > 0 && file[n - 1] != '/' ? n : 0;
}

bool db_kept_file(const char *file)
{
    return strstr(file, ".kept-") != NULL &&
           (fnmatch("*.kept-????????T??????Z", file, 0) == 0 || before(file, ".kept-part") > 0);
}

bool db_node_file(const char *file)
{
    static const char *const patterns[] = {
        "raft",        "raft.*",       "parcels",        "flotilla.id*", "flotilla.sock",
        "flotilla.lock", "flotilla.pem*", "authority.pem*", "peers",        "peers.new",
        "guest.key*",  "no-strangers*", "tls-only*",     HISTORY_DIRECTORY};

    for (size_t i = 0; i < COUNT(patterns); i++) {
        if (file[0] == patterns[i][0] && fnmatch(patterns[i], file, 0) == 0) {
            return before(file, ".db") == 0;
        }
    }
    return false;
}

/* ---- Names --------------------------------------------------------------------------------- */

static const char *obstacle(const char *file)
{
    char copy[DB_NAME_MAX + 1], *rest = copy;
    size_t n = strlen(file);

    if (n > DB_NAME_MAX) {
        return "its path below the node's directory is longer than 200 bytes";
    }
    memcpy(copy, file, n + 1);
    if (plain_text(copy, '\n') != n || strchr(copy, '\n') != NULL) {
        return "its name has control characters, or is not UTF-8";
    }
    while (rest != NULL) {
        const char *part = strsep(&rest, "/");

        if (part[0] == '\0' || strcmp(part, ".") == 0 || strcmp(part, "..") == 0) {
            return "it is not a path below the node's directory";
        }
        if ((part == copy && db_node_file(part)) || strcmp(part, "flotilla.id") == 0 ||
            strcmp(part, "flotilla.sock") == 0) {
            return "that name is reserved for one of the node's own files or folders";
        }
    }
    if (db_side_file(file) > 0) {
        return "names that end in -wal, -shm, -journal, -pos, -fence, -key or -new are reserved for "
               "the files beside a database";
    }
    return db_kept_file(file) ? "it is named like a copy that was set aside" : NULL;
}

const char *db_name_of_file(const char *file, char name[DB_NAME_MAX + 1])
{
    size_t stem = before(file, ".db");
    const char *why;

    if (is_plain(file, stem)) {
        snprintf(name, DB_NAME_MAX + 1, "%.*s", (int)stem, file);
        return NULL;
    }
    why = obstacle(file);
    if (why == NULL) {
        snprintf(name, DB_NAME_MAX + 1, "%s%s", db_name_is_plain(file) ? "./" : "", file);
    }
    return why;
}

bool db_name_valid(const char *name)
{
    char same[DB_NAME_MAX + 1];

    return db_name_is_plain(name) ||
           (db_name_of_file(db_label(name), same) == NULL && strcmp(same, name) == 0);
}

const char *db_name_of_text(const char *text, char name[DB_NAME_MAX + 1])
{
    if (db_name_is_plain(text) && strchr(text, '.') == NULL) {
        snprintf(name, DB_NAME_MAX + 1, "%s", text);
        return NULL;
    }
    return db_name_of_file(db_label(text), name);
}

unsigned db_name_meanings(const char *text, char names[DB_MEANINGS][DB_NAME_MAX + 1])
{
    char file[DB_NAME_MAX + 8];
    unsigned n = 0;

    if (text[0] == '\0' || strlen(text) > DB_EXACT_MAX) {
        return 0;
    }
    if (db_name_is_plain(text)) {
        snprintf(names[n++], DB_NAME_MAX + 1, "%s", text);
    }
    n += db_name_of_file(db_label(text), names[n]) == NULL;
    if (strchr(text, '/') == NULL && !db_name_is_plain(text)) { /* "my data" for "my data.db" */
        snprintf(file, sizeof file, "%s.db", text);
        n += db_name_of_file(file, names[n]) == NULL;
    }
    return n;
}
