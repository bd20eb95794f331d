/* One database into a file; see backup_copy.h. */
#include "cli/backup/backup_copy.h"

#include <errno.h>
#include <fcntl.h>
#include <locale.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>
#include <wctype.h>

#include <sqlite3.h>

#include "cli/backup/backup_mode.h"
#include "cli/backup/check.h"
#include "cli/base/databases.h"
#include "lib/directory/db_place.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "lib/base/moment.h"

/* ---- The files ----------------------------------------------------------- */

static bool there(const char *path, const char *suffix)
{
    char *name = format("%s%s", path, suffix);
    struct stat st;
    bool yes = lstat(name, &st) == 0;

    if (yes && suffix[0] != '\0') {
        complain("%s is left from an earlier database, and SQLite would apply it to the copy; move "
                 "it away, or choose another FILE",
                 name);
    }
    free(name);
    return yes;
}

bool backup_copy_check_place(const char *path)
{
    char *known = format("%s", path), *real, *inside;
    const char *below;

    while ((real = realpath(known, nullptr)) == nullptr && strcmp(known, ".") != 0 && strcmp(known, "/") != 0) {
        char *above = directory_of(known);

        free(known);
        known = above;
    }
    inside = format("%s/", real != nullptr ? real : "");
    below = db_below_node(inside);
    if (below != nullptr) {
        complain("%.*s is a node's directory, where a backup would become a replicated database: choose a place "
                 "outside it", (int)(below - inside - 1), inside);
    }
    free(inside);
    free(real);
    free(known);
    return below == nullptr;
}

/* The name in upper case, also beyond ASCII. The caller frees it. */
static char *in_capitals(const char *db)
{
    locale_t utf8 = must(newlocale(LC_CTYPE_MASK, "C.UTF-8", nullptr)), before = uselocale(utf8);
    wchar_t wide[DB_NAME_MAX + 1] = {};
    char *text;

    (void)mbstowcs(wide, db, DB_NAME_MAX);
    for (wchar_t *c = wide; *c != 0; c++) {
        *c = (wchar_t)towupper((wint_t)*c);
    }
    text = format("%ls", wide);
    uselocale(before);
    freelocale(utf8);
    return text;
}

/* Does the disk take both paths for one? FUSE gives each spelling its own inode number, so this creates a file
 * under one spelling and looks for it under the other. */
static bool is_same_name(const char *a, const char *b)
{
    char *made = format("%s.case-%d-new", a, (int)getpid()), *sought = format("%s.case-%d-new", b, (int)getpid());
    int fd = open(made, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    bool is_same = fd < 0 || access(sought, F_OK) == 0;

    if (fd >= 0) {
        close(fd);
        unlink(made);
    }
    free(made);
    free(sought);
    return is_same;
}

void backup_copy_note(json_t *written, const char *path, const char *db)
{
    char *key = in_capitals(db);

    json_object_set_new(written, key, json_string_nocheck(path));
    free(key);
}

bool backup_copy_check_own(json_t *written, const char *path, const char *db)
{
    char *key = in_capitals(db);
    const char *other = json_string_value(json_object_get(written, key));
    bool is_own = other == nullptr || strcmp(other, path) == 0 || !is_same_name(other, path);

    if (!is_own) {
        complain("%s is the same file as %s: choose a disk that tells upper from lower case", path, other);
    }
    free(key);
    return is_own;
}

/* A link to a plain file is itself replaced. But /dev/stdout is such a link, too, while the output is redirected. */
static bool is_replaceable(const char *path)
{
    struct stat name, file, stream;
    bool yes = lstat(path, &name) == 0 && stat(path, &file) == 0 && S_ISREG(file.st_mode);

    for (int fd = STDIN_FILENO; yes && S_ISLNK(name.st_mode) && fd <= STDERR_FILENO; fd++) {
        yes = fstat(fd, &stream) != 0 || stream.st_dev != file.st_dev || stream.st_ino != file.st_ino;
    }
    return yes;
}

int backup_copy_check_free(const struct copy *c, bool force)
{
    if (!backup_copy_check_place(c->partial != NULL ? c->path : "/proc/self/fd/1")) {
        return CLI_REFUSED;
    }
    if (c->partial == NULL) {
        return CLI_OK;
    }
    if (there(c->path, "") && !is_replaceable(c->path)) {
        complain("%s exists, and is not a plain file: name a file, or - for standard output", c->path);
        return CLI_REFUSED;
    }
    if (there(c->path, "-wal") || there(c->path, "-journal")) {
        return CLI_REFUSED;
    }
    if (!force && there(c->path, "")) {
        complain("%s exists; --force overwrites it", c->path);
        return CLI_REFUSED;
    }
    return CLI_OK;
}

/* Only the run that holds the lock of the file at that name removes or renames it. */
static bool lock(int fd, const char *path)
{
    struct stat held, named;

    return flock(fd, LOCK_EX | LOCK_NB) == 0 && fstat(fd, &held) == 0 && lstat(path, &named) == 0 &&
           held.st_dev == named.st_dev && held.st_ino == named.st_ino;
}

/* What a killed run left, or somebody planted. False: another backup writes it. */
static bool remove_stale(const char *path)
{
    int fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    bool stale = fd < 0 || lock(fd, path);

    if (stale && (fd >= 0 || errno == ELOOP)) {
        unlink(path);
    }
    if (fd >= 0) {
        close(fd);
    }
    return stale;
}

static int open_partial(struct copy *c)
{
    if (c->partial == NULL) {
        c->fd = STDOUT_FILENO;
        return CLI_OK;
    }
    if (remove_stale(c->partial)) {
        c->fd = open(c->partial, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
        if (c->fd < 0) {
            complain("%s: %s%s", c->partial, strerror(errno),
                     errno == EEXIST ? ", and you may not remove it: choose another FILE" : "");
            return CLI_REFUSED;
        }
    }
    if (c->fd < 0 || !lock(c->fd, c->partial)) {
        complain("%s: another backup is writing to it", c->partial);
        return CLI_REFUSED;
    }
    return CLI_OK;
}

/* Without --force nothing is written over that came meanwhile; where the file
 * system cannot promise it, the check at the beginning has to do. */
static int move_into_place(const struct copy *c, bool force)
{
    int rc = force ? -1
                   : renameat2(AT_FDCWD, c->partial, AT_FDCWD, c->path,
                               RENAME_NOREPLACE);

    if (rc != 0 && (force || errno == EINVAL || errno == ENOSYS)) {
        rc = rename(c->partial, c->path);
    }
    if (rc != 0) {
        complain("%s: %s", c->path, strerror(errno));
        return CLI_REFUSED;
    }
    if (sync_name(c->path) != FLO_OK) {
        complain("cannot sync the folder of %s: %s", c->path, strerror(errno));
        return CLI_REFUSED;
    }
    return CLI_OK;
}

/* ---- The transfer -------------------------------------------------------- */

static size_t on_header(char *line, size_t size, size_t n, void *arg)
{
    static const char txid[] = "X-Flotilla-Txid:";
    static const char sum[] = "X-Flotilla-Checksum:";
    static const char length[] = "Content-Length:";
    static const char mode[] = "X-Flotilla-Mode:";
    static const char unsure[] = "X-Flotilla-Current: unknown";
    static const char time[] = "X-Flotilla-Time:";
    struct moment_wanted w;
    struct copy *c = arg;
    char *text = format("%.*s", (int)(size * n), line);

    if (strncasecmp(text, txid, sizeof txid - 1) == 0) {
        c->txid = strtoull(text + sizeof txid - 1, NULL, 10);
    } else if (strncasecmp(text, sum, sizeof sum - 1) == 0) {
        sscanf(text + sizeof sum - 1, " %16[0-9a-f]", c->checksum);
    } else if (strncasecmp(text, length, sizeof length - 1) == 0) {
        c->total = strtoull(text + sizeof length - 1, NULL, 10);
    } else if (strncasecmp(text, mode, sizeof mode - 1) == 0) {
        c->mode = (mode_t)strtoul(text + sizeof mode - 1, NULL, 8);
    } else if (strncasecmp(text, unsure, sizeof unsure - 1) == 0) {
        c->may_be_old = true;
    } else if (strncasecmp(text, time, sizeof time - 1) == 0 &&
               moment_parse(text + sizeof time - 1, wall_us(), &w) == NULL) {
        c->time_us = w.time_us;
    }
    free(text);
    return size * n;
}

static void keep_refusal(struct copy *c, const char *data, size_t n)
{
    size_t room = ERROR_BYTES_MAX - c->refusal_n;

    n = n < room ? n : room;
    memcpy(c->refusal + c->refusal_n, data, n);
    c->refusal_n += n;
}

static size_t on_data(char *data, size_t size, size_t n, void *arg)
{
    struct copy *c = arg;

    n *= size;
    if (c->code == 0) {
        curl_easy_getinfo(c->curl, CURLINFO_RESPONSE_CODE, &c->code);
    }
    if (c->code != 200) {
        keep_refusal(c, data, n);
        return n;
    }
    if (write_all(c->fd, data, n) != FLO_OK) {
        c->write_errno = errno;
        return 0; /* curl ends the transfer with an error */
    }
    c->n += n;
    progress_tell(&c->progress, c->n, c->total);
    return n;
}

static void configure(struct copy *c, const char *path)
{
    fetch_prepare(c->curl, c->http, path, c->error);
    curl_easy_setopt(c->curl, CURLOPT_TCP_KEEPALIVE, 1L); /* stall_s may be long */
    curl_easy_setopt(c->curl, CURLOPT_LOW_SPEED_LIMIT, 1L);
    curl_easy_setopt(c->curl, CURLOPT_LOW_SPEED_TIME, (long)c->stall_s);
    curl_easy_setopt(c->curl, CURLOPT_HEADERFUNCTION, on_header);
    curl_easy_setopt(c->curl, CURLOPT_HEADERDATA, c);
    curl_easy_setopt(c->curl, CURLOPT_WRITEFUNCTION, on_data);
    curl_easy_setopt(c->curl, CURLOPT_WRITEDATA, c);
}

static int judge(struct copy *c, CURLcode rc)
{
    json_t *answer;

    if (c->write_errno != 0) {
        complain("%s: %s", c->partial != NULL ? c->partial : "standard output",
                 strerror(c->write_errno));
        return CLI_REFUSED;
    }
    if (rc == CURLE_OK) {
        curl_easy_getinfo(c->curl, CURLINFO_RESPONSE_CODE, &c->code);
    }
    if (rc != CURLE_OK) {
        fetch_explain(c->curl, rc, c->error);
        complain("%s: %s, after %llu of %llu bytes; run it again", c->http, c->error,
                 (unsigned long long)c->n, (unsigned long long)c->total);
        return rc == CURLE_COULDNT_CONNECT        ? CLI_UNREACHABLE
               : rc == CURLE_OPERATION_TIMEDOUT ? CLI_TIMEOUT
                                                : CLI_REFUSED;
    }
    if (c->code != 200) {
        answer = json_loads(c->refusal, JSON_REJECT_DUPLICATES, NULL);
        c->is_gone = c->may_be_gone && strcmp(json_text(answer, "error.code", ""), "not_found") == 0;
        if (!c->is_gone) {
            char *why = with_local_option(json_text(answer, "error.message", "no reason given"));

            complain("%s refused (HTTP %ld): %s", c->http, c->code, why);
            free(why);
        }
        json_decref(answer);
        return CLI_REFUSED;
    }
    if (c->checksum[0] == '\0' || c->n != c->total) {
        complain("%s: not a backup, or an incomplete one: %llu of %llu bytes",
                 c->http, (unsigned long long)c->n,
                 (unsigned long long)c->total);
        return CLI_REFUSED;
    }
    if (c->at != NULL && c->time_us < 0) {
        complain("%s has sent the present instead of that moment: upgrade that node", c->http);
        return CLI_REFUSED;
    }
    return CLI_OK;
}

int backup_copy_transfer(struct copy *c)
{
    char *at = url_encode(c->at != NULL ? c->at : "");
    char *rest = format("/backup%s%s", c->at != NULL ? "?at=" : c->is_local ? "?level=local" : "", at);
    char *path = database_route(c->db, rest);
    CURLcode rc;
    int code;

    c->curl = must(curl_easy_init());
    configure(c, path);
    rc = curl_easy_perform(c->curl);
    progress_end(&c->progress);
    code = judge(c, rc);
    curl_easy_cleanup(c->curl);
    free(path);
    free(rest);
    free(at);
    return code;
}

/* A database without content has no page, and a restore takes a file of 0 bytes for a failed backup. */
static int write_first_page(struct copy *c)
{
    sqlite3_int64 n = 0;
    sqlite3 *db = nullptr;
    bool is_made = sqlite3_open(":memory:", &db) == SQLITE_OK &&
                   sqlite3_exec(db, "PRAGMA user_version = 0", nullptr, nullptr, nullptr) == SQLITE_OK;
    uint8_t *page = must(is_made ? sqlite3_serialize(db, "main", &n, 0) : nullptr);
    bool is_written = write_all(c->fd, page, (size_t)n) == FLO_OK;

    if (!is_written) {
        complain("%s: %s", c->partial != nullptr ? c->partial : "standard output", strerror(errno));
    }
    c->n = (uint64_t)n;
    sqlite3_free(page);
    sqlite3_close(db);
    return is_written ? CLI_OK : CLI_REFUSED;
}

static int finish(struct copy *c, const struct args *a)
{
    int rc;

    if (c->partial == NULL) {
        return CLI_OK;
    }
    rc = a->no_check ? CLI_OK : check_file(c->partial, c->path);
    /* Where a file system has no modes, it fails, and nothing is lost. */
    (void)fchmod(c->fd, backup_mode(c->fd, c->mode, c->replica));
    if (rc == CLI_OK && fsync(c->fd) != 0) {
        complain("%s: %s", c->partial, strerror(errno));
        rc = CLI_REFUSED;
    }
    return rc == CLI_OK ? move_into_place(c, a->force) : rc;
}

/* ---- All of it ----------------------------------------------------------- */

void backup_copy_init(struct copy *c, const char *path, unsigned stall_s)
{
    *c = (struct copy){.path = path, .time_us = -1, .fd = -1, .mode = 0600, .stall_s = stall_s};
    c->partial = strcmp(path, "-") != 0 ? format("%s.partial", path) : NULL;
}

void backup_copy_close(struct copy *c)
{
    if (c->fd >= 0 && c->partial != NULL) {
        close(c->fd);
    }
    free(c->db);
    free(c->partial);
    free(c->http);
    free(c->replica);
}

int backup_copy(struct copy *c, const struct args *a)
{
    int rc = open_partial(c);

    if (rc != CLI_OK) {
        return rc;
    }
    progress_begin(&c->progress, "backup");
    c->is_local = a->local;
    rc = backup_copy_transfer(c);
    if (rc == CLI_OK && c->n == 0) {
        rc = write_first_page(c);
    }
    if (rc == CLI_OK) {
        rc = finish(c, a);
    }
    if (rc == CLI_OK && c->may_be_old) {
        complain("warning: the copy ends at transaction %llu, and later ones may be committed: "
                 "%s reaches no majority or is far behind; see '%s status'",
                 c->txid, c->http, cli_program);
    }
    if (rc != CLI_OK && c->partial != NULL) {
        unlink(c->partial);
    }
    return rc;
}
