/* Which nodes a command is about, and what they say. */
#ifndef FLOTILLA_CLI_TARGETS_H
#define FLOTILLA_CLI_TARGETS_H

#include "cli/base/cli.h"
#include "cli/base/fetch.h"
#include "lib/directory/nodefile.h"

struct targets
{
    unsigned n;
    char *http[MEMBERS_MAX];  /* owned */
    unsigned id[MEMBERS_MAX]; /* 0: not known */
    char *source; /* who named them, if not the user: "./run"; owned, or NULL */
    char *home;   /* the directory of their cluster, or of one of them; owned, or NULL */
    const char *option; /* of home: see trusted.h */
    bool is_exact;      /* the user wants these nodes and no others */
    bool is_from_settings; /* the list of members may then be out of date */
    int ports_above;       /* if so: how far a member's HTTP is above its address */
};

/* Those that the user names: --nodes, or --dir (--socket is the same): a cluster's directory or a
 * node's own. Else the first that is there: those of FLOTILLA_NODES, of the configuration file of
 * this machine's node, of the working directory, of ./run. CLI_OK or CLI_USAGE after a
 * complaint, also in a copy (copied.h). */
int targets_find(struct targets *t, const struct args *a);
void targets_close(struct targets *t);

/* The same for the node in that directory, or with NULL for the installed service, whatever the environment and
 * the working directory say. */
int targets_of_own_node(struct targets *t, const char *dir);

/* Ask for as long as --timeout says, if it was given. CLI_OK, or CLI_USAGE after a complaint. */
int targets_obey_timeout(const struct args *a, const char *command);

/* Does FLOTILLA_NODES or a configuration file name some? */
bool targets_are_given(void);

/* Is there a cluster for a user who names none? */
bool targets_have_default(void);

/* What --help says of all this, and which it would be now. */
void targets_help(void);

/* After a failure: where their addresses come from, if the user did not name them. */
void targets_blame_source(const struct targets *t);

/* The same document of all at once: f[i] is what t->http[i] answered. */
void targets_ask(const struct targets *t, const char *path, struct fetch *f);
void targets_forget(const struct targets *t, struct fetch *f);

/* Which of n answers to /status is that node's; -1: none. */
int targets_place(const struct fetch *f, unsigned n, long long id);

/* Say why some gave no answer, or refused to; returns how many gave one. */
unsigned targets_complain(const struct targets *t, const struct fetch *f);

/* Has no node told anything but why it does not answer us? */
bool targets_refuse(const struct targets *t, const struct fetch *f);

#endif
