/* The parts of CREATE TABLE and CREATE INDEX that no PRAGMA reports. Nothing is allocated.
 *
 *   CREATE INDEX i ON t(a, lower(b) DESC) WHERE c > 0
 *                       0  1              the tail */
#ifndef FLOTILLA_TERM_H
#define FLOTILLA_TERM_H

struct term
{
    const char *start, *end;
};

/* The definition of that column, or that term of an index. It is empty if there is none. */
struct term term_at(const char *sql, unsigned number);
struct term term_tail(const char *sql);

/* True if the name occurs in it, with or without quotes. */
bool term_mentions(struct term t, const char *name);

/* True if another SQLite may evaluate this condition differently: it uses a function, an operator that
 * applications can replace, a real number, or text outside ASCII. */
bool term_may_differ(struct term t);

#endif
