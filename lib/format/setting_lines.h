/* The cluster's settings as text: a line NAME=VALUE for each. Manifests and SETTING_LINES_FILE have this text.
 *
 * A change is one such line without its newline, or only NAME to remove it. It is valid if and only if NAME
 * consists of a-z and _, and the whole is plain text (plain_text.h) that fits SETTING_CHANGE_BYTES. */
#ifndef FLOTILLA_SETTING_LINES_H
#define FLOTILLA_SETTING_LINES_H

#define SETTING_LINES_FILE "flotilla.id.settings" /* for a node's start, before it has replayed the log */
#define SETTING_LINES_BYTES 4096
#define SETTING_CHANGE_BYTES 576

bool setting_change_valid(const char *change);

/* The change must be valid. False: the result would not fit, and the lines are as before. */
bool setting_lines_change(char lines[SETTING_LINES_BYTES], const char *change);

/* The value, in out. NULL: there is no such line. */
const char *setting_lines_find(const char *lines, const char *name, char out[SETTING_CHANGE_BYTES]);

#endif
