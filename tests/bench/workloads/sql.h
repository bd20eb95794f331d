/* Prepared statements on SQLite or PostgreSQL, written in PostgreSQL's dialect. All values are integers. */
#ifndef FLOTILLA_BENCH_WORKLOADS_SQL_H
#define FLOTILLA_BENCH_WORKLOADS_SQL_H

enum { SQL_CONNECTIONS = 3, SQL_ROWS = 32, SQL_COLUMNS = 3 };

/* The beginning of the last result. */
extern long cell[SQL_ROWS][SQL_COLUMNS];

/* "Database is locked": all statements are skipped until sql_recover(). Any other error ends the program. */
extern bool is_refused;

/* Choose the connection for what follows; 0 at first. */
void sql_use(unsigned connection);

/* A file: or postgresql: URI, which is borrowed. */
void sql_open(const char *target);
void sql_reopen(void);
bool sql_is_sqlite(void);

/* Returns the number of rows. A statement is known by the address of its text. */
int sql_query(const char *sql, int n, const long *values);
#define QUERY(sql, ...) sql_query(sql, sizeof((long[]){__VA_ARGS__}) / sizeof(long), (long[]){__VA_ARGS__})

void sql_run(const char *sql);
void sql_begin_write(void);
void sql_recover(void);

#endif
