/* Bytes and lines of a file or a pipe. Not through stdio, because the stream must be kept alive
 * while a read would block. */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <string.h>
#include <unistd.h>

#include "cli/sql/sql.h"

#define LOOK_BYTES 4 /* at the start, which tell the encoding */

int sql_file_open(struct sql_file *f, const char *path, const char *encoding)
{
    /* O_NONBLOCK: open() would wait for the writer of a named pipe. */
    int fd = path != NULL ? open(path, O_RDONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK) : STDIN_FILENO;

    if (fd < 0) {
        complain("cannot open %s: %s", path, strerror(errno));
        return CLI_REFUSED;
    }
    *f = (struct sql_file){.name = path != NULL ? path : "standard input", .fd = fd, .encoding = encoding};
    buf_init(&f->raw, SIZE_MAX);
    buf_init(&f->bytes, SIZE_MAX);
    return CLI_OK;
}

void sql_file_close(struct sql_file *f)
{
    if (f->fd != STDIN_FILENO) {
        close(f->fd);
    }
    if (f->converts) {
        iconv_close(f->converter);
    }
    buf_close(&f->raw);
    buf_close(&f->bytes);
}

/* ---- Encodings ------------------------------------------------------------------------------- */

static bool begins_with(const struct buf *b, const char *bytes)
{
    return b->len >= strlen(bytes) && memcmp(b->data, bytes, strlen(bytes)) == 0;
}

static bool is_kept(const struct sql_file *f)
{
    return f->encoding != NULL && strcmp(f->encoding, SQL_AS_IT_IS) == 0;
}

static int look_at_start(struct sql_file *f)
{
    bool may_be_utf16 = f->encoding == NULL || strncasecmp(f->encoding, "UTF-16", 6) == 0;

    if (may_be_utf16 && (begins_with(&f->raw, "\xff\xfe") || begins_with(&f->raw, "\xfe\xff"))) {
        f->encoding = "UTF-16";
    } else if (!is_kept(f) && begins_with(&f->raw, SQL_BOM)) {
        f->encoding = NULL; /* the file says that it is UTF-8 */
    }
    if (f->encoding == NULL || is_kept(f)) {
        return CLI_OK;
    }
    f->converter = iconv_open("UTF-8", f->encoding);
    f->converts = (intptr_t)f->converter != -1;
    if (!f->converts) {
        complain("cannot read %s as %s; 'iconv -l' lists this machine's encodings", f->name, f->encoding);
    }
    return f->converts ? CLI_OK : CLI_REFUSED;
}

/* A character that a read has cut stays in raw. */
static int convert(struct sql_file *f)
{
    char *from = (char *)f->raw.data;
    size_t left = f->raw.len;
    int error;

    do {
        char chunk[4096], *to = chunk;
        size_t room = sizeof chunk;

        error = iconv(f->converter, &from, &left, &to, &room) == (size_t)-1 ? errno : 0;
        if (error == 0 && f->ended) { /* some encodings hold a letter back until its accents have come */
            error = iconv(f->converter, NULL, NULL, &to, &room) == (size_t)-1 ? errno : 0;
        }
        sql_append(&f->bytes, chunk, sizeof chunk - room);
    } while (error == E2BIG);
    buf_consume(&f->raw, f->raw.len - left);
    if (error != 0 && (error != EINVAL || f->ended)) {
        complain("%s is not valid %s; save it as UTF-8", f->name, f->encoding);
        return CLI_REFUSED;
    }
    return CLI_OK;
}

/* UTF-16 without its mark can pass for UTF-8, but has a NUL byte by the end of its first line. So
 * have UTF-32, workbooks and databases. */
static bool begins_as_text(const struct buf *b)
{
    const char *text = (const char *)b->data;

    return b->len == 0 || strlen(text) == b->len || strlen(text) > strcspn(text, "\r\n") + 1;
}

static int decode(struct sql_file *f)
{
    int rc = f->has_begun ? CLI_OK : look_at_start(f);

    if (f->converts) {
        rc = convert(f);
    } else {
        sql_append(&f->bytes, (char *)f->raw.data, f->raw.len);
        f->raw.len = 0;
    }
    if (rc == CLI_OK && !f->has_begun && !is_kept(f) && !begins_as_text(&f->bytes)) {
        complain("%s has a NUL byte at its start, so it is neither UTF-8 text nor UTF-16 with a byte-order "
                 "mark; save it as UTF-8 text, or a workbook as CSV. '.import --encoding' reads other encodings", f->name);
        rc = CLI_REFUSED;
    }
    if (!f->has_begun && begins_with(&f->bytes, SQL_BOM)) {
        f->at = strlen(SQL_BOM);
    }
    f->has_begun = true;
    return rc;
}

/* ---- Reading --------------------------------------------------------------------------------- */

int sql_file_more(struct sql *s, struct sql_file *f)
{
    static char chunk[SQL_READ_BYTES];
    int rc = sql_wait(s, f->fd, POLLIN);
    ssize_t n;

    if (rc != CLI_OK) {
        return rc;
    }
    buf_consume(&f->bytes, f->at);
    f->at = 0;
    if (f->bytes.len > SQL_TEXT_MAX) {
        complain("a line of %s is over 96 MiB; to load a whole database, use '%s import'",
                 f->name, cli_program);
        return CLI_REFUSED;
    }
    n = read(f->fd, chunk, sizeof chunk);
    if (n < 0 && errno != EINTR && errno != EAGAIN) {
        complain("cannot read %s: %s", f->name, strerror(errno));
        return CLI_REFUSED;
    }
    sql_append(&f->raw, chunk, n > 0 ? (size_t)n : 0);
    f->ended = n == 0;
    if (!f->has_begun && !f->ended && f->raw.len < LOOK_BYTES && memchr(f->raw.data, '\n', f->raw.len) == NULL) {
        return CLI_OK;
    }
    return decode(f);
}

char *sql_file_line(struct sql_file *f, size_t *n)
{
    size_t left = f->bytes.len - f->at;
    char *start, *end;

    if (left == 0) {
        return NULL;
    }
    start = (char *)f->bytes.data + f->at;
    end = memchr(start + f->searched, '\n', left - f->searched);
    if (end == NULL && !f->ended) {
        f->searched = left;
        return NULL;
    }
    *n = end != NULL ? (size_t)(end - start) : left;
    f->at += *n + (end != NULL);
    f->searched = 0;
    *n -= *n > 0 && start[*n - 1] == '\r';
    f->line_end = end == NULL ? "" : start[*n] == '\r' ? "\r\n" : "\n";
    start[*n] = '\0';
    return start;
}
