/* What S3 answers in XML: a listing, an error, or the beginning or end of an upload in parts. */
#ifndef FLOTILLA_ARCHIVE_S3_ANSWER_H
#define FLOTILLA_ARCHIVE_S3_ANSWER_H

#include "lib/archive/store.h"

#define S3_TEXT_BYTES 2048

/* What the answer does not have is "". */
struct s3_answer
{
    char root[64]; /* the outermost element; set even if the document is unfinished */
    bool is_truncated;
    char next[S3_TEXT_BYTES]; /* the token that goes on with the listing */
    char upload[S3_TEXT_BYTES];
    char code[S3_TEXT_BYTES], message[S3_TEXT_BYTES];
};

/* found, unless NULL, gets each key and each common prefix of a listing, whole; its error ends this.
 * FLO_PROTOCOL: it is no XML, or has a text that is too long. FLO_NOMEM. */
int s3_answer_parse(const void *xml, size_t n, store_found *found, void *data,
                    struct s3_answer *out);

#endif
