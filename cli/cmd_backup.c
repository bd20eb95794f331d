/* flotilla backup: copy a database into an ordinary SQLite file, or to standard output.
 *
 *   1. ask all nodes for /status; of those whose replica is good, take the follower
 *      that is furthest, else the leader, else one that is cut off
 *   2. GET /_db/NAME/backup into FILE.partial, at the speed of disk and net
 *   3. check: as long as announced, and sound (quick_check)
 *   4. give it its mode (backup_mode.h), fsync, rename to FILE, fsync the directory
 *
 * To standard output the bytes go as they come, and the exit code says whether they are all.
 * Of a file: whatever fails, FILE is not touched and FILE.partial is removed; one that a
 * killed run left is replaced. A lock on it keeps two runs apart. Limits:
 * 2 s to connect, STALL_S without a byte; memory does not grow with the size. */
#include <curl/curl.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/backup_mode.h"
#include "cli/check.h"
#include "cli/progress.h"
#include "cli/status_databases.h"
#include "cli/targets.h"
#include "core/wire.h"

#define STALL_S 30
#define ERROR_BYTES_MAX 4096

static const char usage[] =
    "usage: flotilla backup DB FILE|- [--dir D | --nodes HOST:PORT,…] [--node N]\n"
    "                       [--force] [--no-check] [--timeout S] [-o table|json]\n"
    "\n"
    "Copy a database into an ordinary SQLite file, while writers go on.\n"
    "\n"
    "  DB               its name\n"
    "  FILE             the file to make; -: write it to standard output. Then it is\n"
    "                   complete only if the exit code is 0, and is not checked\n"
    "  --node N         take it from this node; else from a healthy follower\n"
    "  --force          write over FILE if it is there\n"
    "  --no-check       do not run PRAGMA quick_check on the copy\n"
    "  --timeout S      give up after so many seconds without a byte (default 30)\n"
    "  -o, --output F   table (default) or json\n"
    "\n"
    "Exit code 0 if FILE is complete, 1 if refused or failed, 3 if no node\n"
    "answers, 4 if the transfer stalled.\n";

struct copy
{
    char *db; /* owned */
    const char *path;
    char *partial; /* owned; NULL: it goes to standard output */
    unsigned stall_s;
    char *http;    /* the node's; owned */
    char *replica; /* the database's file on this machine; owned, or NULL */
    mode_t mode;   /* of the node's file */
    int fd;
    long code; /* HTTP status */
    uint64_t total, n;
    unsigned long long txid;
    char checksum[17];
    bool may_be_old; /* the node could not make sure that it has the newest transactions */
    char refusal[ERROR_BYTES_MAX + 1]; /* the body of an error */
    size_t refusal_n;
    char error[FETCH_ERROR_BYTES];
    int write_errno;
    CURL *curl;
    struct progress progress;
};

/* ---- Which node ---------------------------------------------------------- */

static bool has_good(json_t *status, const char *name)
{
    return strcmp(json_text(json_database(status, name), "state", ""), "good") == 0;
}

/* 0: cannot; 1: it knows no leader; 2: the leader; 3: a follower. */
static int rank(json_t *status, const struct args *a, const char *name)
{
    if (status == NULL || !has_good(status, name) ||
        (a->node != 0 && json_number(status, "node_id", 0) != a->node)) {
        return 0;
    }
    if (json_flag(status, "is_leader")) {
        return 2;
    }
    return json_number(status, "leader.id", 0) != 0 ? 3 : 1;
}

static unsigned long long txid_of(json_t *status, const char *name)
{
    return strtoull(json_text(json_database(status, name), "txid", "0"), NULL, 10);
}

static int nobody(const struct targets *t, const struct fetch *f,
                  const struct copy *c, const struct args *a)
{
    if (targets_complain(t, f) == 0) {
        return CLI_UNREACHABLE;
    }
    if (targets_refuse(t, f)) {
        return CLI_REFUSED;
    }
    if (status_databases_find(f, t->n, c->db) == NULL) {
        char *known = status_databases_known(f, t->n);

        complain("there is no database %s; %s", c->db, known);
        free(known);
    } else if (a->node != 0) {
        complain("node %u does not answer or has no good replica of %s; see "
                 "'%s status'",
                 a->node, c->db, cli_program);
    } else {
        complain("no node that answers has a good replica of %s; see '%s "
                 "status'",
                 c->db, cli_program);
    }
    return CLI_REFUSED;
}

/* That of node `id` if the directory is a cluster's; else the directory is a node's own. */
static char *replica_here(const char *home, long long id, const char *db)
{
    char *path = format("%s/node%lld/%s.db", home, id, db);

    if (access(path, F_OK) != 0) {
        free(path);
        path = format("%s/%s.db", home, db);
    }
    return path;
}

static int choose_node(struct copy *c, const struct args *a)
{
    struct fetch f[MEMBERS_MAX];
    struct targets t;
    const char *name;
    unsigned long long furthest = 0;
    unsigned at = 0;
    int best = 0;
    int rc = targets_find(&t, a);

    if (rc != CLI_OK) {
        targets_close(&t);
        return rc;
    }
    targets_ask(&t, "/status", f);
    name = status_databases_find(f, t.n, c->db);
    if (name != NULL) {
        free(c->db);
        c->db = format("%s", name);
    }
    for (unsigned i = 0; i < t.n; i++) {
        int r = rank(f[i].json, a, c->db);

        if (r > best || (r > 0 && r == best && txid_of(f[i].json, c->db) > furthest)) {
            best = r;
            furthest = txid_of(f[i].json, c->db);
            at = i;
        }
    }
    c->http = format("%s", t.http[at]);
    if (t.home != NULL) {
        c->replica = replica_here(t.home, json_number(f[at].json, "node_id", 0), c->db);
    }
    rc = best > 0 ? CLI_OK : nobody(&t, f, c, a);
    targets_forget(&t, f);
    targets_close(&t);
    return rc;
}

/* ---- The files ----------------------------------------------------------- */

static bool there(const char *path, const char *suffix)
{
    char *name = format("%s%s", path, suffix);
    struct stat st;
    bool yes = lstat(name, &st) == 0;

    if (yes && suffix[0] != '\0') {
        complain("%s belongs to the file that was here: SQLite would mix it "
                 "with the copy; remove it, or choose another FILE",
                 name);
    }
    free(name);
    return yes;
}

static int check_free(const struct copy *c, bool force)
{
    if (there(c->path, "-wal") || there(c->path, "-journal")) {
        return CLI_REFUSED;
    }
    if (!force && there(c->path, "")) {
        complain("%s exists; --force writes over it", c->path);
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
        complain("%s: another backup writes it", c->partial);
        return CLI_REFUSED;
    }
    return CLI_OK;
}

static int sync_directory(const char *path)
{
    char *dir = directory_of(path);
    int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int rc = fd >= 0 && fsync(fd) == 0 ? CLI_OK : CLI_REFUSED;

    if (rc != CLI_OK) {
        complain("%s: %s", dir, strerror(errno));
    }
    if (fd >= 0) {
        close(fd);
    }
    free(dir);
    return rc;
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
    return sync_directory(c->path);
}

/* ---- The transfer -------------------------------------------------------- */

static size_t on_header(char *line, size_t size, size_t n, void *arg)
{
    static const char txid[] = "X-Flotilla-Txid:";
    static const char sum[] = "X-Flotilla-Checksum:";
    static const char length[] = "Content-Length:";
    static const char mode[] = "X-Flotilla-Mode:";
    static const char unsure[] = "X-Flotilla-Current: unknown";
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

static bool write_all(struct copy *c, const char *data, size_t n)
{
    while (n > 0) {
        ssize_t put = write(c->fd, data, n);

        if (put < 0 && errno == EINTR) {
            continue;
        }
        if (put < 0) {
            c->write_errno = errno;
            return false;
        }
        data += put;
        n -= (size_t)put;
        c->n += (size_t)put;
    }
    return true;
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
    if (!write_all(c, data, n)) {
        return 0; /* curl ends the transfer with an error */
    }
    progress_tell(&c->progress, c->n, c->total);
    return n;
}

static void configure(struct copy *c, const char *path)
{
    fetch_prepare(c->curl, c->http, path, c->error);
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
    if (rc != CURLE_OK) {
        fetch_explain(c->curl, rc, c->error);
        complain("%s: %s, after %llu of %llu bytes; run it again", c->http, c->error,
                 (unsigned long long)c->n, (unsigned long long)c->total);
        return rc == CURLE_COULDNT_CONNECT        ? CLI_UNREACHABLE
               : rc == CURLE_OPERATION_TIMEDOUT ? CLI_TIMEOUT
                                                : CLI_REFUSED;
    }
    curl_easy_getinfo(c->curl, CURLINFO_RESPONSE_CODE, &c->code);
    if (c->code != 200) {
        answer = json_loads(c->refusal, JSON_REJECT_DUPLICATES, NULL);
        complain("%s refused (HTTP %ld): %s", c->http, c->code,
                 json_text(answer, "error.message", "no reason given"));
        json_decref(answer);
        return CLI_REFUSED;
    }
    if (c->checksum[0] == '\0' || c->n != c->total) {
        complain("%s: not a backup, or not all of it: %llu of %llu bytes",
                 c->http, (unsigned long long)c->n,
                 (unsigned long long)c->total);
        return CLI_REFUSED;
    }
    return CLI_OK;
}

static int transfer(struct copy *c)
{
    char *path = format("/_db/%s/backup", c->db);
    CURLcode rc;
    int code;

    c->curl = must(curl_easy_init());
    configure(c, path);
    rc = curl_easy_perform(c->curl);
    progress_end(&c->progress);
    code = judge(c, rc);
    curl_easy_cleanup(c->curl);
    free(path);
    return code;
}

static int finish(struct copy *c, const struct args *a)
{
    int rc;

    if (c->partial == NULL) {
        return CLI_OK;
    }
    rc = a->no_check ? CLI_OK : check_file(c->partial);
    /* Where a file system has no modes, it fails, and nothing is lost. */
    (void)fchmod(c->fd, backup_mode(c->fd, c->mode, c->replica));
    if (rc == CLI_OK && fsync(c->fd) != 0) {
        complain("%s: %s", c->partial, strerror(errno));
        rc = CLI_REFUSED;
    }
    return rc == CLI_OK ? move_into_place(c, a->force) : rc;
}

/* ---- The result ---------------------------------------------------------- */

/* From the file's header; 0 of an empty one. */
static unsigned page_size(const struct copy *c)
{
    uint8_t h[2];

    if (c->n == 0 || pread(c->fd, h, sizeof h, 16) != sizeof h) {
        return 0;
    }
    return h[0] == 0 && h[1] == 1 ? 65536 : (unsigned)(h[0] << 8 | h[1]);
}

static void show_table(const struct copy *c, unsigned long long pages)
{
    static const char *const headers[] = {"DATABASE", "FILE",  "NODE",
                                          "TXID",     "PAGES", "BYTES",
                                          "SECONDS"};
    struct table t;

    table_init(&t, 7, headers);
    table_cell(&t, COLOUR_NONE, "%s", c->db);
    table_cell(&t, COLOUR_NONE, "%s", c->path);
    table_cell(&t, COLOUR_NONE, "%s", c->http);
    table_cell(&t, COLOUR_NONE, "%llu", c->txid);
    table_cell(&t, COLOUR_NONE, "%llu", pages);
    table_cell(&t, COLOUR_NONE, "%llu", (unsigned long long)c->n);
    table_cell(&t, COLOUR_NONE, "%.1f", progress_seconds(&c->progress));
    table_print(&t, stdout);
    table_close(&t);
}

static void show(const struct copy *c, bool as_json)
{
    unsigned size = page_size(c);
    unsigned long long pages = size > 0 ? c->n / size : 0;
    char txid[24];
    json_t *v;

    if (!as_json) {
        show_table(c, pages);
        return;
    }
    snprintf(txid, sizeof txid, "%llu", c->txid);
    v = must(json_pack("{s:s, s:s, s:s, s:s, s:s, s:I, s:I, s:I, s:f}",
                       "database", c->db, "file", c->path, "node", c->http,
                       "txid", txid, "checksum", c->checksum, "page_size",
                       (json_int_t)size, "pages", (json_int_t)pages,
                       "size_bytes", (json_int_t)c->n, "seconds",
                       progress_seconds(&c->progress)));
    json_dumpf(v, stdout, JSON_DUMP_FLAGS);
    putchar('\n');
    json_decref(v);
}

static int run(struct copy *c, const struct args *a)
{
    int rc = c->partial != NULL ? check_free(c, a->force) : CLI_OK;

    if (rc == CLI_OK) {
        rc = choose_node(c, a);
    }
    if (rc == CLI_OK) {
        rc = open_partial(c);
    }
    if (rc != CLI_OK) {
        return rc;
    }
    progress_begin(&c->progress, "backup");
    rc = transfer(c);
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
    } else if (rc == CLI_OK && c->partial != NULL) {
        show(c, a->json);
    }
    return rc;
}

static int read_words(struct copy *c, const struct args *a)
{
    if (!db_name_valid(a->words[0])) {
        complain("backup: %s is no database's name", a->words[0]);
        return CLI_USAGE;
    }
    c->db = format("%s", a->words[0]);
    c->path = a->words[1];
    if (strcmp(c->path, "-") != 0) {
        c->partial = format("%s.partial", c->path);
    } else if (isatty(STDOUT_FILENO)) {
        complain("backup: a database is nothing for a terminal: name a file, or send it on with "
                 "| or >");
        return CLI_USAGE;
    }
    return args_timeout(a, "backup", &c->stall_s);
}

int cmd_backup(int argc, char **argv)
{
    struct copy c = {.fd = -1, .mode = 0600, .stall_s = STALL_S};
    struct args a;
    int rc = args_parse(&a, argc, argv,
                        ARG_WHERE | ARG_NODE | ARG_FORCE | ARG_NO_CHECK | ARG_TIMEOUT |
                            ARG_OUTPUT | ARG_DATABASE | ARG_TWO_WORDS,
                        "backup", usage);

    if (rc != -1) {
        return rc;
    }
    args_place_database(&a, 0);
    rc = read_words(&c, &a);
    if (rc == CLI_OK) {
        rc = run(&c, &a);
    }
    if (c.fd >= 0 && c.partial != NULL) {
        close(c.fd);
    }
    free(c.db);
    free(c.partial);
    free(c.http);
    free(c.replica);
    return rc;
}
