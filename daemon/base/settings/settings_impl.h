/* What the parts of the settings share: settings.c (the table, the sources and
 * their order, the checks across), settings_file.c (the file),
 * settings_values.c (a value from its text), settings_print.c (--help, --print-config),
 * settings_names.c (variables that are none), settings_reload.c (while the daemon runs),
 * settings_cluster.c (the cluster's values). */
#ifndef FLOTILLA_SETTINGS_IMPL_H
#define FLOTILLA_SETTINGS_IMPL_H

#include <stddef.h>

#include "daemon/base/settings/settings.h"

#define EXIT_USAGE 2
#define SETTINGS_GO_ON (-1) /* no exit code: the daemon starts */
#define SOURCE_CLUSTER "cluster"
#define KIB ((uint64_t)1024)
#define MIB (KIB * 1024)
#define GIB (MIB * 1024)

enum setting_kind {
    STRING, ADDRESS, U32, MS, SPAN, SIZE, LEVEL, MEMBERS, NODES, SWITCH, READ, RESERVE, ARCHIVE, RECIPIENTS
};

/* LIVE: a running daemon takes another value. LOCAL: the cluster cannot set it. DELETES: it decides how much of
 * the past is kept; cli/setup/settings.c lists these too. IN_FILE: no flag or variable can set it. */
enum setting_flag { FIXED = 0, LIVE = 1, LOCAL = 2, DELETES = 4, IN_FILE = 8 };

struct setting
{
    const char *name; /* of the flag, without the dashes */
    enum setting_kind kind;
    size_t offset;       /* in struct settings */
    size_t size;         /* STRING, ADDRESS: of the array */
    const char *initial; /* as text; NULL: none, or it follows from others */
    uint64_t min, max;   /* numbers only */
    const char *help;
    unsigned flags;
};

extern const struct setting settings_table[]; /* N_SETTINGS lines */

struct parse
{
    struct settings *s;
    char config[512]; /* path of the file; "": none */
    bool check, print;
};

/* ---- settings.c ---- */

/* max-transaction → max_transaction (file) or MAX_TRANSACTION (environment). */
void settings_spell(const char *name, bool upper, char *out, size_t size);

size_t settings_find_key(const char *key); /* max_transaction; N_SETTINGS: there is none */

/* Set number i from one of the sources. 0 or the exit code. */
int settings_take(struct parse *p, size_t i, const char *text, const char *where);

/* All sources. SETTINGS_GO_ON or the exit code. */
int settings_read(struct parse *p, struct settings *s, int argc, char **argv);

/* The checks across the settings that are not LOCAL. 0 or the exit code. */
int settings_check_shared(struct settings *s);

/* ---- settings_cluster.c ---- */

/* settings_merge with the lines in the node's directory, if it has them. */
void settings_read_stored(struct settings *s);

/* ---- settings_file.c ---- */

int settings_read_file(struct parse *p); /* 0 or the exit code */

/* ---- settings_values.c ---- */

/* Unless it is NULL, settings_fail writes the first error here instead of to stderr. It holds SETTINGS_WHY_BYTES. */
extern char *settings_why;

enum units settings_units(const struct setting *def);

/* Turns the result of settings_value into "64M" or "7d". */
void settings_add_unit(const struct setting *def, char text[VALUE_BYTES]);

/* Set one value from its text; where it came from, for the errors. 0 or the
 * exit code. */
int settings_set(struct settings *s, const struct setting *def,
                 const char *text, const char *where);

/* Copy a piece of a longer text. False if it does not fit. */
bool settings_cut(char *out, size_t size, const char *from, size_t n);

extern const char *const settings_level_names[4];

/* ---- settings_print.c ---- */

void settings_print_help(void);

/* A value as settings_set reads it. */
void settings_value(const struct settings *s, const struct setting *def, char out[VALUE_BYTES]);

/* The file that would give these settings. */
void settings_print_config(const struct settings *s);

#endif
