/* Just enough of SQLite's tokenizer to find one's way in a CREATE statement. p is not at its NUL. */
#ifndef FLOTILLA_SQL_TOKEN_H
#define FLOTILLA_SQL_TOKEN_H

#include <stdbool.h>

/* True for white space and comments, which are tokens too. */
bool sql_token_is_blank(const char *p);

/* The quote that closes the token; 0 if it is not quoted. */
char sql_token_quote(const char *p);

const char *sql_token_end(const char *p);

#endif
