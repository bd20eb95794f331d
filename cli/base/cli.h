/* What the commands of `flotilla` share: exit codes, options, words on the
 * terminal. One process runs one command and ends, so memory that lives as
 * long as the command is not freed piece by piece, and running out of memory
 * ends the program with one line. */
#ifndef FLOTILLA_CLI_H
#define FLOTILLA_CLI_H

#include <stdint.h>
#include <stdio.h>

#include "lib/base/clock.h"
#include "lib/base/mem.h"

/* Documented in flotilla(1). */
enum cli_exit {
    CLI_OK = 0,
    CLI_REFUSED = 1,     /* refused, not healthy, or a test's history violated */
    CLI_USAGE = 2,       /* wrong usage or configuration */
    CLI_UNREACHABLE = 3, /* cannot reach what was asked */
    CLI_TIMEOUT = 4      /* timed out, or not to be decided: not known */
};

struct cli_command
{
    const char *name;
    const char *summary;
    int (*run)(int argc, char **argv); /* argv[0] is the command's name */
};

/* How the user called this program, for hints. Set by main. */
extern const char *cli_program;

int cmd_cluster_start(int argc, char **argv);
int cmd_cluster_stop(int argc, char **argv);
int cmd_cluster_run(int argc, char **argv);
int cmd_init(int argc, char **argv);
int cmd_fork(int argc, char **argv);
int cmd_join(int argc, char **argv);
int cmd_leave(int argc, char **argv);
int cmd_config(int argc, char **argv);
int cmd_invite(int argc, char **argv);
int cmd_status(int argc, char **argv);
int cmd_sync_status(int argc, char **argv);
int cmd_resync(int argc, char **argv);
int cmd_verify(int argc, char **argv);
int cmd_watch(int argc, char **argv);
int cmd_top(int argc, char **argv);
int cmd_member(int argc, char **argv);
int cmd_transfer(int argc, char **argv);
int cmd_drain(int argc, char **argv);
int cmd_create(int argc, char **argv);
int cmd_drop(int argc, char **argv);
int cmd_purge(int argc, char **argv);
int cmd_backup(int argc, char **argv);
int cmd_cert(int argc, char **argv);
int cmd_token(int argc, char **argv);
int cmd_import(int argc, char **argv);
int cmd_sql(int argc, char **argv);
int cmd_run(int argc, char **argv);
int cmd_program(int argc, char **argv);
int cmd_restore(int argc, char **argv);
int cmd_history(int argc, char **argv);
int cmd_changes(int argc, char **argv);
int cmd_follow(int argc, char **argv);
int cmd_undo(int argc, char **argv);
int cmd_flood(int argc, char **argv);
int cmd_burst(int argc, char **argv);
int cmd_mixed(int argc, char **argv);
int cmd_storm(int argc, char **argv);
int cmd_chaos(int argc, char **argv);

/* ---- Options (args.c) ---------------------------------------------------- */

/* Which options a command takes; they need 64 bits. */
enum {
    ARG_DIR = 1 << 0,
    ARG_NODES = 1 << 1,
    ARG_OUTPUT = 1 << 2,
    ARG_TARGET = 1 << 3,
    ARG_LEADER = 1 << 4,
    ARG_BASE_PORT = 1 << 5,
    ARG_FORCE = 1 << 6,
    ARG_TIMEOUT = 1 << 7,
    ARG_HISTORY = 1 << 8,
    ARG_CHECKER = 1 << 9,
    ARG_DB = 1 << 10,
    ARG_STANDBY = 1 << 11,
    ARG_NODE = 1 << 12,
    ARG_NO_CHECK = 1 << 13,
    ARG_SOCKET = 1 << 14,
    ARG_ONE_WORD = 1 << 15, /* that many arguments that are no options */
    ARG_TWO_WORDS = 1 << 16,
    ARG_DATABASE = 1 << 17,
    ARG_PAGES = 1 << 18,
    ARG_INTERVAL = 1 << 19,
    ARG_COUNT = 1 << 20,
    ARG_PROXIED = 1 << 21,
    ARG_OFF = 1 << 22,
    ARG_YES = 1 << 23,
    ARG_FROM = 1 << 24,
    ARG_MAY_WORD = 1 << 25, /* one more, or not */
    ARG_AUTHORITY = 1 << 26,
    ARG_CLUSTER = 1 << 27,
    ARG_DAYS = 1 << 28,
    ARG_FORM = 1 << 29, /* the command checks the value of --output */
    ARG_DATABASES = 1 << 30,
    ARG_ALL = 1ull << 31,       /* instead of the database's name; for status, all members */
    ARG_ANY_WORDS = 1ull << 32, /* up to two; the command checks them */
    ARG_AT = 1ull << 33,
    ARG_AS = 1ull << 34,
    ARG_ARCHIVE = 1ull << 35, /* --from URL */
    ARG_ARCHIVE_KEYS = 1ull << 36, /* and --identity, several times */
    ARG_VERIFY = 1ull << 37,
    ARG_MATCH = 1ull << 38,
    ARG_INTEGRITY = 1ull << 39,
    ARG_FOLDER = 1ull << 40,
    ARG_TO = 1ull << 41,
    ARG_SCOPE = 1ull << 42, /* --database PATTERN, several times */
    ARG_TABLE = 1ull << 43, /* several times */
    ARG_AFTER = 1ull << 44, /* --from TXID */
    ARG_FOLLOW = 1ull << 45,
    ARG_SNAPSHOT = 1ull << 46,
    ARG_SQL = 1ull << 47,
    ARG_ORPHANS = 1ull << 48, /* and --trust-ids */
    ARG_LOCAL = 1ull << 49,
    ARG_ADDRESS = 1ull << 50,
    ARG_LISTEN = 1ull << 51,
    ARG_REPLACE = 1ull << 52,
    ARG_MINUTES = 1ull << 53,
    ARG_REVOKE = 1ull << 54,
    ARG_MERGE = 1ull << 55,
    ARG_SKIP = 1ull << 56,
    ARG_STEP = 1ull << 57,
    ARG_LOAD = 1ull << 58, /* these five are in cli/attack/load_args.c */
    ARG_OPERATIONS = 1ull << 59,
    ARG_BURST = 1ull << 60,
    ARG_FAULTS = 1ull << 61,
    ARG_STORM = 1ull << 62,

    /* Which cluster: targets_find knows all of them, and --help tells. */
    ARG_WHERE = ARG_DIR | ARG_NODES | ARG_SOCKET
};

#define ARG_SCOPE_MAX 16
#define ARG_TABLES_MAX 16
#define ARG_IDENTITIES_MAX 16

struct args
{
    const char *dir, *nodes, *target, *leader, *base_port, *timeout, *socket;
    const char *history, *checker, *db, *database, *interval, *count;
    const char *authority, *cluster;
    const char *at, *as, *archive, *archive_keys, *folder, *after, *to;
    const char *address, *listen, *minutes, *revoke;
    const char *identities[ARG_IDENTITIES_MAX];
    unsigned n_identities; /* like n_scope */
    const char *words[2];
    const char *scope[ARG_SCOPE_MAX];
    unsigned n_scope; /* as given, so it may be more than fit */
    const char *tables[ARG_TABLES_MAX];
    unsigned n_tables;
    unsigned days; /* 0: not given */
    unsigned node; /* 0: not given */
    unsigned from; /* the same */
    unsigned replace; /* the same */
    bool json;        /* else a table */
    const char *form; /* the value of --output, or NULL */
    bool force;
    bool standby;
    bool no_check;
    bool pages;
    bool proxied;
    bool off;
    bool yes;
    bool databases;
    bool all;
    bool verify;
    bool match;
    bool integrity;
    bool follow;
    bool allow_orphans, trust_ids;
    bool merge;
    bool skip_conflicts;
    bool snapshot;
    bool sql;
    bool step;
    bool local;
};

/* Returns -1 to go on, else the exit code: 0 after --help, CLI_USAGE after one
 * line that says what is wrong. command: "cluster start", for that line. */
int args_parse(struct args *a, int argc, char **argv, uint64_t allowed,
               const char *command, const char *usage);

/* An option, and where its value goes. It has none if there is only a flag. */
struct arg_option
{
    const char *name; /* NULL ends a table */
    uint64_t bit;
    bool *flag;        /* set if it is given */
    const char **text; /* never empty */
    unsigned *number;  /* from min to max */
    unsigned *n;       /* how often it is given; text has room for the first max values */
    unsigned min, max;
};

/* As args_parse, with options that go elsewhere than to struct args. */
int args_parse_with(struct args *a, const struct arg_option *own, int argc, char **argv, uint64_t allowed,
                    const char *command, const char *usage);

/* Says what is wrong, and where help is. Returns CLI_USAGE. */
int args_wrong(const char *command, const char *what, const char *which);

/* --timeout, in seconds, if it was given: *s stays as it is if not. CLI_OK, or
 * CLI_USAGE after a complaint. */
int args_timeout(const struct args *a, const char *command, unsigned *s);

/* After args_parse with ARG_DATABASE and words: the database's name may have been given as
 * --database instead of words[at]; it is there from now on. */
void args_place_database(struct args *a, unsigned at);

/* `cluster start` and `cluster stop` turn into these if --dir is a single node's (layout_is_node). */
int cmd_node_start(const struct args *a);
int cmd_node_stop(const struct args *a, unsigned timeout_s);

struct json_t;

/* `member remove` without its output, and `program move` for each singleton on a node. */
int cmd_member_remove(const struct args *a, unsigned id);
int cmd_program_vacate(const struct args *a, struct json_t *status, unsigned id, FILE *out);

/* A decimal number from min to max; false otherwise. */
bool parse_number(const char *s, unsigned min, unsigned max, unsigned *v);

/* ---- Words (text.c) ------------------------------------------------------ */

/* One line on stderr: "flotilla: …". */
void complain(const char *fmt, ...) __attribute__((format(printf, 1, 2)));

/* While set, this thread's complaints are not shown: what fails is tried again. */
extern thread_local bool cli_quiet;

/* A node's error message, with --local as the way out where the node names level=local. malloc'd. */
char *with_local_option(const char *message);

/* A progress line is on the terminal. complain() and say() erase it first. */
extern _Atomic bool cli_shows_progress;
void erase_progress(void);

/* As one word for a shell; malloc'd. */
char *shell_word(const char *text);

/* "a" of "a/b", "." of "b"; malloc'd. */
char *directory_of(const char *path);

/* As fprintf, for text that others wrote: names, paths, messages. Like complaints and tables, it
 * shows what a terminal would obey as '?' (lib/base/plain_text.h). Lines stay lines. */
void say(FILE *f, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

/* After the sentence that says what will be lost: has the user typed that name? what: "its name".
 * False after a complaint, which is `nothing`. */
bool confirm_loss(const char *what, const char *name, const char *nothing);

/* True after --yes, or if the user agrees on a terminal. False after a complaint. */
bool confirm(const struct args *a, const char *question);

/* Is f a terminal that can do it, and NO_COLOR not set? */
bool use_colour(FILE *f);

/* "4.2 MiB"; a malloc'd string. */
char *format_bytes(uint64_t n);

/* ---- Tables (text.c) ----------------------------------------------------- */

enum colour { COLOUR_NONE, COLOUR_GOOD, COLOUR_WARN, COLOUR_BAD };

struct table
{
    unsigned n_columns;
    unsigned n_cells, cap;
    struct table_cell
    {
        char *text;
        enum colour colour;
    } *cells;
};

/* headers: n_columns strings. Cells are then added row by row; their text is
 * copied, and an empty one is shown as "-". */
void table_init(struct table *t, unsigned n_columns,
                const char *const *headers);
void table_cell(struct table *t, enum colour colour, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));

/* Colours only if use_colour(f). */
void table_print(const struct table *t, FILE *f);
void table_write(const struct table *t, FILE *f, bool coloured);
void table_close(struct table *t);

#endif
