/* See forecast.h. */
#include "lib/replica/forecast.h"

#include <string.h>
#include <xxhash.h>

#include "lib/base/sql_token.h"

#define SQL_BYTES_MAX 8192 /* that tell kinds apart */
#define RUNS_MAX 16
#define ALL UINT16_MAX
#define OFTEN (ALL * 3 / 16)
#define ALWAYS (ALL * 19 / 20) /* one run without a write falls below it */
#define THINK_UNIT_MS 4

union slot
{
    uint64_t word;
    struct
    {
        uint32_t kind;
        uint16_t share;
        uint8_t n_runs, think;
    };
};

/* Commas and signs count as values, so that the length of a list makes no difference. */
static bool is_value(char first)
{
    return (first >= '0' && first <= '9') || first == '\'' || first == '?' || first == '$' || first == ',' ||
           first == '-';
}

uint32_t forecast_kind(const char *sql)
{
    const char *first = sql_first_word(sql);
    uint64_t hash = 0;

    for (const char *p = first, *end; *p != '\0' && *p != ';' && p - first < SQL_BYTES_MAX; p = sql_skip(end)) {
        end = sql_token_end(p);
        if (!is_value(*p)) {
            hash = XXH3_64bits_withSeed(p, (size_t)(end - p), hash);
        }
    }
    return (uint32_t)hash | 1u << 31;
}

uint32_t forecast_recall_kind(struct forecast_memos *m, const char *sql)
{
    uint64_t hash = XXH3_64bits(sql, strlen(sql)), i = hash % FORECAST_MEMOS;
    uint32_t text = (uint32_t)(hash >> 32) | 1;

    if (m->texts[i] != text) {
        m->texts[i] = text;
        m->kinds[i] = forecast_kind(sql);
    }
    return m->kinds[i];
}

static _Atomic uint64_t *find(_Atomic uint64_t *set, uint32_t kind, union slot *found)
{
    for (unsigned i = 0; i < FORECAST_WAYS; i++) {
        found->word = set[i];
        if (found->kind == kind) {
            return &set[i];
        }
    }
    return NULL;
}

static _Atomic uint64_t *set_of(struct forecasts *f, uint32_t kind)
{
    return f->slots[kind % FORECAST_SETS];
}

/* A store makes the file's page dirty, so a steady kind makes none. */
static void count_run(_Atomic uint64_t *place, union slot s, int share)
{
    s.n_runs = (uint8_t)(s.n_runs < RUNS_MAX ? s.n_runs + 1 : RUNS_MAX);
    s.share = (uint16_t)(s.share + (share - s.share) / s.n_runs);
    if (*place != s.word) {
        *place = s.word;
    }
}

struct forecast forecast_of(struct forecasts *f, uint32_t kind)
{
    union slot s;

    if (find(set_of(f, kind), kind, &s) == NULL) {
        return (struct forecast){WRITES_NEVER, 0};
    }
    return (struct forecast){s.share >= ALWAYS ? WRITES_ALWAYS : s.share >= OFTEN ? WRITES_OFTEN : WRITES_RARELY,
                             (unsigned)s.think * THINK_UNIT_MS};
}

void forecast_wrote(struct forecasts *f, uint32_t kind, unsigned think_ms, unsigned dice)
{
    unsigned think = think_ms / THINK_UNIT_MS < UINT8_MAX ? think_ms / THINK_UNIT_MS : UINT8_MAX;
    union slot s;
    _Atomic uint64_t *set = set_of(f, kind), *place = find(set, kind, &s);

    if (place == NULL) {
        place = find(set, 0, &s);
        s = (union slot){.kind = kind};
    }
    s.think = (uint8_t)(think >= s.think ? think : s.think * 7u / 8);
    count_run(place != NULL ? place : &set[dice % FORECAST_WAYS], s, ALL);
}

void forecast_only_read(struct forecasts *f, uint32_t kind)
{
    union slot s;
    _Atomic uint64_t *place = find(set_of(f, kind), kind, &s);

    if (place != NULL) {
        count_run(place, s, 0);
    }
}

void forecast_waited_in_vain(struct forecasts *f, uint32_t kind)
{
    union slot s;
    _Atomic uint64_t *place = find(set_of(f, kind), kind, &s);

    if (place != NULL) {
        s.share /= 2;
        count_run(place, s, 0);
    }
}
