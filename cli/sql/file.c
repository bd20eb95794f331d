/* Bytes and lines of a file or a pipe. Not through stdio, because the stream must be kept alive
 * while a read would block. */
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>

#include "cli/sql/sql.h"
#include "core/error.h"

#define READ_BYTES (64u << 10)

int sql_file_open(struct sql_file *f, const char *path)
{
    /* O_NONBLOCK: open() would wait for the writer of a named pipe. */
    int fd = path != NULL ? open(path, O_RDONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK) : STDIN_FILENO;

    if (fd < 0) {
        complain("cannot open %s: %s", path, strerror(errno));
        return CLI_REFUSED;
    }
    *f = (struct sql_file){.name = path != NULL ? path : "standard input", .fd = fd};
    buf_init(&f->bytes, SQL_TEXT_MAX + READ_BYTES);
    return CLI_OK;
}

void sql_file_close(struct sql_file *f)
{
    if (f->fd != STDIN_FILENO) {
        close(f->fd);
    }
    buf_close(&f->bytes);
}

int sql_file_more(struct sql *s, struct sql_file *f)
{
    int rc = sql_wait(s, f->fd);
    ssize_t n;

    if (rc != CLI_OK) {
        return rc;
    }
    buf_consume(&f->bytes, f->at);
    f->at = 0;
    if (buf_reserve(&f->bytes, READ_BYTES) != FLO_OK) {
        complain("a line of %s has over 4 MiB; '%s import' takes whole databases", f->name,
                 cli_program);
        return CLI_REFUSED;
    }
    n = read(f->fd, f->bytes.data + f->bytes.len, READ_BYTES);
    if (n < 0 && errno != EINTR && errno != EAGAIN) {
        complain("cannot read %s: %s", f->name, strerror(errno));
        return CLI_REFUSED;
    }
    f->bytes.len += n > 0 ? (size_t)n : 0;
    f->ended = n == 0;
    return CLI_OK;
}

int sql_file_line(struct sql *s, struct sql_file *f, char **line)
{
    int rc = CLI_OK;

    *line = NULL;
    while (rc == CLI_OK && !(f->ended && f->at == f->bytes.len)) {
        size_t left = f->bytes.len - f->at;
        const char *start = left > 0 ? (char *)f->bytes.data + f->at : "";
        const char *end = memchr(start, '\n', left);

        if (end != NULL || f->ended) {
            size_t n = end != NULL ? (size_t)(end - start) : left;

            *line = must(strndup(start, n));
            f->at += n + (end != NULL);
            break;
        }
        rc = sql_file_more(s, f);
    }
    return rc;
}
