/* `flotilla init` and `flotilla join`: making this machine a node. `fork` and `leave` use the same steps.
 *
 * Both look at what is there and do what is missing, so they can be interrupted and repeated. They
 * write in this order, and each file whole or not at all:
 *
 *   the node key    for `join`, so that a second attempt does not count as another machine
 *   settings        so the other command can tell which one has begun here
 *   authority.pem   the cluster's; every node has a copy
 *   tls-only        so the node is never open to strangers
 *   flotilla.pem    with a key that is made here
 *   flotilla.id     written by the daemon. Once it says "joined", number and address are final
 *
 * Neither deletes a database or a log. Functions return an exit code, after a complaint unless it is
 * CLI_OK. */
#ifndef FLOTILLA_CLI_SETUP_H
#define FLOTILLA_CLI_SETUP_H

#include <sys/stat.h>

#include "cli/base/cli.h"
#include "cli/base/fetch.h"
#include "lib/wire/address.h"
#include "lib/directory/nodefile.h"
#include "lib/trust/invitation.h"
#include "lib/trust/signature.h"

#define SETUP_POLL_MS 100
#define INVITATION_MINUTES 60
#define INIT_MACHINES 2 /* with them, a cluster has three */

/* The options that init and join share. */
#define SETUP_ARGS (ARG_ADDRESS | ARG_LISTEN | ARG_DIR | ARG_TIMEOUT | ARG_OUTPUT)
#define SETUP_USAGE                                                                      \
    "  --address A     HOST or HOST:PORT by which the other machines reach this one;\n"  \
    "                  needed only if it cannot be found out. The node uses that port\n" \
    "                  and the next. Default: 7400; with --dir, a free one from there\n" \
    "  --listen HOST   behind NAT: the local address to bind to: 0.0.0.0, or ::\n"       \
    "  --dir D         keep everything in D and start the daemon in the background;\n"   \
    "                  this needs neither root nor systemd\n"                            \
    "  -o, --output F  table (default) or json\n"

/* The settings that these commands manage. All zeros: none were written yet. */
struct node_settings
{
    unsigned id;
    bool join; /* false only while the first node founds the cluster */
    char cluster[CLUSTER_NAME_MAX + 1];
    char members[(MEMBERS_MAX + 1) * (MEMBER_ADDRESS_MAX + 8)];
    char address[MEMBER_ADDRESS_MAX + 1]; /* its own, among the members */
    char listen[ADDRESS_MAX + 1];         /* a host; "": that of the address */
};

/* The strings are owned. */
struct setup
{
    const struct args *args;
    uint64_t deadline; /* now_ms() */
    bool is_service;   /* else the daemon is a plain process: --dir */
    char *flotillad;

    char *dir; /* absolute */
    struct stat dir_stat;
    int lock;
    bool has_made_dir;
    bool may_be_counted; /* for an invitation, by the node key in the directory */
    struct identity_file identity; /* all zeros: the daemon has not started here yet */
    char *authority;               /* NULL: not known yet */

    char *cluster_settings;        /* for a joining node's first start: lib/format/setting_lines.h; or NULL */
    char *settings_file;
    struct node_settings stored, settings; /* as in the file, and as they should be */
    char *other_settings;                  /* the rest of the file */
    char *http;                            /* the setting of that name, if the operator has set it */

    int held_port; /* a socket that keeps another setup on this machine off these ports; or -1 */
    pid_t child;   /* the daemon, if this command has started it as a plain process */
    off_t log_from;
    struct fetch status; /* the last answer of the node */
};

/* ---- directory.c ---- */

/* Create and lock the directory, and read what is there. Call setup_close also after a failure. */
int setup_open(struct setup *s, const struct args *a, const char *command, unsigned timeout_s);
void setup_close(struct setup *s);
int setup_read_identity(struct setup *s);

/* The first half of setup_open: it reads nothing but the identity. */
int setup_lock(struct setup *s, const struct args *a, const char *command, unsigned timeout_s);

/* Write the node's files for s->settings. The daemon does not run. */
int setup_write(struct setup *s);

/* Do all files match s->settings? */
bool setup_is_written(const struct setup *s);

/* Write the node's files for s->settings if they differ, and make sure that the daemon runs. */
int setup_apply(struct setup *s);

/* Delete the files of the node that match one of these patterns; the last is NULL. */
int setup_remove(const struct setup *s, const char *const *patterns);

/* " --dir D" or "", for commands that are shown to the user; malloc'd. */
char *setup_dir_option(const struct setup *s);

/* ---- settings.c ---- */

int settings_read(struct setup *s);

/* The same without those that tie a node to its cluster, its addresses or its archive. Such variables are
 * removed from the environment, too. */
int settings_read_for_fork(struct setup *s);

int settings_write(struct setup *s);
bool settings_are_stored(const struct setup *s);

/* ---- address.c ---- */

/* Set address and listen in s->settings. member: one that this machine has reached; taken: the HTTP
 * addresses of all members. Both are NULL for the first node. */
int address_choose(struct setup *s, const char *member, const char *taken);

/* HOST:PORT, with brackets for IPv6; malloc'd. */
char *address_join(const char *host, unsigned port);

/* Returns the port; 0 if the address is not HOST:PORT. */
unsigned address_parts(const char *address, char host[ADDRESS_MAX + 1]);

/* Where this machine reaches its node's HTTP; malloc'd. */
char *address_own_http(const struct setup *s);

/* The usual HTTP addresses for a value of `members`, separated by commas; malloc'd. */
char *address_http_list(const char *members);

/* ---- service.c ---- */

/* Without --dir: check for root and systemd, and create the user and the directories. */
int service_prepare(const struct setup *s);

/* Start the daemon unless it runs, and wait until it answers. */
int service_start(struct setup *s);
int service_stop(struct setup *s);

/* Stop the daemon, and keep it from starting at the next boot. */
int service_end(struct setup *s);

/* An error if the daemon has exited. A plain process of an earlier run is replaced instead. */
int service_check(struct setup *s);

/* ---- ready.c ---- */

int setup_wait_ready(struct setup *s);

/* After it: print the result. invitation may be NULL. */
void setup_report(const struct setup *s, const char *invitation);

/* Print a step on stderr, if it is new and the wait is long. */
void setup_progress(const char *step);

/* ---- introduce.c ---- */

/* word: the invitation itself, a file that contains it, or "-" for stdin. */
int introduce_read(const char *word, struct invitation *i, char text[INVITATION_BYTES]);

/* Find a member that the invitation pins, and get s->authority from it unless that is known. *member
 * is its HTTP address, malloc'd. */
int introduce(struct setup *s, const struct invitation *i, const char *text, char **member);

/* ---- cmd_invite.c ---- */

/* For the cluster of the node in that directory. */
int invite(const char *dir, unsigned minutes, unsigned machines, struct invitation *i, char text[INVITATION_BYTES]);

#endif
