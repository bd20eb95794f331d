/* See roster.h. */
#include "lib/archive/roster.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"

static const struct store_key folder = {.line = ROSTER_FOLDER, .level = LEVEL_NONE};

bool roster_has_seen(const struct roster *r, uint64_t cluster)
{
    for (unsigned i = 0; i < r->n_seen; i++) {
        if (r->seen[i] == cluster) {
            return true;
        }
    }
    return false;
}

/* ---- Names --------------------------------------------------------------------------------- */

struct store_key roster_key(struct roster_name name)
{
    struct store_key key = folder;

    snprintf(key.name, sizeof key.name, "%016" PRIx64 "-%08" PRIx64, name.cluster, name.generation);
    return key;
}

static bool parse_name(const char *text, struct roster_name *name)
{
    char *end;

    name->cluster = strtoull(text, &end, 16);
    name->generation = strtoull(end + (*end != '\0'), NULL, 16);
    return name->cluster != 0 && strcmp(roster_key(*name).name, text) == 0;
}

static int take_newest(void *data, const char *text, uint64_t bytes)
{
    struct roster_names *names = data;
    struct roster_name name;
    unsigned i = 0;

    (void)bytes;
    if (!parse_name(text, &name)) {
        return FLO_OK;
    }
    while (i < names->n && names->of[i].cluster != name.cluster) {
        i++;
    }
    if (i == CLUSTERS_MAX) {
        return FLO_TOOBIG;
    }
    if (i == names->n || name.generation > names->of[i].generation) {
        names->of[i] = name;
        names->n += i == names->n;
    }
    return FLO_OK;
}

int rosters_list(struct store *s, struct roster_names *out)
{
    int rc;

    out->n = 0;
    rc = s->methods->list(s, &folder, take_newest, out);
    if (rc == FLO_TOOBIG) {
        fail_with(s->why, rc,
                  "more than %d clusters have sent to this archive: move the lists of former ones "
                  "out of " ROSTER_FOLDER,
                  CLUSTERS_MAX);
    }
    return rc;
}

struct roster_name rosters_find(const struct roster_names *names, uint64_t cluster)
{
    for (unsigned i = 0; i < names->n; i++) {
        if (names->of[i].cluster == cluster) {
            return names->of[i];
        }
    }
    return (struct roster_name){cluster, 0};
}

/* of[0] is the one that stays. */
static int take_earlier(void *data, const char *text, uint64_t bytes)
{
    struct roster_names *names = data;
    struct roster_name name;

    (void)bytes;
    if (names->n < CLUSTERS_MAX && parse_name(text, &name) && name.cluster == names->of[0].cluster &&
        name.generation < names->of[0].generation) {
        names->of[names->n++] = name;
    }
    return FLO_OK;
}

int rosters_prune(struct store *s, struct roster_name name)
{
    struct roster_names names = {{name}, 1};
    int rc = s->methods->list(s, &folder, take_earlier, &names);

    for (unsigned i = 1; i < names.n && rc == FLO_OK; i++) {
        struct store_key key = roster_key(names.of[i]);

        rc = s->methods->remove(s, &key);
    }
    return rc;
}

/* ---- Contents ------------------------------------------------------------------------------ */

#define ROSTER_FIELDS "{s:I, s:s, s:b, s:I, s:I, s:I, s:I, s:o"

bool roster_print(FILE *f, const struct roster *r)
{
    json_t *seen = json_array();
    bool ok = true;

    for (unsigned i = 0; i < r->n_seen; i++) {
        ok = ok && json_array_append_new(seen, json_sprintf("%016" PRIx64, r->seen[i])) == 0;
    }
    return record_print(f, json_pack(ROSTER_FIELDS ", s:[I, I, I], s:I, s:b}",
                                     "serial", (json_int_t)r->serial, "name", r->name,
                                     "complete", r->is_complete, "lines", (json_int_t)r->n_lines,
                                     "keep_us", (json_int_t)r->keep_us,
                                     "expired_life", (json_int_t)r->expired_life, "expired_us",
                                     (json_int_t)r->expired_us, "seen", seen,
                                     "aging", (json_int_t)r->aging.now_us, (json_int_t)r->aging.lag_us,
                                     (json_int_t)r->aging.waited_us, "until_us", (json_int_t)r->until_us,
                                     "encrypted", r->is_encrypted)) &&
           ok;
}

bool roster_parse(const char *record, struct roster *out)
{
    json_t *v = record_parse(record), *seen;
    json_int_t serial, n_lines, keep_us, life, time_us, aging[3] = {0}, until_us = 0;
    const char *name;
    int is_complete, is_encrypted = false;
    bool ok = json_unpack(v, ROSTER_FIELDS ", s?[I, I, I], s?I, s?b}",
                          "serial", &serial, "name", &name, "complete",
                          &is_complete, "lines", &n_lines, "keep_us", &keep_us, "expired_life",
                          &life, "expired_us", &time_us, "seen", &seen,
                          "aging", &aging[0], &aging[1], &aging[2], "until_us", &until_us,
                          "encrypted", &is_encrypted) == 0 &&
              keep_us >= 0 && is_time(until_us) && is_time(aging[0]) && is_time(aging[1]) && is_time(aging[2]);

    if (ok) {
        *out = (struct roster){.serial = (uint64_t)serial,
                               .is_complete = is_complete,
                               .is_encrypted = is_encrypted,
                               .n_lines = (uint64_t)n_lines,
                               .keep_us = keep_us,
                               .until_us = until_us,
                               .aging = {aging[0], aging[1], aging[2]},
                               .expired_life = (uint64_t)life,
                               .expired_us = time_us};
        snprintf(out->name, sizeof out->name, "%s", name);
        while (out->n_seen < CLUSTERS_MAX &&
               (name = json_string_value(json_array_get(seen, out->n_seen))) != NULL) {
            out->seen[out->n_seen++] = strtoull(name, NULL, 16);
        }
    }
    json_decref(v);
    return ok;
}

int roster_read(struct store *s, struct roster_name name, struct roster *out, roster_found *found,
                void *data)
{
    char record[RECORD_MAX], db[DB_NAME_MAX + 1], path[STORE_PATH_BYTES];
    struct store_key key = roster_key(name);
    struct label label;
    uint64_t n_lines = 0;
    int fd, rc = s->methods->get(s, &key, &fd);
    bool has_head;
    FILE *f;

    if (rc != FLO_OK) {
        return rc;
    }
    s->methods->describe(s, &key, path);
    f = fdopen(fd, "r");
    if (f == NULL) {
        rc = fail_at(s->why, path);
        close(fd);
        return rc;
    }
    has_head = fgets(record, sizeof record, f) != NULL && roster_parse(record, out);
    while (fgets(record, sizeof record, f) != NULL) {
        if (label_parse(record, db, &label, NULL) && label.cluster == name.cluster) {
            found(data, db, &label);
            n_lines++;
        }
    }
    if (ferror(f)) {
        rc = fail_at(s->why, path);
    } else if (!has_head || n_lines != out->n_lines) {
        rc = fail_with(s->why, FLO_CORRUPT, "%s is damaged", path);
    }
    fclose(f);
    return rc;
}
