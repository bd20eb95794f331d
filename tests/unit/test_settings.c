/* Settings: precedence, where values come from, and every error line.
 *
 * settings_parse_with prints to stdout and stderr and reads the environment, so each
 * case runs in a forked child with both redirected to files. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "daemon/base/settings/settings.h"

/* --- fixture ----------------------------------------------------------------- */

#define OK_FLAGS "--dir /d --id 1 --members 1=a:1001,2=b:1001,3=c:1001 "
#define ARGS_MAX 64

static char dir[] = "/tmp/test_settings.XXXXXX";
static char out[16384], err[4096]; /* what the child printed */
static struct settings got;        /* what it parsed */

static int setup(void **state)
{
    (void)state;
    return mkdtemp(dir) == NULL;
}

static int teardown(void **state)
{
    char command[64];

    (void)state;
    snprintf(command, sizeof command, "rm -rf %s", dir);
    return system(command);
}

/* --- helpers ----------------------------------------------------------------- */

static const char *path_of(const char *name)
{
    static char paths[4][64];
    static unsigned turn;
    char *path = paths[turn++ % 4];

    snprintf(path, sizeof paths[0], "%s/%s", dir, name);
    return path;
}

static void redirect(int fd, const char *name)
{
    int to = open(path_of(name), O_CREAT | O_TRUNC | O_WRONLY, 0600);

    dup2(to, fd);
    close(to);
}

static void slurp(const char *name, char *text, size_t size)
{
    FILE *f = fopen(path_of(name), "r");
    size_t n;

    assert_non_null(f);
    n = fread(text, 1, size - 1, f);
    text[n] = '\0';
    fclose(f);
}

/* line is split at spaces; "KEY=value" words before the flags go to the
 * environment of the child. */
static void child(const char *line)
{
    static char copy[8192];
    char *argv[ARGS_MAX] = {(char *)"flotillad"};
    int argc = 1;
    char *word;
    int rc;
    FILE *f;

    snprintf(copy, sizeof copy, "%s", line);
    for (word = strtok(copy, " "); word != NULL; word = strtok(NULL, " ")) {
        if (argc == 1 && strncmp(word, "FLOTILLA_", 9) == 0) {
            putenv(word);
        } else {
            argv[argc++] = word;
        }
    }
    redirect(STDOUT_FILENO, "out");
    redirect(STDERR_FILENO, "err");
    rc = settings_parse_with(&got, argc, argv, NULL);
    f = fopen(path_of("got"), "w");
    fwrite(&got, sizeof got, 1, f);
    fclose(f);
    fflush(NULL);
    _exit(rc & 0xff);
}

/* The exit code of settings_parse_with, -1 for "go on". */
static int parse(const char *line)
{
    int status;
    FILE *f;
    pid_t pid = fork();

    assert_true(pid >= 0);
    if (pid == 0) {
        child(line);
    }
    waitpid(pid, &status, 0);
    assert_true(WIFEXITED(status));
    slurp("out", out, sizeof out);
    slurp("err", err, sizeof err);
    f = fopen(path_of("got"), "r");
    assert_int_equal(fread(&got, sizeof got, 1, f), 1);
    fclose(f);
    return (signed char)WEXITSTATUS(status);
}

static const char *write_bytes(const char *name, const void *bytes, size_t n)
{
    const char *path = path_of(name);
    FILE *f = fopen(path, "w");

    assert_int_equal(fwrite(bytes, 1, n, f), n);
    fclose(f);
    return path;
}

static const char *write_file(const char *text)
{
    return write_bytes("conf", text, strlen(text));
}

/* Exactly one line on stderr that contains what, and exit code 2. */
static void refused(const char *line, const char *what)
{
    int rc = parse(line);

    if (rc != 2 || strstr(err, what) == NULL || err[0] == '\0' ||
        strchr(err, '\n') != err + strlen(err) - 1) {
        print_error("%s\n rc %d, stderr: %s wanted: %s\n", line, rc, err, what);
        fail();
    }
    assert_string_equal(out, "");
}

static void refused_in_file(const char *text, const char *what)
{
    char line[512];

    snprintf(line, sizeof line, OK_FLAGS "--config %s", write_file(text));
    refused(line, what);
}

/* --- tests ------------------------------------------------------------------- */

static void defaults(void **state)
{
    (void)state;
    assert_int_equal(parse(OK_FLAGS), -1);
    assert_string_equal(out, "");
    assert_string_equal(err, "");
    assert_string_equal(got.dir, "/d");
    assert_int_equal(got.id, 1);
    assert_string_equal(got.cluster, "flotilla");
    assert_string_equal(got.listen, "a:1001");
    assert_string_equal(got.http, "a:1002");
    assert_int_equal(got.n_members, 3);
    assert_int_equal(got.members[2].id, 3);
    assert_string_equal(got.members[2].address, "c:1001");
    assert_int_equal(got.heartbeat_ms, 50);
    assert_int_equal(got.election_ms, 500);
    assert_int_equal(got.max_transaction_bytes, 0);
    assert_int_equal(got.max_transaction_ms, 10000);
    assert_int_equal(got.commit_timeout_ms, 10000);
    assert_int_equal(got.min_free_bytes, 64 << 20);
    assert_int_equal(got.replica_queue_bytes, 32 << 20);
    assert_int_equal(got.snapshot_bytes, 16 << 20);
    assert_int_equal(got.max_databases, 0);
    assert_int_equal(got.close_after_ms, 30000);
    assert_int_equal(got.max_clients, 512);
    assert_int_equal(got.buffer_size, 1000);
    assert_int_equal(got.drain_grace_ms, 2000);
    assert_int_equal(got.drain_duration_ms, 10000);
    assert_int_equal(got.scrub_rate_bytes, 4 << 20);
    assert_int_equal(got.scrub_interval_ms, 86400000);
    assert_string_equal(got.kv, "");
    assert_int_equal(got.kv_max_body_bytes, 1 << 20);
    assert_int_equal(got.kv_timeout_ms, 10000);
    assert_int_equal(got.kv_queue, 128);
    assert_int_equal(got.log_level, LOG_INFO);
    assert_string_equal(settings_self(&got)->address, "a:1001");
}

/* flag > environment > file > default, and each names its source. */
static void precedence(void **state)
{
    char line[512];
    const char *conf =
        write_file("max_clients = 11;\nmax_databases = 12;\nheartbeat = 13;\n"
                   "snapshot_bytes = \"2M\";\n");

    (void)state;
    snprintf(line, sizeof line,
             "FLOTILLA_MAX_DATABASES=22 FLOTILLA_HEARTBEAT=23 " OK_FLAGS
             "--heartbeat 33 --config %s",
             conf);
    assert_int_equal(parse(line), -1);
    assert_int_equal(got.max_clients, 11);
    assert_int_equal(got.max_databases, 22);
    assert_int_equal(got.heartbeat_ms, 33);
    assert_int_equal(got.snapshot_bytes, 2 << 20);
    assert_int_equal(got.election_ms, 500);

    strcat(line, " --print-config");
    assert_int_equal(parse(line), 0);
    assert_non_null(strstr(out, "heartbeat = 33; # --heartbeat\n"));
    assert_non_null(
        strstr(out, "max_databases = 22; # FLOTILLA_MAX_DATABASES\n"));
    assert_non_null(strstr(out, "snapshot_bytes = 2097152; # "));
    assert_non_null(strstr(out, "/conf:4\n"));
    assert_non_null(strstr(out, "election = 500; # default\n"));
    assert_non_null(strstr(
        out, "http = \"a:1002\"; # default: this member's host, one port above"));
}

/* What --print-config prints is a file that gives the same settings. */
static void print_config_round_trip(void **state)
{
    struct settings before;
    char line[512];

    (void)state;
    assert_int_equal(parse("FLOTILLA_MIN_FREE=5G " OK_FLAGS
                           "--log-level debug --http-names x\\y\"z\r\033\xc2\x9b\xc3\xa9 --kv k"),
                     -1);
    before = got;
    assert_int_equal(parse("FLOTILLA_MIN_FREE=5G " OK_FLAGS
                           "--log-level debug --http-names x\\y\"z\r\033\xc2\x9b\xc3\xa9 --kv k "
                           "--print-config"),
                     0);
    assert_non_null(strstr(out, "z\\x0d\\x1b\\xc2\\x9b\\xc3\\xa9\"; #"));
    snprintf(line, sizeof line, "--config %s", write_file(out));
    assert_int_equal(parse(line), -1);
    assert_memory_equal(&before, &got, offsetof(struct settings, source));
}

static void everything_from_environment(void **state)
{
    char line[512];

    (void)state;
    assert_int_equal(parse("FLOTILLA_DIR=/e FLOTILLA_ID=2 "
                           "FLOTILLA_MEMBERS=1=a:1,2=[::1]:7001"),
                     -1);
    assert_string_equal(got.listen, "[::1]:7001");
    assert_string_equal(got.http, "[::1]:7002");
    snprintf(line, sizeof line, "FLOTILLA_CONFIG=%s " OK_FLAGS,
             write_file("log_level = \"warn\";\n"));
    assert_int_equal(parse(line), -1);
    assert_int_equal(got.log_level, LOG_WARN);
}

/* A node that is silent for less than an election timeout may lead. */
static void watchdog_waits_for_an_election(void **state)
{
    (void)state;
    assert_int_equal(parse(OK_FLAGS), -1);
    assert_int_equal(got.watchdog_ms, 3000);
    assert_int_equal(parse(OK_FLAGS "--election 7s"), -1);
    assert_int_equal(got.watchdog_ms, 7000);
    assert_int_equal(parse(OK_FLAGS "--election 7s --watchdog 0"), -1);
    assert_int_equal(got.watchdog_ms, 0);
    refused(OK_FLAGS "--election 7s --watchdog 5s",
            "watchdog (5000 ms) must be 0 or at least election (7000 ms)");
}

static void units(void **state)
{
    (void)state;
    assert_int_equal(parse(OK_FLAGS "--max-transaction 128K "
                                    "--replica-queue 1GiB --min-free 12345 "
                                    "--commit-timeout 3s --heartbeat 20ms"),
                     -1);
    assert_int_equal(got.max_transaction_bytes, 128 << 10);
    assert_int_equal(got.replica_queue_bytes, 1 << 30);
    assert_int_equal(got.min_free_bytes, 12345);
    assert_int_equal(got.commit_timeout_ms, 3000);
    assert_int_equal(got.heartbeat_ms, 20);
}

static void informative_flags(void **state)
{
    (void)state;
    assert_int_equal(parse("--version"), 0);
    assert_int_equal(strncmp(out, "flotillad ", 10), 0);
    assert_int_equal(parse("--help"), 0);
    assert_non_null(strstr(out, "--max-transaction-ms"));
    assert_non_null(strstr(out, "--print-config"));
    assert_int_equal(parse(OK_FLAGS "--check"), 0);
    assert_string_equal(out, "the settings are valid\n");
}

static void bad_flags(void **state)
{
    (void)state;
    refused(OK_FLAGS "--nonsense 1", "unknown flag --nonsense");
    refused(OK_FLAGS "-x", "unknown flag -x");
    refused(OK_FLAGS "--http", "--http needs a value");
    refused(OK_FLAGS "--check=1", "--check=1 takes no value");
    refused(OK_FLAGS "what", "unexpected argument \"what\"");
    refused("--id 1 --members 1=a:1", "--dir is required");
    refused("--dir /d --members 1=a:1", "--id is required");
    refused("--dir /d --id 1", "--members is required");
}

static void bad_values(void **state)
{
    (void)state;
    refused(OK_FLAGS "--max-clients many", "--max-clients: max-clients must be");
    refused(OK_FLAGS "--max-clients 0", "between 1 and 65535, not 0");
    refused(OK_FLAGS "--scrub-rate 5G", "between 0 and 4294967296, not 5G");
    refused(OK_FLAGS "--scrub-interval 0", "between 1000 and");
    refused(OK_FLAGS "--max-clients 65536", "between 1 and 65535");
    refused(OK_FLAGS "--max-clients -1", "must be a number, not \"-1\"");
    refused(OK_FLAGS "--max-transaction 5X", "with K, M, G or T");
    refused(OK_FLAGS "--max-transaction 99999999999G", "between 65536 and");
    refused(OK_FLAGS "--max-transaction 99999999999999999999", "must be");
    refused(OK_FLAGS "--commit-timeout 5K", "with ms, s, min or h");
    refused(OK_FLAGS "--buffer-size 0", "between 1 and 100000");
    refused(OK_FLAGS "--drain-grace 2d", "between 0 and 3600000");
    refused(OK_FLAGS "--drain-duration 3601s", "between 0 and 3600000");
    refused(OK_FLAGS "--kv a/b", "kv must be the name of a database");
    refused(OK_FLAGS "--kv .a", "kv must be the name of a database");
    refused(OK_FLAGS "--kv-max-body 5M", "between 1024 and 4194304");
    refused(OK_FLAGS "--kv-timeout 99", "between 100 and 600000");
    refused(OK_FLAGS "--kv-queue 0", "between 1 and 4096");
    refused(OK_FLAGS "--log-level loud", "error, warn, info or debug");
    refused(OK_FLAGS "--http nohost", "of the form host:port");
    refused(OK_FLAGS "--http a:0", "of the form host:port");
    refused(OK_FLAGS "--http a:65536", "of the form host:port");
    refused(OK_FLAGS "--http ::1:80", "of the form host:port");
    refused(OK_FLAGS "--http [::1:80", "of the form host:port");
    refused(OK_FLAGS "--cluster "
                     "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
                     "aaaaaaaaaaaaaaaa",
            "longer than 63 bytes");
    refused("FLOTILLA_CLUSTER= " OK_FLAGS, "FLOTILLA_CLUSTER: cluster must not");
    refused("FLOTILLA_HEARTBEAT=x " OK_FLAGS, "FLOTILLA_HEARTBEAT: heartbeat");
    /* A wrong value is found even if another source overrides it. */
    refused("FLOTILLA_HEARTBEAT=x " OK_FLAGS "--heartbeat 50",
            "FLOTILLA_HEARTBEAT: heartbeat");
}

static void bad_members(void **state)
{
    (void)state;
    refused("--dir /d --id 1 --members ,", "members has an empty entry");
    refused("--dir /d --id 1 --members 1=a:1,", "members has an empty entry");
    refused("--dir /d --id 1 --members 1", "of the form 1=host:port,");
    refused("--dir /d --id 1 --members x=a:1", "not \"x=a:1\"");
    refused("--dir /d --id 1 --members 0=a:1", "not between 1 and 65535");
    refused("--dir /d --id 1 --members 65536=a:1", "not between 1 and 65535");
    refused("--dir /d --id 1 --members 1=a:1,1=b:1", "number 1 occurs twice");
    refused("--dir /d --id 1 --members 1=a:1,2=a:1", "have the same address");
    refused("--dir /d --id 1 --members 1-=a:1", "or 1-3=name:port");
    refused("--dir /d --id 1 --members 3-1=a:1", "goes upwards");
    refused("--dir /d --id 1 --members 1-65536=a:1", "65536 is not between");
    refused("--dir /d --id 1 --members 1-10=a:1", "more than 9 members");
    refused("--dir /d --id 1 --members 2=b:1,1-3=a:1", "number 2 occurs twice");
    refused("--dir /d --id 1 --members 1-3=a:1,4=a:1", "have the same address");
    refused("--dir /d --id 1 --members 1-2=a:1,3-4=b:1", "only one range");
    refused("--dir /d --id 4 --members 1=a:1,2=b:1",
            "does not contain this node, number 4");
    refused("--dir /d --id 1 --members "
            "1=a:1,2=a:2,3=a:3,4=a:4,5=a:5,6=a:6,7=a:7,8=a:8,9=a:9,10=a:10",
            "more than 9 members");
    refused("--dir /d --id 1 --members 1="
            "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
            "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa:1",
            "longer than 95 bytes");
}

static void across_settings(void **state)
{
    (void)state;
    refused(OK_FLAGS "--heartbeat 200", "at least 4 times heartbeat");
    refused(OK_FLAGS "--http a:1001", "http and listen are both a:1001");
    refused("--dir /d --id 1 --members 1=a:1001,2=a:1002",
            "http (a:1002) is the address of member 2");
    refused("--dir /d --id 1 --members 1=a:65535", "no port above a:65535");
}

static void bad_files(void **state)
{
    (void)state;
    refused(OK_FLAGS "--config /nonexistent/file",
            "/nonexistent/file: cannot read it: No such file");
    refused_in_file("heartbeat = 50;\nnonsense = 1;\n",
                    "/conf:2: unknown setting \"nonsense\"");
    refused_in_file("max-clients = 1;\n",
                    "/conf:1: unknown setting \"max-clients\": in a file, write _ instead of -");
    refused_in_file("\n\nheartbeat = 5;\n", "/conf:3: heartbeat must be between");
    refused_in_file("heartbeat = true;\n", "/conf:1: heartbeat must be a number");
    refused_in_file("heartbeat = [1];\n", "/conf:1: heartbeat must be a number");
    refused_in_file("heartbeat = = 1;\n", "/conf:1: syntax error");
    refused_in_file("heartbeat = 50;\nheartbeat = 60;\n", "/conf:2: ");
}

static int parse_bytes(const void *bytes, size_t n)
{
    char line[512];

    snprintf(line, sizeof line, OK_FLAGS "--config %s", write_bytes("conf", bytes, n));
    return parse(line);
}

#define PARSE_BYTES(literal) parse_bytes(literal, sizeof(literal) - 1)

/* To UTF-16; 0xff and 0xfe are left to make a mark of. */
static size_t widen(const char *text, bool big, char *wide)
{
    size_t n = strlen(text);

    for (size_t i = 0; i < n; i++) {
        wide[2 * i + !big] = text[i] == '\xff' ? '\xfe' : '\0';
        wide[2 * i + big] = text[i];
    }
    return 2 * n;
}

/* However an editor saves it. */
static void encodings(void **state)
{
    char wide[128];

    (void)state;
    for (int big = 0; big < 2; big++) {
        size_t n = widen("\xff# two\r\ncluster = \"k\";\r\nmax_clients = 7 # end", big, wide);

        assert_int_equal(parse_bytes(wide, n), -1);
        assert_int_equal(got.max_clients, 7);
        assert_string_equal(got.cluster, "k");
    }
    assert_int_equal(PARSE_BYTES("\xff\xfe" "c\0l\0u\0s\0t\0e\0r\0=\0\"\0\xe9\0\x3d\xd8\x00\xde\"\0"), -1);
    assert_string_equal(got.cluster, "\xc3\xa9\xf0\x9f\x98\x80");
    assert_int_equal(PARSE_BYTES("\xef\xbb\xbfmax_clients = 8;"), -1);
    assert_int_equal(got.max_clients, 8);
    assert_int_equal(PARSE_BYTES("# old\rcluster = \"\xc3\xa9\";\rmax_clients = 9;\r"), -1);
    assert_int_equal(got.max_clients, 9);
    assert_string_equal(got.cluster, "\xc3\xa9");
    assert_int_equal(parse_bytes(wide, widen("id = 1;", false, wide)), 2);
    assert_non_null(strstr(err, "/conf:1: there is a NUL byte: save the file as UTF-8 text"));
    assert_int_equal(PARSE_BYTES("\xff\xfe" "#\0\x3d\xd8\n\0"), 2);
    assert_non_null(strstr(err, "it is not valid UTF-16: save the file as UTF-8 text"));
    assert_int_equal(PARSE_BYTES("id = 1;\n\0"), 2);
    assert_non_null(strstr(err, "/conf:2: there is a NUL byte"));
}

static void large_numbers(void **state)
{
    (void)state;
    assert_int_equal(PARSE_BYTES("min_free = 5000000000; max_transaction = 0x12a05f200;\n"
                                 "replica_queue = 4294967296L; snapshot_bytes = 0x200000;"), -1);
    assert_int_equal(got.min_free_bytes, 5000000000);
    assert_int_equal(got.max_transaction_bytes, 5000000000);
    assert_int_equal(got.replica_queue_bytes, 4294967296);
    assert_int_equal(got.snapshot_bytes, 2 << 20);
    refused_in_file("\nmax_clients = 4294967297;", "/conf:2: max-clients must be between 1 and 65535");
    refused_in_file("min_free = 18446744073709551617;", "/conf:1: min-free must be between 0 and");
    refused_in_file("min_free = 99999999999999999999L;", "/conf:1: min-free must be between 0 and");
    refused_in_file("min_free = 0x1ffffffffffffffff;", "/conf:1: min-free must be between 0 and");
    refused_in_file("min_free = -5000000000;", "/conf:1: min-free must be a number of bytes");
    /* These are no numbers. */
    assert_int_equal(PARSE_BYTES("cluster = \"\\\"5000000000\"; /* 5000000000 */ # 5000000000"), -1);
    assert_string_equal(got.cluster, "\"5000000000");
}

/* With quotes or without. */
static void values_are_read_as_people_type_them(void **state)
{
    static const struct
    {
        const char *size, *span, *on;
        uint64_t bytes, seconds;
    } cases[] = {{"1GB", "2w", "yes", 1 << 30, 14 * 86400},      {"1 GB", "1h30m", "on", 1 << 30, 5400},
                 {"1GiB", "30 days", "Yes", 1 << 30, 2592000},   {"512m", "6min", "TRUE", 512 << 20, 360},
                 {"1T", "1 day 2 Hours", "1", 1ull << 40, 93600}, {"2000000B", "1m30s", "ON", 1954 << 10, 90},
                 {"0", "0", "true", 0, 0}};
    char text[512];

    (void)state;
    for (size_t i = 0; i < 2 * (sizeof cases / sizeof *cases); i++) {
        const char *q = i % 2 == 0 ? "\"" : "";

        snprintf(text, sizeof text, "history_bytes = %s%s%s; history: %s%s%s # a = b\npipeline=%s%s%s\n"
                 "prefer_leader = %s2, 3%s /* = c */ kv = \"k\" max_clients = 0x10, buffer_size = 5L,\n"
                 "http_names = \"a=b;\"", q, cases[i / 2].size, q, q, cases[i / 2].span, q, q, cases[i / 2].on, q, q, q);
        assert_int_equal(parse_bytes(text, strlen(text)), -1);
        assert_int_equal(got.history_bytes, cases[i / 2].bytes);
        assert_int_equal(got.history_s, cases[i / 2].seconds);
        assert_true(got.pipeline && got.prefer_leader.n == 2 && got.max_clients == 16 && got.buffer_size == 5);
        assert_string_equal(got.http_names, "a=b;");
        assert_false(settings_unclear(&got, text));
    }
    assert_int_equal(PARSE_BYTES("members = \"1=a:1, 2=b:1,  3=c:1\";"), -1); /* checked, though a flag overrides it */
}

static void what_is_no_amount_is_refused(void **state)
{
    static const char *const lines[] = {"history = 1.5h;",      "history = 1h30;",       "history = 6 months;",
                                        "history = 500ms;",     "history = \"\";",       "history = \"-1d\";",
                                        "history = 1,5d;",      "history = 7.0;",        "history_bytes = 1G 1M;",
                                        "history_bytes = 1e9;", "history_bytes = 1,000M;"};

    (void)state;
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        refused_in_file(lines[i], "must be a number");
    }
    refused_in_file("history = 18446744073709551615s 2s;", "must be between");
    refused_in_file("history_bytes = 16777216T;", "must be between");
}

/* In each source. The check fails, but the daemon starts. */
static void an_unclear_setting_deletes_nothing(void **state)
{
    char line[512], why[SETTINGS_WHY_BYTES];

    (void)state;
    snprintf(line, sizeof line, "FLOTILLA_HISTORY=6m " OK_FLAGS "--history-bytes 5000000 --config %s",
             write_file("archive_keep = 7;"));
    assert_int_equal(parse(line), -1);
    assert_true(got.history_s >= 3650 * 86400 && got.archive_keep_s >= 3650 * 86400 && got.history_bytes >= 1ull << 50);
    assert_true(settings_unclear(&got, why));
    assert_non_null(strstr(why, "archive_keep = 7 needs a unit, such as 7d or 7s ("));
    refused(strcat(line, " --check"), "/conf:1: archive-keep = 7 needs a unit");
    refused("FLOTILLA_HISTORY=6m " OK_FLAGS "--history 1d --check", "write 6min or 180d");
    refused(OK_FLAGS "--archive-keep 6M --check", "write 6min or 180d");
    refused(OK_FLAGS "--history-bytes 5000000 --check", "needs a unit");

    assert_int_equal(parse(OK_FLAGS), -1);
    assert_true(settings_merge(&got, "archive_keep=6m\nmin_free=500\n", why));
    assert_true(got.archive_keep_s >= 3650 * 86400 && got.min_free_bytes == 500 && settings_unclear(&got, why));
    assert_true(settings_merge(&got, "archive_keep=360s\n", why));
    assert_true(got.archive_keep_s == 360 && !settings_unclear(&got, why));
}

/* 0.5.0 reads one number with ms, s, m, h, K, M or G, and with d only for spans. */
static void the_cluster_stores_clear_values_that_the_last_release_reads(void **state)
{
    static const char *const cases[][3] = {
        {"archive_keep", "2w", "14d"},    {"history", "1h30m", "5400s"},  {"history", "0", "0"},
        {"scrub_interval", "2d", "48h"},  {"close_after", "5m", "5m"},    {"history_bytes", "2 TB", "2048G"},
        {"min_free", "1500B", "2K"},      {"pipeline", "ON", "yes"},      {"prefer_leader", "1, 2", "1,2"},
        {"max_clients", "7", "7"},        {"history", "7", NULL},         {"archive_keep", "6m", NULL},
        {"commit_timeout", "120", NULL},  {"min_free", "500", NULL}};
    char value[VALUE_BYTES], why[SETTINGS_WHY_BYTES];

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        assert_int_equal(settings_spell_value(cases[i][0], cases[i][1], value, why), cases[i][2] != NULL);
        if (cases[i][2] != NULL) {
            assert_string_equal(value, cases[i][2]);
        }
    }
}

static void includes(void **state)
{
    static const char inner[] = "\xef\xbb\xbfmin_free = 5000000000;\nmax_clients = 0;\n";
    char text[256];

    (void)state;
    snprintf(text, sizeof text, "heartbeat = 20;\n  @include \"%s\"\nmax_clients = 1;",
             write_bytes("inner", inner, 26));
    assert_int_equal(parse_bytes(text, strlen(text)), -1);
    assert_int_equal(got.min_free_bytes, 5000000000);
    assert_int_equal(got.heartbeat_ms, 20);
    write_bytes("inner", inner, sizeof inner - 1);
    refused_in_file(text, "/inner:2: max-clients must be between");
    write_bytes("inner", "history = 2w;", 13); /* the command could not read it */
    refused_in_file(text, "/inner:1: syntax error");
    write_bytes("inner", "heartbeat = 30;", 15);
    refused_in_file(text, "/conf:1: heartbeat was set before, in ");
    snprintf(text, sizeof text, "@include \"%s\"", path_of("conf"));
    refused_in_file(text, "over 10 files include each other");
}

static void not_a_text(void **state)
{
    static char large[(1 << 20) + 1];
    char line[512];

    (void)state;
    snprintf(line, sizeof line, OK_FLAGS "--config %s", dir);
    refused(line, "cannot read it: Is a directory");
    memset(large, '\n', sizeof large);
    assert_int_equal(parse_bytes(large, sizeof large), 2);
    assert_non_null(strstr(err, "it is larger than 1 MiB"));
    assert_int_equal(parse_bytes(large, sizeof large - 1), -1);
}

/* They are named, with what was meant; those of other programs are not. */
static void unknown_variables(void **state)
{
    (void)state;
    assert_int_equal(parse("FLOTILLA_MIN_FRE=1 FLOTILLA_TOKEN=x FLOTILLA_SOMETHING=1 "
                           "FLOTILLA_MIN_FREE=2 " OK_FLAGS "--check"), 0);
    assert_string_equal(err, "flotillad: warning: no such settings: FLOTILLA_MIN_FRE "
                             "(FLOTILLA_MIN_FREE?), FLOTILLA_SOMETHING\n");
    assert_int_equal(parse("FLOTILLA_TOKEN=x " OK_FLAGS "--check"), 0);
    assert_string_equal(err, "");
}

/* A terminal would obey some of them. */
static void errors_are_text(void **state)
{
    (void)state;
    refused(OK_FLAGS "--http \x1b]0;\xc2\x9b\xe2\x80\xae\xc3\xa9", "not \"?]0;??\xc3\xa9\"");
}

static bool reload(struct settings *s)
{
    struct settings wanted = *s;
    char why[SETTINGS_WHY_BYTES];
    bool is_valid = settings_reload(&wanted, why);

    assert_int_equal(is_valid, why[0] == '\0');
    settings_adopt(s, &wanted);
    return is_valid;
}

static void reloading(void **state)
{
    char flag[80];
    char *argv[] = {(char *)"flotillad", (char *)"--dir=/d", (char *)"--id=1",
                    (char *)"--members=1=a:1001", (char *)"--max-clients=5", flag, NULL};
    struct settings s;

    (void)state;
    snprintf(flag, sizeof flag, "--config=%s", write_file("min_free = 1; max_clients = 3;"));
    assert_int_equal(settings_parse_with(&s, 6, argv, NULL), -1);
    assert_true(reload(&s));
    write_file("min_free = 5000000000; max_clients = 4; cluster = \"other\"; scrub_rate = 1;");
    assert_true(reload(&s));
    assert_int_equal(s.min_free_bytes, 5000000000);
    assert_int_equal(s.scrub_rate_bytes, 1);
    assert_int_equal(s.max_clients, 5);             /* the flag is stronger */
    assert_string_equal(s.cluster, "flotilla");     /* needs a restart */
    write_file("min_free = 7; scrub_rate = \"x\";"); /* half of it is right */
    assert_false(reload(&s));
    assert_int_equal(s.min_free_bytes, 5000000000);
    unlink(path_of("conf"));
    assert_false(reload(&s));
    assert_int_equal(mkfifo(path_of("conf"), 0600), 0); /* nobody writes to it */
    assert_false(reload(&s));
    assert_int_equal(s.min_free_bytes, 5000000000);
    unlink(path_of("conf"));
}

static void splitting_addresses(void **state)
{
    char host[ADDRESS_MAX + 1], port[ADDRESS_MAX + 1];

    (void)state;
    assert_int_equal(address_split("[fe80::1]:080", host, port), FLO_OK);
    assert_string_equal(host, "fe80::1");
    assert_string_equal(port, "80");
    assert_int_equal(address_split("", host, port), FLO_INVALID);
    assert_int_equal(address_split(":1", host, port), FLO_INVALID);
    assert_int_equal(address_split("[]:1", host, port), FLO_INVALID);
    assert_int_equal(address_split("a b:1", host, port), FLO_INVALID);
    assert_int_equal(address_split("a\n:1", host, port), FLO_INVALID);
    assert_int_equal(address_split("]:1", host, port), FLO_INVALID);
    assert_int_equal(address_split("a:", host, port), FLO_INVALID);
    assert_int_equal(address_split("a:1x", host, port), FLO_INVALID);
}

static void addresses_of_this_machine(void **state)
{
    static const char *const yes[] = {"127.0.0.1", "127.0.0.2:80", "127.0.0.1/status",
                                      "localhost", "LOCALHOST:1", "[::1]:7401"};
    static const char *const no[] = {"127.example.org", "127.0.0.1.example.org:80", "10.0.0.1:80",
                                     "localhost.example.org", "[::2]:1", "0.0.0.0:1", ""};

    (void)state;
    for (size_t i = 0; i < sizeof yes / sizeof yes[0]; i++) {
        assert_true(address_is_loopback(yes[i]));
    }
    for (size_t i = 0; i < sizeof no / sizeof no[0]; i++) {
        assert_false(address_is_loopback(no[i]));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(defaults),
        cmocka_unit_test(precedence),
        cmocka_unit_test(print_config_round_trip),
        cmocka_unit_test(everything_from_environment),
        cmocka_unit_test(units),
        cmocka_unit_test(watchdog_waits_for_an_election),
        cmocka_unit_test(informative_flags),
        cmocka_unit_test(bad_flags),
        cmocka_unit_test(bad_values),
        cmocka_unit_test(bad_members),
        cmocka_unit_test(across_settings),
        cmocka_unit_test(bad_files),
        cmocka_unit_test(encodings),
        cmocka_unit_test(large_numbers),
        cmocka_unit_test(values_are_read_as_people_type_them),
        cmocka_unit_test(what_is_no_amount_is_refused),
        cmocka_unit_test(an_unclear_setting_deletes_nothing),
        cmocka_unit_test(the_cluster_stores_clear_values_that_the_last_release_reads),
        cmocka_unit_test(includes),
        cmocka_unit_test(not_a_text),
        cmocka_unit_test(unknown_variables),
        cmocka_unit_test(errors_are_text),
        cmocka_unit_test(reloading),
        cmocka_unit_test(splitting_addresses),
        cmocka_unit_test(addresses_of_this_machine),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
