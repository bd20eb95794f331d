/* The daemon's settings: flag > environment > file > cluster > default.
 *
 * One table in settings.c lists each setting with its flag (--max-transaction),
 * environment variable (FLOTILLA_MAX_TRANSACTION), key in the file
 * (max_transaction), default, limits and one line of help; parser, --help,
 * --print-config and the man page follow it. */
#ifndef FLOTILLA_SETTINGS_H
#define FLOTILLA_SETTINGS_H

#include <stddef.h>
#include <stdint.h>

#include "lib/wire/address.h"
#include "lib/directory/nodefile.h"
#include "lib/directory/read_page.h"
#include "lib/directory/reserve_mode.h"
#include "lib/format/setting_lines.h"
#include "lib/base/units.h"
#include "lib/worker/log.h"


#define N_SETTINGS 48    /* settings.c asserts it */
#define VALUE_BYTES 4096 /* the longest value as text, with its NUL */
#define SETTINGS_WHY_BYTES 480
#define ARCHIVE_OFF "off"

struct node_list
{
    unsigned n;
    uint32_t ids[MEMBERS_MAX];
};

struct member
{
    uint32_t id;                   /* 1 … 65535 */
    char address[ADDRESS_MAX + 1]; /* host:port that peers connect to */
    bool shared; /* or a name for the addresses of several members: members/discovery.c */
};

struct settings
{
    char **argv;                     /* as the process was started */
    char dir[512];                   /* --dir; required; made if missing */
    uint32_t id;                     /* --id; required */
    char cluster[64];                /* --cluster, default "flotilla" */
    char listen[ADDRESS_MAX + 1];    /* --listen host:port for peers; default
                                        the member's own address */
    char http[ADDRESS_MAX + 1];      /* --http host:port; default: the peers'
                                        host, one port above */
    char http_names[256];            /* --http-names: that browsers may call this
                                        node by; "" */
    struct member members[MEMBERS_MAX]; /* --members 1=h:p,2=h:p,3=h:p; the
                                           same on every node, self included */
    unsigned n_members;
    bool join;                       /* --join: no bootstrap; false */
    bool new_cluster;                /* --new-cluster: not all members must be
                                        there to begin one; false */
    bool insecure;                   /* --insecure: strangers may come in; false */
    char recover[64];                /* --recover show|TOKEN; "": start */
    uint32_t heartbeat_ms;           /* 50 */
    uint32_t election_ms;            /* 500; at least 4 × heartbeat */
    uint64_t max_transaction_bytes;  /* 0: any number */
    uint32_t max_transaction_ms;     /* 10000: a holder that does nothing for so
                                        long loses the lock, if others wait */
    uint32_t commit_timeout_ms;      /* 10000: then the outcome is unknown */
    uint64_t min_free_bytes;         /* 64 MiB: below it, writes are refused */
    uint64_t replica_queue_bytes;    /* 32 MiB */
    uint64_t snapshot_bytes;         /* 16 MiB of log between snapshots */
    uint64_t scrub_rate_bytes;       /* 4 MiB per second; 0: off */
    uint32_t scrub_interval_ms;      /* 86400000: once a day */
    bool adopt;                      /* yes: databases that others made here */
    uint32_t max_databases;          /* 0: no limit */
    uint32_t close_after_ms;         /* 30000; 0: never */
    uint32_t max_clients;            /* 512 */
    uint32_t buffer_size;            /* 1000: clients that wait for a lock */
    enum read_level read;            /* fresh: the default of flotilla_read, and of HTTP's level */
    enum reserve_mode reserve;       /* auto: the default of flotilla_reserve */
    bool pipeline;                   /* no: the default of flotilla_pipeline */
    bool forward_writes;             /* yes */
    struct node_list prefer_leader;
    uint32_t drain_grace_ms;         /* 2000: a lame duck still gives locks */
    uint32_t drain_duration_ms;      /* 10000: then it lets its clients go */
    uint32_t watchdog_ms;            /* 3000; at least election; 0: none */
    char kv[64];                     /* --kv: serve this database under
                                        /api/kv; "": not */
    uint64_t kv_max_body_bytes;      /* 1 MiB: of a request */
    uint32_t kv_timeout_ms;          /* 10000: from request to answer */
    uint32_t kv_queue;               /* 128: waiting requests of a kind */
    uint32_t history_s;              /* 86400; 0: none, unless there is an archive */
    uint64_t history_bytes;          /* 0: a share of the free disk space */
    char archive[512];               /* --archive URL; "": none */
    bool archive_is_off;             /* an operator has said that there is to be none */
    char archive_keys[512];          /* a file; "": they are in the environment */
    char archive_keys_command[512];  /* prints them instead; "" */
    char archive_recipients[512];    /* lib/archive/age_keys.h; "": nobody has chosen */
    uint32_t archive_keep_s;         /* 7 days */
    uint32_t archive_interval_ms;    /* 2000 */
    char sqlite_library[512];        /* "": the one that the daemon was linked with */
    char sqlite_extensions[2048];    /* lib/dialect/library.h */
    enum log_level log_level;        /* info */

    char source[N_SETTINGS][256];     /* where each value came from */
    bool given[N_SETTINGS];           /* by a flag, the environment or the file */
    char unclear[N_SETTINGS][UNITS_TEXT_BYTES]; /* why the maximum stands in for the value; or "" */
    char shared[SETTING_LINES_BYTES]; /* the cluster's, as they were last merged */
};

/* Parse flags, environment and file. Returns -1 to go on, else the exit code:
 * 0 after --help, --version, --check or --print-config; 2 after printing one
 * clear line on stderr (unknown flag or key, with file and line; bad value;
 * wrong member list: empty, duplicate id or address, own id missing).
 * check, unless NULL, is called before anything is printed, and returns 0 or the exit code. */
int settings_parse_with(struct settings *s, int argc, char **argv, int (*check)(const struct settings *s));

/* One line on stderr, plain text. Returns 2, the exit code. */
int settings_fail(const char *fmt, ...) __attribute__((format(printf, 1, 2)));

/* Read the flags, the environment and the file again, without the cluster's settings. False: s is unchanged. */
bool settings_reload(struct settings *s, char why[SETTINGS_WHY_BYTES]);

/* Take the cluster's lines for all settings that the node was not given. Unknown names are of a later release,
 * and are ignored. False: some values were left out, because they are invalid or conflict with the node's own. */
bool settings_merge(struct settings *s, const char *lines, char why[SETTINGS_WHY_BYTES]);

/* Change what can change in a running daemon, and log that, and what needs a restart. */
void settings_adopt(struct settings *running, const struct settings *wanted);

/* Does it have recipients for the archive's files? */
bool settings_encrypt(const struct settings *s);

/* False: the change would leave an archive without a choice of recipients, which only one from before may lack. */
bool settings_may_archive(const struct settings *before, const struct settings *after, char why[SETTINGS_WHY_BYTES]);

/* May the cluster have a setting of this name, which is spelled as in a file? */
bool settings_is_shared(const char *key, char why[SETTINGS_WHY_BYTES]);

/* A value of that setting as the cluster stores it, so that 0.5.0 reads it too. False: it is invalid or unclear. */
bool settings_spell_value(const char *key, const char *value, char out[VALUE_BYTES], char why[SETTINGS_WHY_BYTES]);

/* The settings that would delete data and have no clear unit, so that everything is kept. False, and "": none. */
bool settings_unclear(const struct settings *s, char why[SETTINGS_WHY_BYTES]);

struct setting_view
{
    char key[64], value[VALUE_BYTES];
    bool is_local;
};

/* Setting number i, for people. */
void settings_view(const struct settings *s, size_t i, struct setting_view *out);

/* The variables that begin with FLOTILLA_ and that nobody knows, with the name that was meant if
 * there is one like it. False: there are none. */
bool settings_unknown(char *text, size_t size);

/* This node's entry in members; never NULL after settings_parse_with. */
const struct member *settings_self(const struct settings *s);

/* The address in "1-3=name:port"; NULL: members has no such range. */
const char *settings_shared_name(const struct settings *s);

/* What one transaction has in raft's log at most, as long as a member knows no parcels. */
static inline uint64_t settings_logged_max(const struct settings *s)
{
    uint64_t set = s->max_transaction_bytes;

    return set == 0 ? 64u << 20 : set < 1u << 30 ? set : 1u << 30;
}

#endif
