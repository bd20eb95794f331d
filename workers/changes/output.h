/* The worker's output: text and JSON values, cut into frames (lib/wire/changes_frame.h) and written with
 * blocking calls. A value of any size takes little memory. The first error stays in rc, and turns all later
 * calls into no-ops. */
#ifndef FLOTILLA_CHANGES_OUTPUT_H
#define FLOTILLA_CHANGES_OUTPUT_H

#include "workers/changes/differ.h"
#include "lib/wire/changes_frame.h"

struct output
{
    int fd; /* borrowed */
    int rc;
    struct changes_place place; /* before the pending bytes */
    uint64_t skip_bytes;        /* of this event, which the consumer has already */
    uint8_t pending[CHANGES_FRAME_MAX];
    uint32_t n_pending;
    struct buf frames, scratch;
};

void output_init(struct output *o, int fd);
void output_close(struct output *o);

void output_text(struct output *o, const char *text);
void output_hex(struct output *o, const uint8_t *bytes, size_t n);

/* As in workers/sql/value.h. */
void output_value(struct output *o, const struct row_value *v);
void output_integer(struct output *o, int64_t integer);

/* Always a JSON string: if the name is not UTF-8, U+FFFD stands for each byte outside ASCII. */
void output_name(struct output *o, const char *name);

/* End the event, which may be empty, at this place. */
void output_arrive(struct output *o, const struct changes_place *place);

/* A frame for the daemon, outside the stream. */
void output_note(struct output *o, int code, const char *bytes, uint32_t n);

/* Write the frames so far. Returns rc. */
int output_flush(struct output *o);

/* Write them, and then the reason why the stream ends. */
void output_fail(struct output *o, int code, const char *why);

#endif
