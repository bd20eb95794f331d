/* Settings: flag > environment > file > cluster > default, all from one table.
 *
 * Each line of the table is a setting: its name ("max-transaction"), where it
 * goes in struct settings, its kind, default, limits and help. The flag is
 * --max-transaction, the variable FLOTILLA_MAX_TRANSACTION, the key in the file
 * max_transaction. Every source is checked, also one that another overrides,
 * so that a wrong line in a file is found when it is written.
 *
 * The order: defaults, file, environment, flags (each writes over the one
 * before and notes where the value came from), then what follows from other
 * settings (--listen, --http), then the checks across settings. An error is one
 * line on stderr and exit code 2. What a value may be: settings_values.c. The
 * file: settings_file.c. The cluster's values come last, in place of defaults:
 * settings_cluster.c. */
#include "daemon/base/settings/settings_impl.h"

#include <ctype.h>
#include <getopt.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/archive/age_keys.h"
#include "lib/archive/url.h"
#include "lib/base/error.h"
#include "lib/directory/nodefile.h"
#include "lib/wire/wire.h"
#include "version.h"

#define GO_ON SETTINGS_GO_ON
#define DAY ((uint64_t)86400)

#define AT(field) offsetof(struct settings, field)
#define TEXT(field) offsetof(struct settings, field), \
                    sizeof(((struct settings *)0)->field)

const struct setting settings_table[] = {
    {"dir", STRING, TEXT(dir), NULL, 0, 0,
     "directory of this node's databases; required", FIXED | LOCAL},
    {"id", U32, AT(id), 0, NULL, 1, 65535, "number of this node; required", FIXED | LOCAL},
    {"cluster", STRING, TEXT(cluster), "flotilla", 0, 0,
     "name of the cluster; nodes with another name are refused", FIXED | LOCAL},
    {"members", MEMBERS, AT(members), 0, NULL, 0, 0,
     "1=host:port,2=host:port,…, or 1-3=name:port if one name has all their addresses: all "
     "nodes, this one included; the same on every node; required", FIXED | LOCAL},
    {"join", SWITCH, AT(join), 0, "no", 0, 0,
     "start empty, and wait to be added to an existing cluster", FIXED | LOCAL},
    {"new-cluster", SWITCH, AT(new_cluster), 0, "no", 0, 0,
     "start a new cluster without waiting for all members; only if none ever had data", FIXED | LOCAL},
    {"listen", ADDRESS, TEXT(listen), NULL, 0, 0,
     "host:port to listen on for the other nodes; default: this member's "
     "address", FIXED | LOCAL},
    {"http", ADDRESS, TEXT(http), NULL, 0, 0,
     "host:port for HTTP; default: this member's host, one port above", FIXED | LOCAL},
    {"http-names", STRING, TEXT(http_names), "", 0, 0,
     "more host names by which browsers may reach this node, separated by commas", LIVE | LOCAL},
    {"insecure", SWITCH, AT(insecure), 0, "no", 0, 0,
     "listen on the network without a certificate: anyone who reaches the ports can "
     "read and change everything", FIXED | LOCAL},
    {"heartbeat", MS, AT(heartbeat_ms), 0, "50", 10, 60000,
     "interval of the leader's heartbeats", FIXED},
    {"election", MS, AT(election_ms), 0, "500", 40, 600000,
     "silence after which a new leader is elected; at least 4 heartbeats", FIXED},
    {"max-transaction", SIZE, AT(max_transaction_bytes), 0, "0", 64 * KIB,
     1024 * GIB, "bytes that one transaction may send to the others; 0: no limit", FIXED},
    {"max-transaction-ms", MS, AT(max_transaction_ms), 0, "10000", 100, 3600000,
     "a writer that is idle this long loses the lock if others wait", LIVE},
    {"commit-timeout", MS, AT(commit_timeout_ms), 0, "10000", 100, 3600000,
     "a COMMIT without an answer fails after this time, with its outcome unknown", LIVE},
    {"min-free", SIZE, AT(min_free_bytes), 0, "64M", 0, 1024 * GIB,
     "free disk space below which writes are refused", LIVE},
    {"replica-queue", SIZE, AT(replica_queue_bytes), 0, "32M", MIB, 4 * GIB,
     "memory for committed transactions that wait to be applied", LIVE},
    {"snapshot-bytes", SIZE, AT(snapshot_bytes), 0, "16M", MIB, 4 * GIB,
     "growth of the Raft log between two compactions", LIVE},
    {"scrub-rate", SIZE, AT(scrub_rate_bytes), 0, "4M", 0, 4 * GIB,
     "bytes per second that are read to find corrupt pages; 0: none", LIVE},
    {"scrub-interval", MS, AT(scrub_interval_ms), 0, "86400s", 1000, INT32_MAX,
     "pause between two checks of a database for corrupt pages", LIVE},
    {"adopt", SWITCH, AT(adopt), 0, "yes", 0, 0,
     "yes or no: replicate databases that programs without the extension create "
     "in this directory", FIXED},
    {"max-databases", U32, AT(max_databases), 0, "0", 0, INT32_MAX,
     "maximum number of databases; 0: as many as there is room for", LIVE},
    {"close-after", MS, AT(close_after_ms), 0, "30s", 0, INT32_MAX,
     "close a database after this time without writes; 0: only when too many are open",
     LIVE},
    {"max-clients", U32, AT(max_clients), 0, "512", 1, 65535,
     "maximum number of applications' connections to this node", LIVE},
    {"buffer-size", U32, AT(buffer_size), 0, "1000", 1, 100000,
     "clients of this node that may wait for a write lock", LIVE},
    {"read", READ, AT(read), 0, "fresh", 0, 0,
     "fresh or local: whether a read sees every commit that has returned, or what this node has; unless the "
     "application sets flotilla_read", LIVE},
    {"reserve", RESERVE, AT(reserve), 0, "auto", 0, 0,
     "auto, always or off: when a plain BEGIN gets the write lock before it reads, unless the "
     "application sets flotilla_reserve", LIVE},
    {"pipeline", SWITCH, AT(pipeline), 0, "no", 0, 0,
     "applications' write transactions may read what earlier ones are still committing, unless "
     "they set flotilla_pipeline", LIVE},
    {"forward-writes", SWITCH, AT(forward_writes), 0, "yes", 0, 0,
     "writes over HTTP go to a distant leader while several nodes compete for the lock", LIVE},
    {"prefer-leader", NODES, AT(prefer_leader), 0, "", 0, 0,
     "numbers of the nodes that should lead while healthy, such as 1,2", LIVE},
    {"drain-grace", MS, AT(drain_grace_ms), 0, "2000", 0, 3600000,
     "how long a draining node still grants write locks", LIVE},
    {"drain-duration", MS, AT(drain_duration_ms), 0, "10000", 0, 3600000,
     "time over which a draining node disconnects its clients", LIVE},
    {"watchdog", MS, AT(watchdog_ms), 0, "3000", 0, 3600000,
     "kill the daemon if it hangs this long, so that its clients can "
     "continue without it; 0: never", FIXED},
    {"kv", STRING, TEXT(kv), "", 0, 0,
     "serve this database as a key-value store under /api/kv; empty: none", FIXED},
    {"kv-max-body", SIZE, AT(kv_max_body_bytes), 0, "1M", KIB, 4 * MIB,
     "maximum size of a key-value request, which limits the size of a value", FIXED},
    {"kv-timeout", MS, AT(kv_timeout_ms), 0, "10000", 100, 600000,
     "time limit of a key-value request", FIXED},
    {"kv-queue", U32, AT(kv_queue), 0, "128", 1, 4096,
     "key-value requests of one kind (reads, linearizable reads, writes) that "
     "a caller may have waiting", FIXED},
    {"history", SPAN, AT(history_s), 0, "24h", 0, 3660 * DAY,
     "how far back each database can be restored; 0: keep no history", LIVE | DELETES},
    {"history-bytes", SIZE, AT(history_bytes), 0, "0", MIB, 1024 * 1024 * GIB,
     "disk space for the history; 0: half of what is free", LIVE | DELETES},
    {"archive", ARCHIVE, TEXT(archive), "", 0, 0,
     "file:///DIRECTORY or s3://BUCKET/PATH?endpoint=URL: the leader sends all changes there; or off", LIVE},
    {"archive-keys", STRING, TEXT(archive_keys), "", 0, 0,
     "file with AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=…; empty: take them from the environment", LIVE | LOCAL},
    {"archive-keys-command", STRING, TEXT(archive_keys_command), "", 0, 0,
     "only in the file: a command that prints those keys, like AWS's credential_process", LIVE | LOCAL | IN_FILE},
    {"archive-recipients", RECIPIENTS, TEXT(archive_recipients), "", 0, 0,
     "public keys of age (age1…) to encrypt the archive to, separated by commas; or none", LIVE},
    {"archive-keep", SPAN, AT(archive_keep_s), 0, "7d", 1, 36600 * DAY,
     "how far back the archive can restore", LIVE | DELETES},
    {"archive-interval", MS, AT(archive_interval_ms), 0, "2000", 100, 3600000,
     "how often a database's changes are sent to the archive", LIVE},
    {"sqlite-library", STRING, TEXT(sqlite_library), "", 0, 0,
     "path of the libsqlite3 to run with, such as the application's; empty: the installed one", FIXED | LOCAL},
    {"sqlite-extensions", STRING, TEXT(sqlite_extensions), "", 0, 0,
     "paths of SQLite extensions for SQL over HTTP and the commands, separated by commas", FIXED | LOCAL},
    {"log-level", LEVEL, AT(log_level), 0, "info", 0, 0,
     "error, warn, info or debug", LIVE},
};
static_assert(sizeof settings_table / sizeof settings_table[0] == N_SETTINGS,
               "N_SETTINGS is the number of lines");

/* Flags that are not settings; their values follow the settings' numbers. */
enum { F_CONFIG = 1000, F_HELP, F_VERSION, F_CHECK, F_PRINT, F_RECOVER };

/* --- names ---------------------------------------------------------------- */

void settings_spell(const char *name, bool upper, char *out, size_t size)
{
    size_t i;

    for (i = 0; name[i] != '\0' && i + 1 < size; i++) {
        out[i] = name[i] == '-' ? '_' : name[i];
        if (upper) {
            out[i] = (char)toupper((unsigned char)out[i]);
        }
    }
    out[i] = '\0';
}

static size_t find_setting(const char *name)
{
    size_t i;

    for (i = 0; i < N_SETTINGS && strcmp(settings_table[i].name, name) != 0;
         i++) {
    }
    return i;
}

size_t settings_find_key(const char *key)
{
    char spelled[64];
    size_t i;

    for (i = 0; i < N_SETTINGS; i++) {
        settings_spell(settings_table[i].name, false, spelled, sizeof spelled);
        if (strcmp(spelled, key) == 0) {
            break;
        }
    }
    return i;
}

/* --- the four sources ----------------------------------------------------- */

int settings_take(struct parse *p, size_t i, const char *text, const char *where)
{
    int rc = settings_set(p->s, &settings_table[i], text, where);

    if (rc == 0 && p->check && p->s->unclear[i][0] != '\0') {
        rc = settings_fail("%s: %s = %s", where, settings_table[i].name, p->s->unclear[i]);
    }
    p->s->given[i] = true;
    if (rc == 0) {
        snprintf(p->s->source[i], sizeof p->s->source[i], "%s", where);
    }
    return rc;
}

static int read_defaults(struct parse *p)
{
    size_t i;
    int rc;

    for (i = 0; i < N_SETTINGS; i++) {
        if (settings_table[i].initial != NULL) {
            rc = settings_take(p, i, settings_table[i].initial, "default");
            p->s->given[i] = false;
            if (rc != 0) {
                return rc;
            }
        }
    }
    return 0;
}

static int take_outside_file(struct parse *p, size_t i, const char *text, const char *where)
{
    if ((settings_table[i].flags & IN_FILE) != 0) {
        return settings_fail("%s: only this node's flotillad.conf can name a command", where);
    }
    return settings_take(p, i, text, where);
}

static int read_environment(struct parse *p)
{
    char where[96];
    char spelled[64];
    const char *text;
    size_t i;
    int rc;

    for (i = 0; i < N_SETTINGS; i++) {
        settings_spell(settings_table[i].name, true, spelled, sizeof spelled);
        snprintf(where, sizeof where, "FLOTILLA_%s", spelled);
        text = getenv(where);
        if (text != NULL) {
            rc = take_outside_file(p, i, text, where);
            if (rc != 0) {
                return rc;
            }
        }
    }
    return 0;
}

/* --- flags ---------------------------------------------------------------- */

/* What is off by default is turned on by its flag alone. */
static bool is_plain_flag(const struct setting *def)
{
    return def->kind == SWITCH && strcmp(def->initial, "no") == 0;
}

static void make_options(struct option *options)
{
    static const struct option extra[] = {
        {"config", required_argument, NULL, F_CONFIG},
        {"help", no_argument, NULL, F_HELP},
        {"version", no_argument, NULL, F_VERSION},
        {"check", no_argument, NULL, F_CHECK},
        {"print-config", no_argument, NULL, F_PRINT},
        {"recover", required_argument, NULL, F_RECOVER},
        {NULL, 0, NULL, 0}};
    size_t i;

    for (i = 0; i < N_SETTINGS; i++) {
        options[i].name = settings_table[i].name;
        options[i].has_arg = is_plain_flag(&settings_table[i])
                                 ? no_argument
                                 : required_argument;
        options[i].flag = NULL;
        options[i].val = (int)i;
    }
    memcpy(options + N_SETTINGS, extra, sizeof extra);
}

static int bad_flag(int c, char **argv)
{
    const char *flag = argv[optind - 1];

    if (c == ':') {
        return settings_fail("%s needs a value", flag);
    }
    if (strncmp(flag, "--", 2) != 0 && isprint(optopt)) {
        return settings_fail("unknown flag -%c; see flotillad --help", optopt);
    }
    if (optopt != 0) {
        return settings_fail("%s takes no value", flag);
    }
    return settings_fail("unknown flag %s; see flotillad --help", flag);
}

/* The flags that are not settings. GO_ON, or the exit code. */
static int read_other_flag(struct parse *p, int c)
{
    switch (c) {
        case F_HELP:
            settings_print_help();
            return 0;
        case F_VERSION:
            puts("flotillad " VERSION_WITH_COMMIT);
            return 0;
        case F_CHECK:
            p->check = true;
            return GO_ON;
        case F_PRINT:
            p->print = true;
            return GO_ON;
        case F_RECOVER:
            if (optarg[0] == '\0' ||
                !settings_cut(p->s->recover, sizeof p->s->recover, optarg,
                              strlen(optarg))) {
                return settings_fail("--recover takes \"show\", or the token that --recover show prints");
            }
            return GO_ON;
        default: /* F_CONFIG */
            if (!settings_cut(p->config, sizeof p->config, optarg,
                              strlen(optarg))) {
                return settings_fail("--config: the path is too long");
            }
            return GO_ON;
    }
}

/* values[i] becomes the text of flag i, or stays NULL: the flags are looked at
 * first, for --config, but count last. GO_ON or the exit code. */
static int read_flags(struct parse *p, int argc, char **argv,
                      const char *values[])
{
    struct option options[N_SETTINGS + 7];
    int rc;
    int c;

    make_options(options);
    optind = 0; /* start over, also in tests that parse twice */
    opterr = 0;
    while ((c = getopt_long(argc, argv, ":", options, NULL)) != -1) {
        if (c == '?' || c == ':') {
            return bad_flag(c, argv);
        }
        if (c < F_CONFIG) {
            values[c] = optarg != NULL ? optarg : "yes"; /* a SWITCH */
            continue;
        }
        rc = read_other_flag(p, c);
        if (rc != GO_ON) {
            return rc;
        }
    }
    if (optind < argc) {
        return settings_fail("unexpected argument \"%s\"; see flotillad --help",
                             argv[optind]);
    }
    return GO_ON;
}

static int apply_flags(struct parse *p, const char *const values[])
{
    char where[64];
    size_t i;
    int rc;

    for (i = 0; i < N_SETTINGS; i++) {
        if (values[i] != NULL) {
            snprintf(where, sizeof where, "--%s", settings_table[i].name);
            rc = take_outside_file(p, i, values[i], where);
            if (rc != 0) {
                return rc;
            }
        }
    }
    return 0;
}

/* --- what follows from other settings, and the checks across them --------- */

static const struct member *find_self(const struct settings *s)
{
    unsigned i;

    for (i = 0; i < s->n_members; i++) {
        if (s->members[i].id == s->id) {
            return &s->members[i];
        }
    }
    return NULL;
}

const char *settings_shared_name(const struct settings *s)
{
    for (unsigned i = 0; i < s->n_members; i++) {
        if (s->members[i].shared) {
            return s->members[i].address;
        }
    }
    return NULL;
}

const struct member *settings_self(const struct settings *s)
{
    return find_self(s);
}

static int check_required(const struct settings *s)
{
    if (s->dir[0] == '\0') {
        return settings_fail("--dir is required: the directory of this node's "
                             "databases");
    }
    if (s->id == 0) {
        return settings_fail("--id is required: the number of this node");
    }
    if (!cluster_name_valid(s->cluster)) {
        return settings_fail("cluster: " CLUSTER_NAME_RULE);
    }
    if (s->n_members == 0) {
        return settings_fail(
            "--members is required: 1=host:port,2=host:port,… for all "
            "nodes");
    }
    if (find_self(s) == NULL) {
        return settings_fail("members does not contain this node, number %u: correct id or members",
                             s->id);
    }
    return 0;
}

/* "[v6]:port+1" or "host:port+1". */
static int one_port_above(const char *address, char *out, size_t size)
{
    char host[ADDRESS_MAX + 1];
    char port[ADDRESS_MAX + 1];
    bool v6;
    int n;

    if (address_split(address, host, port) != FLO_OK) {
        return FLO_INVALID;
    }
    n = atoi(port) + 1;
    if (n > 65535) {
        return FLO_INVALID;
    }
    v6 = strchr(host, ':') != NULL;
    n = snprintf(out, size, "%s%s%s:%d", v6 ? "[" : "", host, v6 ? "]" : "", n);
    return n > 0 && (size_t)n < size ? FLO_OK : FLO_INVALID;
}

/* A node that is silent for less than an election timeout may still lead, so the watchdog waits longer. */
static int check_timing(struct settings *s)
{
    size_t watchdog = find_setting("watchdog");

    if (s->election_ms < 4 * s->heartbeat_ms) {
        return settings_fail("election (%u ms) must be at least 4 times heartbeat (%u ms)", s->election_ms,
                             s->heartbeat_ms);
    }
    if (s->watchdog_ms == 0 || s->watchdog_ms >= s->election_ms) {
        return 0;
    }
    if (s->given[watchdog] || strcmp(s->source[watchdog], SOURCE_CLUSTER) == 0) {
        return settings_fail("watchdog (%u ms) must be 0 or at least election (%u ms)", s->watchdog_ms,
                             s->election_ms);
    }
    s->watchdog_ms = s->election_ms;
    snprintf(s->source[watchdog], sizeof s->source[watchdog], "default: as long as election");
    return 0;
}

static int derive(struct parse *p)
{
    struct settings *s = p->s;
    size_t listen = find_setting("listen");
    size_t http = find_setting("http");

    if (!p->s->given[listen]) {
        snprintf(s->listen, sizeof s->listen, "%s", find_self(s)->address);
        snprintf(p->s->source[listen], sizeof p->s->source[listen],
                 "default: this member's address");
    }
    if (!p->s->given[http]) {
        if (one_port_above(find_self(s)->address, s->http, sizeof s->http) !=
            FLO_OK) {
            return settings_fail(
                "there is no port above %s for HTTP: set --http",
                find_self(s)->address);
        }
        snprintf(p->s->source[http], sizeof p->s->source[http],
                 "default: this member's host, one port above");
    }
    return 0;
}

/* Several nodes on one host with ports side by side is the likely mistake. */
static int check_addresses(const struct settings *s)
{
    unsigned i;

    if (strcmp(s->http, s->listen) == 0) {
        return settings_fail("http and listen are both %s", s->http);
    }
    for (i = 0; i < s->n_members; i++) {
        if (strcmp(s->http, s->members[i].address) == 0) {
            return settings_fail(
                "http (%s) is the address of member %u: leave a port "
                "free after each member's, or set --http",
                s->http, s->members[i].id);
        }
    }
    return 0;
}

static int check_kv(const struct settings *s)
{
    if (s->kv[0] != '\0' && !db_name_is_plain(s->kv)) {
        return settings_fail("kv must be the name of a database, up to %d of "
                             "A-Z a-z 0-9 _ . -, not \"%s\"",
                             DB_NAME_MAX, s->kv);
    }
    return 0;
}

static int check_archive(const struct settings *s)
{
    struct archive_url url;
    const char *wrong = s->archive[0] != '\0' ? archive_url_parse(s->archive, &url) : NULL;

    if (s->archive_keys[0] != '\0' && s->archive_keys_command[0] != '\0') {
        return settings_fail("archive_keys and archive_keys_command are both set: remove one");
    }
    return wrong != NULL ? settings_fail("archive: %s", wrong) : 0;
}

bool settings_encrypt(const struct settings *s)
{
    return s->archive_recipients[0] != '\0' && strcmp(s->archive_recipients, AGE_NONE) != 0;
}

int settings_check_shared(struct settings *s)
{
    return check_timing(s) != 0 || check_kv(s) != 0 || check_archive(s) != 0 ? EXIT_USAGE : 0;
}

/* --- all of it ------------------------------------------------------------ */

static int read_sources(struct parse *p, const char *const values[])
{
    const char *file = getenv("FLOTILLA_CONFIG");
    int rc;

    if (p->config[0] == '\0' && file != NULL &&
        !settings_cut(p->config, sizeof p->config, file, strlen(file))) {
        return settings_fail("FLOTILLA_CONFIG: the path is too long");
    }
    rc = read_defaults(p);
    if (rc == 0) {
        rc = settings_read_file(p);
    }
    if (rc == 0) {
        rc = read_environment(p);
    }
    if (rc == 0) {
        rc = apply_flags(p, values);
    }
    return rc;
}

/* The service's file has no `dir`: its unit gives --dir. */
static int assume_service_dir(struct parse *p)
{
    size_t dir = find_setting("dir");

    if (p->s->given[dir] || p->config[0] == '\0' || !(p->check || p->print)) {
        return 0;
    }
    return settings_take(p, dir, INSTALLED_DIR, "assumed: the service's --dir");
}

static int check_all(struct parse *p)
{
    int rc = assume_service_dir(p);

    if (rc == 0) {
        rc = check_required(p->s);
    }
    if (rc == 0) {
        rc = derive(p);
    }
    if (rc == 0) {
        rc = check_addresses(p->s);
    }
    if (rc == 0) {
        rc = settings_check_shared(p->s);
    }
    return rc;
}

int settings_read(struct parse *p, struct settings *s, int argc, char **argv)
{
    const char *values[N_SETTINGS] = {NULL};
    int rc;

    memset(s, 0, sizeof *s);
    s->argv = argv;
    memset(p, 0, sizeof *p);
    p->s = s;
    rc = read_flags(p, argc, argv, values);
    if (rc == GO_ON) {
        rc = read_sources(p, values);
        if (rc == 0) {
            rc = check_all(p);
        }
        rc = rc == 0 ? GO_ON : rc;
    }
    return rc;
}

int settings_parse_with(struct settings *s, int argc, char **argv, int (*check)(const struct settings *s))
{
    struct parse p;
    char unknown[512];
    int rc = settings_read(&p, s, argc, argv);

    int refusal = rc == GO_ON && !p.print && check != NULL ? check(s) : 0;
    if (refusal != 0) {
        return refusal;
    }
    if (rc == GO_ON) {
        settings_read_stored(s);
    }
    if (rc != GO_ON || !(p.print || p.check)) {
        return rc;
    }
    if (settings_unknown(unknown, sizeof unknown)) {
        settings_fail("warning: no such settings: %s", unknown);
    }
    if (settings_unclear(s, unknown)) {
        settings_fail("warning: everything is kept: %s", unknown);
    }
    if (p.print) {
        settings_print_config(s);
    } else {
        puts("the settings are valid");
    }
    return 0;
}
