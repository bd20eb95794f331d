/* Events of the stream of changes, for people. A terminal obeys nothing in what is printed. */
#ifndef FLOTILLA_CLI_SHOW_H
#define FLOTILLA_CLI_SHOW_H

#include <jansson.h>
#include <stdio.h>

/* One line: "  note: updated id=7: text='tea' -> 'milk'". Long values are cut short. */
void show_change(FILE *f, json_t *change);

/* Reports a value of --table that matches no table. name may be NULL. */
void show_unknown_table(const char *name);

/* "5120", or "5118-5120" for a group; malloc'd. */
char *format_txids(json_t *event);

/* "09:41:07" in UTC, after the date unless that is today's; malloc'd. */
char *format_event_time(json_t *event);

/* "node 2, python3, pid 812 [label]", or "" if the transaction names no author; malloc'd. */
char *format_author(json_t *event);

/* "note: 3 created, 8,214 deleted; tag: 1 updated", of a summary's tables; malloc'd. */
char *format_summary(json_t *tables);

#endif
