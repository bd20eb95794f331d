/* The node's settings file. A marked block belongs to init and join. The rest is the operator's, may be
 * there before the first run, and is kept as it is. */
#include <ctype.h>
#include <errno.h>
#include <libconfig.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/archive/age_keys.h"
#include "cli/base/files.h"
#include "cli/base/own_node.h"
#include "cli/setup/setup.h"
#include "cli/base/trusted.h"
#include "lib/base/textfile.h"
#include "lib/base/units.h"

#define BEGIN "# Written by 'flotilla init' or 'flotilla join'. 'flotilla member list' shows today's members.\n"
#define END "# Your own settings go below this line; flotillad(8) lists them.\n"

/* ---- Reading ----------------------------------------------------------------------------- */

static const char *text_of(const config_t *c, const char *key)
{
    const char *text = "";

    (void)config_lookup_string(c, key, &text);
    return text;
}

static void take_block(struct node_settings *n, const config_t *c)
{
    int id = 0, join = 0;

    (void)config_lookup_int(c, "id", &id);
    (void)config_lookup_bool(c, "join", &join);
    n->id = id > 0 ? (unsigned)id : 0;
    n->join = join != 0;
    snprintf(n->cluster, sizeof n->cluster, "%s", text_of(c, "cluster"));
    snprintf(n->members, sizeof n->members, "%s", text_of(c, "members"));
    address_parts(text_of(c, "listen"), n->listen);
    for (char *at = n->members; at != NULL; at = strchr(at, ',')) {
        if (strtoul(at + (*at == ','), &at, 10) == n->id && *at == '=') {
            snprintf(n->address, sizeof n->address, "%.*s", (int)strcspn(at + 1, ", "), at + 1);
        }
    }
}

/* The daemon would start with such a value, for the sake of nodes that had it before. A new one does not get it. */
static bool is_clear(const struct setup *s, const config_t *c, const char *key, const char *variable, enum units kind)
{
    const char *given = getenv(variable);
    char number[24], why[UNITS_TEXT_BYTES];
    long long n = 0;

    snprintf(number, sizeof number, "%lld", config_lookup_int64(c, key, &n) == CONFIG_TRUE ? n : 0);
    if (units_are_unclear(kind, given != NULL ? given : n != 0 ? number : text_of(c, key), why)) {
        complain("%s: %s = %s", given != NULL ? variable : s->settings_file, key, why);
        return false;
    }
    return true;
}

/* The daemon would start, too, but send nothing. */
static bool has_recipients(const struct setup *s, const config_t *c)
{
    const char *archive = getenv("FLOTILLA_ARCHIVE"), *to = getenv("FLOTILLA_ARCHIVE_RECIPIENTS"), *wrong;

    archive = archive != NULL ? archive : text_of(c, "archive");
    to = to != NULL ? to : text_of(c, "archive_recipients");
    wrong = to[0] == '\0' && strchr(archive, ':') != NULL
                ? "an archive needs it: add a public key of age-keygen, or " AGE_NONE " for files in clear"
                : age_recipients_parse(to, &(struct age_recipients){});
    if (wrong != NULL) {
        complain("%s: archive_recipients: %s", s->settings_file, wrong);
    }
    return wrong == NULL;
}

static int take_rest(struct setup *s, const config_t *c)
{
    static const char *const managed[] = {"id", "members", "join", "cluster", "listen", "dir"};

    for (size_t i = 0; !s->identity.joined && i < sizeof managed / sizeof managed[0]; i++) {
        if (config_lookup(c, managed[i]) != NULL) {
            complain("%s sets '%s', which init and join choose themselves: remove that line, or set up this "
                     "node by hand", s->settings_file, managed[i]);
            return CLI_USAGE;
        }
    }
    if (!s->identity.joined && !(is_clear(s, c, "history", "FLOTILLA_HISTORY", UNITS_SECONDS) &&
                                 is_clear(s, c, "history_bytes", "FLOTILLA_HISTORY_BYTES", UNITS_BYTES) &&
                                 is_clear(s, c, "archive_keep", "FLOTILLA_ARCHIVE_KEEP", UNITS_SECONDS) &&
                                 has_recipients(s, c))) {
        return CLI_USAGE;
    }
    if (text_of(c, "http")[0] != '\0') {
        s->http = format("%s", text_of(c, "http"));
    }
    return CLI_OK;
}

/* Replaces the contents of c. */
static bool parse(const struct setup *s, config_t *c, const char *text)
{
    config_destroy(c);
    config_init(c);
    if (!own_node_parse(c, text)) {
        complain("%s:%d: %s", s->settings_file, config_error_line(c), config_error_text(c));
        return false;
    }
    return true;
}

static int take_text(struct setup *s, const char *text)
{
    const char *begin = strstr(text, BEGIN), *end = begin != NULL ? strstr(begin, END) : NULL;
    char *block = end != NULL ? format("%.*s", (int)(end - begin), begin) : format("%s", "");
    int rc = CLI_USAGE;
    config_t c;

    s->other_settings = end != NULL ? format("%.*s%s", (int)(begin - text), text, end + strlen(END))
                                    : format("%s", text);
    config_init(&c);
    if (parse(s, &c, text) && parse(s, &c, block)) { /* the whole text first, for true line numbers */
        take_block(&s->stored, &c);
        s->settings = s->stored;
        rc = parse(s, &c, s->other_settings) ? take_rest(s, &c) : CLI_USAGE;
    }
    config_destroy(&c);
    free(block);
    return rc;
}

static int read_file(struct setup *s, int (*take)(struct setup *s, const char *text))
{
    char error[TEXTFILE_ERROR_BYTES], *text;
    int rc;

    s->settings_file = format("%s/" SETTINGS_FILE, s->is_service ? SETTINGS_DIR : s->dir);
    if (access(s->settings_file, F_OK) != 0 && errno == ENOENT) {
        return take(s, "");
    }
    if (!file_check_owner(s->settings_file)) {
        return CLI_USAGE;
    }
    text = textfile_read(s->settings_file, true, error);
    if (text == NULL) {
        complain("%s", error);
        return CLI_USAGE;
    }
    rc = take(s, text);
    free(text);
    return rc;
}

int settings_read(struct setup *s)
{
    return read_file(s, take_text);
}

static void forget(config_t *c, const char *key)
{
    char *variable = format("FLOTILLA_%s", key);

    (void)config_setting_remove(config_root_setting(c), key); /* it may not be there */
    for (char *at = variable; *at != '\0'; at++) {
        *at = (char)toupper((unsigned char)*at);
    }
    unsetenv(variable);
    free(variable);
}

/* Writing the parsed settings also resolves @include, whose file may name the archive. */
static int take_for_fork(struct setup *s, const char *text)
{
    static const char *const ties[] = {"id",   "members",    "join",     "new_cluster",   "cluster", "dir", "listen",
                                       "http", "http_names", "insecure", "prefer_leader", "archive", "archive_keys",
                                       "archive_keys_command", "archive_recipients"};
    size_t size;
    FILE *f = must(open_memstream(&s->other_settings, &size));
    config_t c;
    bool is_valid;

    config_init(&c);
    is_valid = parse(s, &c, text);
    for (size_t i = 0; i < sizeof ties / sizeof ties[0]; i++) {
        forget(&c, ties[i]);
    }
    config_write(&c, f);
    config_destroy(&c);
    (void)must(fclose(f) == 0 ? s->other_settings : NULL);
    return is_valid ? CLI_OK : CLI_USAGE;
}

int settings_read_for_fork(struct setup *s)
{
    return read_file(s, take_for_fork);
}

/* ---- Writing ----------------------------------------------------------------------------- */

static void put_text(config_t *c, const char *key, const char *text)
{
    config_setting_set_string(must(config_setting_add(config_root_setting(c), key, CONFIG_TYPE_STRING)), text);
}

static void put_address(config_t *c, const char *key, const char *host, unsigned port)
{
    char *address = address_join(host, port);

    put_text(c, key, address);
    free(address);
}

/* The whole file; malloc'd. */
static char *print(const struct setup *s, const struct node_settings *n)
{
    char *text = NULL, host[ADDRESS_MAX + 1];
    unsigned port = address_parts(n->address, host);
    size_t size;
    FILE *f = must(open_memstream(&text, &size));
    config_t c;

    config_init(&c);
    put_text(&c, "cluster", n->cluster);
    put_text(&c, "members", n->members);
    if (n->listen[0] != '\0') {
        put_address(&c, "listen", n->listen, port);
        if (s->http == NULL) {
            put_address(&c, "http", n->listen, port + 1);
        }
    }
    fprintf(f, BEGIN "id = %u;\njoin = %s;\n", n->id, n->join ? "true" : "false");
    config_write(&c, f);
    fprintf(f, END "%s", s->other_settings);
    config_destroy(&c);
    return must(fclose(f) == 0 ? text : NULL);
}

bool settings_are_stored(const struct setup *s)
{
    char *has = print(s, &s->stored), *needs = print(s, &s->settings);
    bool same = strcmp(has, needs) == 0 && strcmp(s->stored.address, s->settings.address) == 0;

    free(has);
    free(needs);
    return same;
}

int settings_write(struct setup *s)
{
    struct stat like = s->is_service ? (struct stat){0} : s->dir_stat;
    mode_t mode = stat(s->settings_file, &like) == 0 ? like.st_mode & 0666 : 0644;
    char *text = print(s, &s->settings);
    int rc = settings_are_stored(s) ? CLI_OK : file_replace(s->settings_file, text, mode, &like);

    if (rc == CLI_OK) {
        s->stored = s->settings;
    }
    free(text);
    return rc;
}
