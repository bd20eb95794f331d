/* See textfile.h. */
#include "lib/base/textfile.h"

#include <errno.h>
#include <fcntl.h>
#include <iconv.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/base/fileio.h"

#define FILE_BYTES_MAX (1 << 20)
#define TEXT_BYTES_MAX (FILE_BYTES_MAX / 2 * 3) /* two bytes of UTF-16 become at most three */

/* Returns NULL, or why it cannot be read. bytes has room for one more than FILE_BYTES_MAX. */
static const char *read_bytes(const char *path, bool at_once, char *bytes, size_t *n)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | (at_once ? O_NONBLOCK : 0));
    const char *why = NULL;
    struct stat st;
    ssize_t got = 0;

    if (fd < 0) {
        return strerror(errno);
    }
    if (at_once && (fstat(fd, &st) != 0 || !S_ISREG(st.st_mode))) {
        why = "it is not a file";
    } else if ((got = read_all(fd, bytes, FILE_BYTES_MAX + 1)) < 0) {
        why = strerror(errno);
    } else if (got > FILE_BYTES_MAX) {
        why = "it is larger than 1 MiB: is it the right file?";
    }
    close(fd);
    *n = (size_t)got;
    return why;
}

/* Returns NULL, or why the n bytes cannot be converted. n becomes the length of text. */
static const char *decode(char *bytes, size_t *n, char *text)
{
    size_t mark = strncmp(bytes, "\xef\xbb\xbf", 3) == 0 ? 3 : 0, room = TEXT_BYTES_MAX;
    iconv_t converter;
    bool is_valid;

    if (strncmp(bytes, "\xff\xfe", 2) != 0 && strncmp(bytes, "\xfe\xff", 2) != 0) {
        *n -= mark;
        memcpy(text, bytes + mark, *n);
        return NULL;
    }
    converter = iconv_open("UTF-8", "UTF-16");
    if ((intptr_t)converter == -1) {
        return "this machine's iconv cannot convert UTF-16: save the file as UTF-8 text";
    }
    is_valid = iconv(converter, &bytes, n, &text, &room) != (size_t)-1;
    iconv_close(converter);
    *n = TEXT_BYTES_MAX - room;
    return is_valid ? NULL : "it is not valid UTF-16: save the file as UTF-8 text";
}

static unsigned line_of(const char *text, const char *at)
{
    unsigned line = 1;

    for (; text < at; text++) {
        line += *text == '\n';
    }
    return line;
}

char *textfile_read(const char *path, bool at_once, char error[TEXTFILE_ERROR_BYTES])
{
    char *bytes = calloc(1, FILE_BYTES_MAX + 1), *text = calloc(1, TEXT_BYTES_MAX + sizeof "\n");
    size_t n = 0;
    const char *why = bytes != NULL && text != NULL ? read_bytes(path, at_once, bytes, &n) : "out of memory";

    if (why == NULL) {
        why = decode(bytes, &n, text);
    }
    free(bytes);
    if (why != NULL) {
        snprintf(error, TEXTFILE_ERROR_BYTES, "%s: cannot read it: %s", path, why);
        free(text);
        return NULL;
    }
    for (char *cr = text; (cr = memchr(cr, '\r', n - (size_t)(cr - text))) != NULL; cr++) {
        *cr = cr[1] == '\n' ? ' ' : '\n';
    }
    if (strlen(text) != n) {
        snprintf(error, TEXTFILE_ERROR_BYTES,
                 "%s:%u: there is a NUL byte: save the file as UTF-8 text", path,
                 line_of(text, text + strlen(text)));
        free(text);
        return NULL;
    }
    if (n > 0 && text[n - 1] != '\n') {
        text[n] = '\n';
    }
    return text;
}
