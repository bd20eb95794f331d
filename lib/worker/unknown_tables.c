/* See unknown_tables.h. */
#include "lib/worker/unknown_tables.h"

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

void unknown_tables_take(struct unknown_tables *u, struct wire_blob bytes)
{
    u->n_bytes = 0;
    if (bytes.len > 0 && bytes.len <= sizeof u->names && bytes.data[bytes.len - 1] == '\0') {
        u->n_bytes = bytes.len;
        memcpy(u->names, bytes.data, bytes.len);
    }
}

char *unknown_tables_member(const struct unknown_tables *u)
{
    json_t *list = json_array();
    char *text, *member = NULL;

    for (const char *t = u->names; t < u->names + u->n_bytes; t += strlen(t) + 1) {
        json_t *name = json_string(t);

        json_array_append_new(list, name != NULL ? name : json_string("\ufffd"));
    }
    text = json_dumps(list, JSON_COMPACT);
    if (text != NULL && asprintf(&member, ",\"unknown_tables\":%s", text) < 0) {
        member = NULL;
    }
    free(text);
    json_decref(list);
    return member;
}
