/* See s3_answer.h. */
#include "lib/archive/s3_answer.h"

#include <ctype.h>
#include <expat.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/base/error.h"

struct parse
{
    XML_Parser parser;
    struct s3_answer *answer;
    store_found *found;
    void *data;
    int rc;
    unsigned depth;
    char text[S3_TEXT_BYTES]; /* of the element that is open */
    size_t n;
    char key[S3_TEXT_BYTES];
    uint64_t bytes;
};

static void stop(struct parse *p, int rc)
{
    if (rc != FLO_OK && p->rc == FLO_OK) {
        p->rc = rc;
        XML_StopParser(p->parser, XML_FALSE);
    }
}

static void on_start(void *data, const char *name, const char **attributes)
{
    struct parse *p = data;

    (void)attributes;
    if (p->depth == 0) {
        snprintf(p->answer->root, sizeof p->answer->root, "%s", name);
    }
    if (++p->depth == 2) {
        p->key[0] = '\0';
        p->bytes = 0;
    }
    p->n = 0;
}

static void on_text(void *data, const char *text, int n)
{
    struct parse *p = data;

    if ((size_t)n < sizeof p->text - p->n) {
        memcpy(p->text + p->n, text, (size_t)n);
        p->n += (size_t)n;
    } else {
        stop(p, FLO_PROTOCOL);
    }
}

static void on_end(void *data, const char *name)
{
    struct parse *p = data;
    struct s3_answer *a = p->answer;
    const struct
    {
        unsigned depth;
        const char *name;
        char *to;
    } texts[] = {{2, "NextContinuationToken", a->next},
                 {2, "UploadId", a->upload},
                 {2, "Code", a->code},
                 {2, "Message", a->message},
                 {3, "Key", p->key},
                 {3, "Prefix", p->key}};

    p->text[p->n] = '\0';
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        if (p->depth == texts[i].depth && strcmp(name, texts[i].name) == 0) {
            memcpy(texts[i].to, p->text, p->n + 1);
        }
    }
    if (p->depth == 3 && strcmp(name, "Size") == 0) {
        p->bytes = strtoull(p->text, NULL, 10);
    } else if (p->depth == 2 && strcmp(name, "IsTruncated") == 0) {
        a->is_truncated = strcmp(p->text, "true") == 0;
    } else if (p->depth == 2 && p->key[0] != '\0' && p->found != NULL && p->rc == FLO_OK) {
        stop(p, p->found(p->data, p->key, p->bytes));
    }
    p->depth--;
    p->n = 0;
}

int s3_answer_parse(const void *xml, size_t n, store_found *found, void *data,
                    struct s3_answer *out)
{
    struct parse p = {
        .parser = XML_ParserCreate(NULL), .answer = out, .found = found, .data = data};
    const char *text = xml;

    memset(out, 0, sizeof *out);
    if (p.parser == NULL) {
        return FLO_NOMEM;
    }
    /* Servers send blanks to keep a slow request alive, some even before the XML declaration. */
    for (; n > 0 && isspace((unsigned char)*text); n--) {
        text++;
    }
    XML_SetUserData(p.parser, &p);
    XML_SetElementHandler(p.parser, on_start, on_end);
    XML_SetCharacterDataHandler(p.parser, on_text);
    if ((n > INT_MAX || XML_Parse(p.parser, text, (int)n, XML_TRUE) != XML_STATUS_OK) &&
        p.rc == FLO_OK) {
        p.rc = FLO_PROTOCOL;
    }
    XML_ParserFree(p.parser);
    return p.rc;
}
