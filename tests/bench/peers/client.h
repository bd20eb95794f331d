/* What the client asks of each peer: a driver. One connection a process; every
 * call ends within request_ms. */
#ifndef FLOTILLA_BENCH_PEERS_CLIENT_H
#define FLOTILLA_BENCH_PEERS_CLIENT_H

#include <stdint.h>
#include <stdlib.h>

#define ROWS_MAX 16384 /* in one transaction */
#define BODY_MAX 65536

enum outcome
{
    DONE,
    REFUSED, /* nothing was written, and the same node may take it later */
    MOVED, /* nothing was written, and this node is the wrong one, or gone */
    UNKNOWN, /* it may have been written */
    FAILED
};

/* A row of "load" if its id is 0: it gets a new one. Of "point" if it has one:
 * written whether or not it is there. The body is text without quotes. */
struct row
{
    uint64_t id;
    const char *body;
};

struct driver
{
    const char *name;
    void *(*open)(const char *target); /* NULL: not now, or not this one */
    enum outcome (*write)(void *connection, const struct row *rows, unsigned n);
    enum outcome (*read)(void *connection, uint64_t id); /* of "point" */
    int (*fd)(void *connection); /* -1: no TCP */
    void (*close)(void *connection);
};

extern const struct driver driver_sqlite, driver_dqlite, driver_demo,
    driver_etcd, driver_rqlite, driver_libsql, driver_disk, driver_disk_append, driver_postgresql;

/* For -w: a driver that runs statements one at a time. One that fails rolls back. */
struct dialect
{
    enum outcome (*execute)(void *connection, const char *sql);
    const char *begin, *for_update;
};

extern const struct dialect dialect_sqlite, dialect_postgresql;

enum outcome orm_write(const struct dialect *d, void *connection, const char *work,
                       const char *body, uint64_t random);

/* What the command line says about all drivers. */
struct settings
{
    const char *extension; /* -e: flotilla.so */
    const char *synchronous; /* -s */
    bool linearizable; /* -l */
    bool explicit; /* -x */
    bool pipeline; /* -P */
    unsigned request_ms; /* -T */
};

extern struct settings settings;
extern char client_error[200]; /* why the last call did not end in DONE */

/* Sets client_error and returns the outcome. */
enum outcome client_failure(enum outcome outcome, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* A number that no other process has used, for a key. */
uint64_t client_unique(void);

/* Connects to HOST:PORT; reading and writing give up after request_ms. -1 if
 * nobody is there. */
int tcp_dial(const char *target);
bool tcp_send(int fd, const void *bytes, size_t n);

/* A text that grows; the driver's memory for a request. */
struct text
{
    char *base;
    size_t len, cap;
};

void text_clear(struct text *t);
void text_add(struct text *t, const void *bytes, size_t n);
void text_print(struct text *t, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Adds the SQL of one statement that writes n such rows, with a ? for each value. */
void text_insert(struct text *t, const struct row *rows, unsigned n);

#endif
