/* See label.h. */
#include "lib/archive/label.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "lib/base/error.h"
#include "lib/history/era.h"

#define HASH_BYTES 18 /* with its blank and its newline */
#define LABEL_FIELDS \
    "{s:s, s:i, s:b, s:s, s:I, s:s, s:I, s:I, s:[I, I, I, I, I], s:b, s:b, s:[I, I], s:I, s:o, s:o"

static const char *const states[LINE_STATES] = {"open", "dropped", "cut off", "diverged"};

/* Two nodes give the same jump slightly different times. */
bool jumps_add(struct jumps *jumps, struct jump jump)
{
    for (unsigned i = 0; i < jumps->n; i++) {
        const struct jump *j = &jumps->of[i];

        if (j->txid > jump.txid || (j->txid == jump.txid && !is_step(j->after_us - jump.after_us))) {
            return false;
        }
    }
    if (jumps->n == JUMPS_MAX) {
        memmove(jumps->of, jumps->of + 1, --jumps->n * sizeof jump);
    }
    jumps->of[jumps->n++] = jump;
    return true;
}

void label_add_skip(struct label *label, struct skip skip)
{
    if (label->n_skips == SKIPS_MAX) {
        memmove(label->skips, label->skips + 1, --label->n_skips * sizeof skip);
    }
    label->skips[label->n_skips++] = skip;
}

/* ---- Records ------------------------------------------------------------------------------- */

bool record_print(FILE *f, json_t *object)
{
    char *text = json_dumps(object, JSON_COMPACT);
    bool ok = text != NULL &&
              fprintf(f, "%s %016" PRIx64 "\n", text, XXH3_64bits(text, strlen(text))) > 0;

    free(text);
    json_decref(object);
    return ok;
}

json_t *record_parse(const char *record)
{
    char hash[HASH_BYTES + 1];
    size_t n = strlen(record);

    if (n <= HASH_BYTES) {
        return NULL;
    }
    n -= HASH_BYTES;
    snprintf(hash, sizeof hash, " %016" PRIx64 "\n", XXH3_64bits(record, n));
    return strcmp(record + n, hash) == 0 ? json_loadb(record, n, 0, NULL) : NULL;
}

static json_t *jumps_json(const struct jumps *jumps)
{
    json_t *list = json_array();

    for (unsigned i = 0; jumps != NULL && i < jumps->n; i++) {
        const struct jump *j = &jumps->of[i];

        if (json_array_append_new(list, json_pack("[I, I, I, I]", (json_int_t)j->txid,
                                                  (json_int_t)j->before_us, (json_int_t)j->after_us,
                                                  (json_int_t)j->step_us)) != 0) {
            json_decref(list);
            return NULL;
        }
    }
    return list;
}

static json_t *skips_json(const struct label *label)
{
    json_t *list = json_array();

    for (const struct skip *s = label->skips; s < label->skips + label->n_skips; s++) {
        if (json_array_append_new(
                list, json_pack("[I, I]", (json_int_t)s->from_txid, (json_int_t)s->to_txid)) != 0) {
            json_decref(list);
            return NULL;
        }
    }
    return list;
}

bool label_print(FILE *f, const char *db, const struct label *l, const struct jumps *jumps)
{
    char file[LINE_NAME_BYTES], cluster[17];

    snprintf(cluster, sizeof cluster, "%016" PRIx64, l->cluster);
    return record_print(
        f, json_pack(LABEL_FIELDS ", s:[I, I], s:[I, I], s:o*}",
                     "file", line_escape(db, false, file), "number", (int)l->id.number, "escaped",
                     l->id.spelling != SPELLING_PLAIN, "cluster", cluster, "life",
                     (json_int_t)l->life, "state", states[l->state], "born_us",
                     (json_int_t)l->born_us, "dropped_us", (json_int_t)l->dropped_us, "origin",
                     (json_int_t)l->origin.position.txid, (json_int_t)l->origin.position.checksum,
                     (json_int_t)l->origin.time_us, (json_int_t)l->origin_content,
                     (json_int_t)l->origin_pages, "written", l->is_written, "inherited",
                     l->is_inherited, "txids", (json_int_t)l->first_txid, (json_int_t)l->txid,
                     "gap_us", (json_int_t)l->gap_us, "skips", skips_json(l), "jumps",
                     jumps_json(jumps), "terms", (json_int_t)l->term, (json_int_t)l->seen_term,
                     "lost", (json_int_t)l->lost_us, (json_int_t)l->lost_content,
                     "strict", l->id.spelling == SPELLING_STRICT ? json_true() : NULL));
}

static bool parse_jumps(json_t *list, struct jumps *jumps)
{
    jumps->n = 0;
    for (size_t i = 0; i < json_array_size(list); i++) {
        json_int_t txid, before, after, step;

        if (json_unpack(json_array_get(list, i), "[I, I, I, I]", &txid, &before, &after, &step) != 0 ||
            !is_time(before) || !is_time(after)) {
            return false;
        }
        jumps_add(jumps, (struct jump){(uint64_t)txid, before, after, step});
    }
    return true;
}

static bool parse_skips(json_t *list, struct label *label)
{
    for (size_t i = 0; i < json_array_size(list); i++) {
        json_int_t from, to;

        if (json_unpack(json_array_get(list, i), "[I, I]", &from, &to) != 0) {
            return false;
        }
        label_add_skip(label, (struct skip){(uint64_t)from, (uint64_t)to});
    }
    return true;
}

bool label_parse(const char *record, char db[DB_NAME_MAX + 1], struct label *out,
                 struct jumps *jumps)
{
    json_t *v = record_parse(record), *list, *skips;
    json_int_t life, born, dropped, gap, origin[5], txids[2], terms[2] = {0}, lost[2] = {0};
    const char *file, *cluster, *state;
    int number, is_escaped, is_written, is_inherited, is_strict = false;
    enum line_state k = LINE_OPEN;
    bool ok = json_unpack(
                  v, LABEL_FIELDS ", s?[I, I], s?[I, I], s?b}",
                  "file", &file, "number", &number, "escaped", &is_escaped, "cluster", &cluster,
                  "life", &life, "state", &state, "born_us", &born, "dropped_us", &dropped, "origin",
                  &origin[0], &origin[1], &origin[2], &origin[3], &origin[4],
                  "written", &is_written, "inherited", &is_inherited, "txids", &txids[0], &txids[1],
                  "gap_us", &gap, "skips", &skips, "jumps", &list, "terms", &terms[0], &terms[1],
                  "lost", &lost[0], &lost[1],
                  "strict", &is_strict) == 0;
    enum spelling spelling = is_strict ? SPELLING_STRICT : ok && is_escaped ? SPELLING_ESCAPED : SPELLING_PLAIN;

    while (ok && strcmp(state, states[k]) != 0) {
        ok = ++k < LINE_STATES;
    }
    ok = ok && number > 0 && is_time(born) && is_time(dropped) && is_time(origin[2]) &&
         track_unescape(file, db) && (jumps == NULL || parse_jumps(list, jumps));
    if (ok) {
        *out = (struct label){.id = {(unsigned)number, spelling},
                              .cluster = strtoull(cluster, NULL, 16),
                              .life = (uint64_t)life,
                              .term = (uint64_t)terms[0],
                              .seen_term = (uint64_t)terms[1],
                              .state = k,
                              .born_us = born,
                              .dropped_us = dropped,
                              .origin = {{(uint64_t)origin[0], (uint64_t)origin[1]}, origin[2]},
                              .origin_content = (uint64_t)origin[3],
                              .origin_pages = (uint32_t)origin[4],
                              .is_written = is_written,
                              .is_inherited = is_inherited,
                              .first_txid = (uint64_t)txids[0],
                              .txid = (uint64_t)txids[1],
                              .lost_us = lost[0],
                              .lost_content = (uint64_t)lost[1],
                              .gap_us = gap};
        ok = is_time(gap) && parse_skips(skips, out);
    }
    json_decref(v);
    return ok;
}

/* ---- The file ------------------------------------------------------------------------------ */

int label_read(const struct line *l, struct label *out, struct jumps *jumps)
{
    char text[RECORD_MAX], db[DB_NAME_MAX + 1];
    struct label label = {0};
    size_t n = strlen(db_label(l->db));
    int rc = line_read_text(l, LINE_LABEL, text, sizeof text);

    if (rc != FLO_OK) {
        return rc;
    }
    /* Where case does not count, the folder may be that of another name. */
    if (strncmp(text, db_label(l->db), n) != 0 || text[n] != '\n' ||
        (text[n + 1] != '\0' && !label_parse(text + n + 1, db, &label, jumps))) {
        return fail_with(l->store->why, FLO_CORRUPT, "%s/" LINE_LABEL " is damaged", l->name);
    }
    label.id = l->id;
    *out = label;
    return FLO_OK;
}

static int store_label(const struct line *l, const struct label *label, const struct jumps *jumps,
                       bool replaces)
{
    char text[RECORD_MAX];
    FILE *f = fmemopen(text, sizeof text, "w");
    bool ok = f != NULL && fprintf(f, "%s\n", db_label(l->db)) > 0 &&
              label_print(f, l->db, label, jumps);

    if (f == NULL || fclose(f) != 0 || !ok) {
        return fail_with(l->store->why, FLO_NOMEM, "%s", flo_strerror(FLO_NOMEM));
    }
    return line_write_text(l, LINE_LABEL, text, replaces);
}

int label_write(const struct line *l, const struct label *label, const struct jumps *jumps)
{
    return store_label(l, label, jumps, true);
}

/* The reads around it are for servers that replace a file although they are told not to. */
int label_claim(const struct line *l, struct label *label)
{
    int rc = label_read(l, label, NULL);

    if (rc != FLO_NOTFOUND) {
        return rc;
    }
    rc = store_label(l, label, NULL, false);
    return rc == FLO_OK || rc == FLO_EXISTS ? label_read(l, label, NULL) : rc;
}

int label_read_drop(const struct line *l, struct label *label)
{
    int rc = label->state == LINE_OPEN ? line_dropped(l, &label->dropped_us) : FLO_OK;

    if (label->state == LINE_OPEN && label->dropped_us != 0) {
        label->state = LINE_DROPPED;
    }
    return rc;
}
