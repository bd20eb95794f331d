/* Configuration (daemon/base/settings/settings.h). The input is pieces, each ended by a NUL;
 * its first byte says where it goes: 'F' the text of the file, 'W' the same in UTF-16,
 * 'E' an environment variable without FLOTILLA_, anything else a flag as it is.
 *
 *  - settings_parse_with says 0, 2 or -1, and one line on stderr when 2
 *  - accepted settings are within their limits, and this node is a member
 *  - what --print-config prints of accepted settings, read as a file, gives the
 *    same settings
 *
 * @include would read other files of the machine: such an input is skipped. */
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "daemon/base/settings/settings.h"
#include "tests/fuzz/fuzz.h"

#define FLAGS_MAX 24
#define NAMES_MAX 24

/* libconfig 1.5 loses its scanner's text when the file has a syntax error. */
const char *__lsan_default_suppressions(void);
const char *__lsan_default_suppressions(void)
{
    return "leak:libconfig.so\n";
}

struct input
{
    char *argv[FLAGS_MAX + 6];
    int argc;
    const char *lines; /* the cluster's: a piece that begins with C */
    char *names[NAMES_MAX]; /* of the environment; owned */
    unsigned n_names;
};

/* ---- Files in memory --------------------------------------------------------------- */

static int file_of(const char *text, size_t n)
{
    int fd = memfd_create("fuzz", MFD_CLOEXEC);

    REQUIRE(fd >= 0 && write(fd, text, n) == (ssize_t)n);
    return fd;
}

/* The text in UTF-16. The highest bytes become halves of pairs. */
static int wide_file_of(const char *text, size_t n)
{
    int fd = file_of("\xff\xfe", 2);

    for (size_t i = 0; i < n; i++) {
        uint8_t c = (uint8_t)text[i];
        uint8_t unit[] = {c, c >= 0xc0 ? 0xd8 | (c & 7) : 0};

        REQUIRE(write(fd, unit, 2) == 2);
    }
    return fd;
}

static char *text_of(int fd)
{
    off_t n = lseek(fd, 0, SEEK_END);
    char *text = malloc((size_t)n + 1);

    REQUIRE(text != NULL && pread(fd, text, (size_t)n, 0) == (ssize_t)n);
    text[n] = '\0';
    return text;
}

/* With stdout and stderr in files; *out and *err are malloc'd texts. */
static int parse(struct settings *s, int argc, char **argv, char **out,
                 char **err)
{
    static int real[2] = {-1, -1};
    int fds[2] = {file_of("", 0), file_of("", 0)};
    int rc;

    for (int i = 0; i < 2; i++) {
        real[i] = real[i] < 0 ? fcntl(i + 1, F_DUPFD_CLOEXEC, 10) : real[i];
    }
    fflush(stdout);
    dup2(fds[0], 1);
    dup2(fds[1], 2);
    rc = settings_parse_with(s, argc, argv, NULL);
    fflush(stdout);
    dup2(real[0], 1);
    dup2(real[1], 2);
    *out = text_of(fds[0]);
    *err = text_of(fds[1]);
    close(fds[0]);
    close(fds[1]);
    return rc;
}

/* ---- Properties ----------------------------------------------------------------------- */

static void check_limits(const struct settings *s)
{
    char host[ADDRESS_MAX + 1], port[ADDRESS_MAX + 1];
    const struct member *self = settings_self(s);

    REQUIRE(self != NULL && self->id == s->id);
    REQUIRE(s->n_members >= 1 && s->n_members <= MEMBERS_MAX);
    REQUIRE(s->dir[0] != '\0' && s->cluster[0] != '\0');
    REQUIRE(address_split(s->listen, host, port) == FLO_OK);
    REQUIRE(address_split(s->http, host, port) == FLO_OK);
    for (unsigned i = 0; i < s->n_members; i++) {
        REQUIRE(s->members[i].id >= 1 && s->members[i].id <= 65535);
        REQUIRE(address_split(s->members[i].address, host, port) == FLO_OK);
        for (unsigned j = 0; j < i; j++) {
            REQUIRE(s->members[i].id != s->members[j].id);
        }
    }
    REQUIRE(s->election_ms >= 4 * s->heartbeat_ms && s->heartbeat_ms >= 10);
    REQUIRE(s->max_databases <= INT32_MAX && s->close_after_ms <= INT32_MAX);
    REQUIRE(s->max_clients >= 1 && s->max_clients <= 65535);
    REQUIRE(s->buffer_size >= 1 && s->buffer_size <= 100000);
    REQUIRE(s->drain_grace_ms <= 3600000 && s->drain_duration_ms <= 3600000);
}

static void check_same(const struct settings *a, const struct settings *b)
{
    REQUIRE(strcmp(a->dir, b->dir) == 0);
    REQUIRE(strcmp(a->cluster, b->cluster) == 0);
    REQUIRE(strcmp(a->listen, b->listen) == 0);
    REQUIRE(strcmp(a->http, b->http) == 0);
    REQUIRE(a->id == b->id && a->n_members == b->n_members);
    for (unsigned i = 0; i < a->n_members; i++) {
        REQUIRE(a->members[i].id == b->members[i].id && a->members[i].shared == b->members[i].shared);
        REQUIRE(strcmp(a->members[i].address, b->members[i].address) == 0);
    }
    REQUIRE(a->heartbeat_ms == b->heartbeat_ms);
    REQUIRE(a->election_ms == b->election_ms);
    REQUIRE(a->max_transaction_bytes == b->max_transaction_bytes);
    REQUIRE(a->max_transaction_ms == b->max_transaction_ms);
    REQUIRE(a->commit_timeout_ms == b->commit_timeout_ms);
    REQUIRE(a->min_free_bytes == b->min_free_bytes);
    REQUIRE(a->replica_queue_bytes == b->replica_queue_bytes);
    REQUIRE(a->snapshot_bytes == b->snapshot_bytes);
    REQUIRE(a->max_databases == b->max_databases);
    REQUIRE(a->max_clients == b->max_clients && a->log_level == b->log_level);
    REQUIRE(a->history_s == b->history_s && a->history_bytes == b->history_bytes);
    REQUIRE(a->archive_keep_s == b->archive_keep_s);
    REQUIRE(a->buffer_size == b->buffer_size);
    REQUIRE(a->drain_grace_ms == b->drain_grace_ms);
    REQUIRE(a->drain_duration_ms == b->drain_duration_ms);
}

static void check_one_line(const char *err)
{
    size_t n = strlen(err);

    REQUIRE(strncmp(err, "flotillad: ", 11) == 0 && err[n - 1] == '\n');
}

/* ---- One input ------------------------------------------------------------------------- */

static void add_name(struct input *in, const char *text)
{
    char *name = NULL;
    char *equals;

    if (in->n_names == NAMES_MAX || strchr(text, '=') == NULL ||
        text[0] == '=') {
        return;
    }
    REQUIRE(asprintf(&name, "FLOTILLA_%s", text) > 0);
    equals = strchr(name, '=');
    *equals = '\0';
    if (strcmp(name, "FLOTILLA_CONFIG") == 0) {
        free(name); /* would read any file of the machine */
        return;
    }
    setenv(name, equals + 1, 1);
    in->names[in->n_names++] = name;
}

/* The file's descriptor, or -1 without one. */
static int read_input(struct input *in, char *p, char *end)
{
    int fd = -1;

    in->argv[in->argc++] = (char *)"flotillad";
    for (; p < end; p += strlen(p) + 1) {
        if (p[0] == 'F' && fd < 0) {
            fd = file_of(p + 1, strlen(p + 1));
        } else if (p[0] == 'W' && fd < 0) {
            fd = wide_file_of(p + 1, strlen(p + 1));
        } else if (p[0] == 'C') {
            in->lines = p + 1;
        } else if (p[0] == 'E') {
            add_name(in, p + 1);
        } else if (p[0] != 'F' && p[0] != 'W' && in->argc < FLAGS_MAX &&
                   strncmp(p, "--conf", 6) != 0) {
            in->argv[in->argc++] = p;
        }
    }
    return fd;
}

static void check_prints(struct input *in, const struct settings *s,
                         int n_flags)
{
    static char print[] = "--print-config";
    char config[64];
    char *again[] = {(char *)"flotillad", config, NULL};
    struct settings t;
    char *out, *err, *out2, *err2;
    int fd;

    /* Before the others: behind "--" it would be no flag. */
    memmove(in->argv + 2, in->argv + 1, (size_t)n_flags * sizeof in->argv[0]);
    in->argv[1] = print;
    in->argv[n_flags + 1] = NULL;
    REQUIRE(parse(&t, n_flags + 1, in->argv, &out, &err) == 0);
    fd = file_of(out, strlen(out));
    snprintf(config, sizeof config, "--config=/proc/self/fd/%d", fd);
    for (unsigned i = 0; i < in->n_names; i++) {
        unsetenv(in->names[i]);
    }
    if (parse(&t, 2, again, &out2, &err2) != -1) {
        fprintf(stderr, "%s%s", out, err2);
        REQUIRE(!"what --print-config prints is accepted");
    }
    check_same(s, &t);
    close(fd);
    free(out);
    free(err);
    free(out2);
    free(err2);
}

/* Whatever the cluster's lines say, the settings stay valid, and taking the lines away restores them. */
static void check_merge(const struct settings *s, const char *lines)
{
    struct settings merged = *s;
    char why[SETTINGS_WHY_BYTES];

    (void)settings_merge(&merged, lines, why);
    check_limits(&merged);
    REQUIRE(strcmp(merged.sqlite_library, s->sqlite_library) == 0 && merged.insecure == s->insecure);
    REQUIRE(settings_merge(&merged, "", why));
    check_same(s, &merged);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    struct input in = {.lines = ""};
    struct settings s;
    char config[64];
    char *copy = malloc(n + 1);
    char *out, *err;
    int fd, rc;

    REQUIRE(copy != NULL);
    memcpy(copy, data, n);
    copy[n] = '\0';
    if (memmem(data, n, "@include", 8) != NULL) {
        free(copy);
        return 0;
    }
    fd = read_input(&in, copy, copy + n);
    if (fd >= 0) {
        snprintf(config, sizeof config, "--config=/proc/self/fd/%d", fd);
        in.argc++;
        memmove(in.argv + 2, in.argv + 1,
                (size_t)(in.argc - 2) * sizeof in.argv[0]);
        in.argv[1] = config;
    }
    in.argv[in.argc] = NULL;
    rc = parse(&s, in.argc, in.argv, &out, &err);
    REQUIRE(rc == 0 || rc == 2 || rc == -1);
    if (rc == 2) {
        check_one_line(err);
    } else if (rc == -1) {
        REQUIRE(err[0] == '\0' && out[0] == '\0');
        check_limits(&s);
        check_merge(&s, in.lines);
        check_prints(&in, &s, in.argc);
    }
    for (unsigned i = 0; i < in.n_names; i++) {
        unsetenv(in.names[i]);
        free(in.names[i]);
    }
    if (fd >= 0) {
        close(fd);
    }
    free(out);
    free(err);
    free(copy);
    return 0;
}
