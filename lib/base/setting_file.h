/* What a settings file needs before libconfig reads it: quotes around values such as 2w or yes, and an L after
 * numbers over 32 bits, whose high bits it would drop. Lines keep their numbers. */
#ifndef FLOTILLA_SETTING_FILE_H
#define FLOTILLA_SETTING_FILE_H

#include <stdio.h>

/* Writes the next piece of the text, which must not be empty. Returns its length there. An included file gets
 * no quotes: the command leaves such a file to libconfig, and must read all that the daemon reads. */
size_t setting_file_put(FILE *out, const char *text, bool is_included);

#endif
