/* Just enough of SQLite's tokenizer to find one's way in a statement. Nothing is allocated.
 *
 * White space, comments and byte order marks are *blank* tokens. */
#ifndef FLOTILLA_SQL_TOKEN_H
#define FLOTILLA_SQL_TOKEN_H

bool sql_token_is_blank(const char *p);

/* The quote that closes the token; 0 if it is not quoted. */
char sql_token_quote(const char *p);

/* Behind the token at p; p itself at the end of the text. */
const char *sql_token_end(const char *p);

/* The same for text that comes line by line. *open is 0 between tokens. If the text ends inside a token, it
 * becomes the missing quote, or '*' for a block comment, and the next call continues that token. */
const char *sql_token_continue(const char *p, char *open);

/* The first token that is not blank. */
const char *sql_skip(const char *text);

/* The same behind the token at p. */
const char *sql_next(const char *p);

/* Also skips empty statements. */
const char *sql_first_word(const char *text);

/* Does the text at p begin with these words, in any case? They are separated by single spaces. */
bool sql_is(const char *p, const char *words);

/* May this statement be an INSERT, UPDATE or DELETE? */
bool sql_changes_rows(const char *statement);

#endif
