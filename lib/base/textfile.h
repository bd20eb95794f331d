/* A small file that people write, however it was saved: UTF-8 with or without a byte-order mark,
 * UTF-16 with one, lines that end in LF, CRLF or CR. */
#ifndef FLOTILLA_TEXTFILE_H
#define FLOTILLA_TEXTFILE_H

#define TEXTFILE_ERROR_BYTES 1024

/* Its text as UTF-8, each line ended by LF; malloc'd. NULL: error is a line that names file and
 * cause, also if it has over 1 MiB or a NUL byte. at_once: refuse a pipe instead of waiting. */
char *textfile_read(const char *path, bool at_once, char error[TEXTFILE_ERROR_BYTES]);

#endif
