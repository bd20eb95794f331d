/* What libSQL's clients call one of our error codes, such as "timeout". */
#ifndef FLOTILLA_SQL_HRANA_CODE_H
#define FLOTILLA_SQL_HRANA_CODE_H

#include "lib/wire/wire.h"

/* Returns out. */
const char *hrana_code(const char *code, wire_str out);

#endif
