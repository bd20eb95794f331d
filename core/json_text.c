/* See json_text.h. tests/unit/test_json_text.c compares it with jansson. */
#include "core/json_text.h"

#include <string.h>

#define DEPTH_MAX 32
#define KEY_BYTES 32
#define DIGITS_MAX 15 /* a double holds them exactly */

size_t json_text_plain(const char *text, size_t n)
{
    size_t i = 0;

    for (uint8_t v __attribute__((vector_size(16))); n - i >= sizeof v; i += sizeof v) {
        memcpy(&v, text + i, sizeof v);
        uint64_t stops __attribute__((vector_size(16))) = (typeof(stops))((v < ' ') | (v > '~') | (v == '"') | (v == '\\'));

        if ((stops[0] | stops[1]) != 0) {
            break;
        }
    }
    while (i < n && text[i] >= ' ' && text[i] <= '~' && text[i] != '"' && text[i] != '\\') {
        i++;
    }
    return i;
}

const char *json_text_digits(int64_t v, char room[JSON_DIGITS_BYTES])
{
    char *p = room + JSON_DIGITS_BYTES - 1;

    *p = '\0';
    for (uint64_t left = v < 0 ? -(uint64_t)v : (uint64_t)v; left > 0 || *p == '\0'; left /= 10) {
        *--p = (char)('0' + left % 10);
    }
    p[-1] = '-';
    return p - (v < 0);
}

/* A function that reads with it returns null if jansson has to read the whole text. */
struct reader
{
    const char *p, *end;
    size_t flags;
};

/* Moves behind blanks, and behind c if that follows. */
static bool take(struct reader *r, char c)
{
    while (r->p < r->end && (*r->p == ' ' || *r->p == '\n' || *r->p == '\r' || *r->p == '\t')) {
        r->p++;
    }
    return r->p < r->end && *r->p == c && r->p++ != nullptr;
}

/* Behind its first quote. */
static json_t *read_string(struct reader *r)
{
    const char *text = r->p;
    size_t plain = json_text_plain(text, (size_t)(r->end - text)), n = plain;
    bool is_raw = true;

    for (; n < (size_t)(r->end - text) && text[n] != '"'; n += text[n] == '\\' ? 2 : 1) {
        is_raw = is_raw && (uint8_t)text[n] >= ' ' && text[n] != '\\';
    }
    if (n >= (size_t)(r->end - text)) {
        return nullptr;
    }
    r->p += n + 1;
    return n == plain ? json_stringn_nocheck(text, n)
           : is_raw   ? json_stringn(text, n)
                      : json_loadb(text - 1, n + 2, r->flags | JSON_DECODE_ANY, nullptr);
}

/* A number, null, true or false. */
static json_t *read_word(struct reader *r)
{
    const char *word = r->p;
    json_int_t v = 0;
    size_t digits = 0, n;

    for (; r->p < r->end && *r->p > ' ' && *r->p != ',' && *r->p != ']' && *r->p != '}'; r->p++) {
        if (*r->p >= '0' && *r->p <= '9' && ++digits <= DIGITS_MAX) {
            v = 10 * v + (*r->p - '0');
        }
    }
    n = (size_t)(r->p - word);
    if (n == digits && n > 0 && n <= DIGITS_MAX && (*word != '0' || n == 1)) {
        return (r->flags & JSON_DECODE_INT_AS_REAL) != 0 ? json_real((double)v) : json_integer(v);
    }
    return n == 4 && memcmp(word, "null", n) == 0 ? json_null() : json_loadb(word, n, r->flags | JSON_DECODE_ANY, nullptr);
}

static json_t *read_value(struct reader *r, unsigned depth);

static bool read_member(struct reader *r, json_t *object, unsigned depth)
{
    size_t n = take(r, '"') ? json_text_plain(r->p, (size_t)(r->end - r->p)) : KEY_BYTES;
    size_t before = json_object_size(object);
    char key[KEY_BYTES] = "";

    if (n >= KEY_BYTES || r->p + n == r->end || r->p[n] != '"') {
        return false;
    }
    memcpy(key, r->p, n);
    r->p += n + 1;
    return take(r, ':') && json_object_set_new_nocheck(object, key, read_value(r, depth)) == 0 &&
           json_object_size(object) > before;
}

static json_t *read_value(struct reader *r, unsigned depth)
{
    bool is_array = take(r, '['), ok = depth < DEPTH_MAX;

    if (!is_array && !take(r, '{')) {
        return take(r, '"') ? read_string(r) : read_word(r);
    }
    json_t *v = is_array ? json_array() : json_object();

    for (bool is_first = true; ok && !take(r, is_array ? ']' : '}'); is_first = false) {
        ok = (is_first || take(r, ',')) &&
             (is_array ? json_array_append_new(v, read_value(r, depth + 1)) == 0 : read_member(r, v, depth + 1));
    }
    json_decref(ok ? nullptr : v);
    return ok ? v : nullptr;
}

json_t *json_text_read(const char *text, size_t n, size_t flags, json_error_t *error)
{
    struct reader r = {.p = text, .end = n > 0 ? text + n : text, .flags = flags};
    json_t *v = n > 0 && *text == '{' ? read_value(&r, 0) : nullptr;

    if (v != nullptr && !take(&r, '\0') && r.p == r.end) { /* only blanks follow */
        return v;
    }
    json_decref(v);
    return json_loadb(text, n, flags, error);
}
