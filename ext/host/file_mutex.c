/* Running a function while no other thread uses a database file that is not ours yet.
 *
 * Connections that share a cache share its file, which SQLite guards with a mutex that it
 * does not hand out. It does hold that mutex while it passes sqlite3_file_control() on to the
 * file. So the file gets a gate for a moment: a copy of its methods that knows one more control.
 *
 * Other threads notice nothing, since the gate does all else as the file's own methods do. A
 * thread that opens the cache reads these without the mutex, so gates are never freed. There is
 * one for each table of methods: as a rule, one in the process. */
#include "ext/internal.h"

#include <pthread.h>
#include <stdlib.h>

#define FCNTL_RUN 0x466c6f31 /* far from SQLite's own numbers */

struct gate
{
    sqlite3_io_methods methods; /* first: what a file points to */
    const sqlite3_io_methods *under;
    struct gate *next;
};

struct call
{
    int (*run)(sqlite3_file *f, void *data);
    void *data;
    bool done;
};

/* Guards the list, and each change of a file's methods. Its holder never waits for a cache. */
static pthread_mutex_t changing = PTHREAD_MUTEX_INITIALIZER;
static struct gate *gates;

static int gate_control(sqlite3_file *f, int op, void *arg)
{
    const sqlite3_io_methods *m = __atomic_load_n(&f->pMethods, __ATOMIC_SEQ_CST);
    struct call *c = arg;
    int rc;

    if (m->xFileControl == gate_control) { /* else the gate has gone since SQLite looked */
        m = ((const struct gate *)m)->under;
    }
    if (op != FCNTL_RUN) {
        return m->xFileControl(f, op, arg);
    }
    pthread_mutex_lock(&changing);
    __atomic_store_n(&f->pMethods, m, __ATOMIC_SEQ_CST);
    rc = c->run(f, c->data);
    pthread_mutex_unlock(&changing);
    c->done = true;
    return rc;
}

static int put_gate(sqlite3_file *f)
{
    const sqlite3_io_methods *m = f->pMethods;
    struct gate *g = gates;

    while (g != NULL && g->under != m && &g->methods != m) {
        g = g->next;
    }
    if (g == NULL) {
        g = malloc(sizeof *g);
        if (g == NULL) {
            return SQLITE_NOMEM;
        }
        *g = (struct gate){.methods = *m, .under = m, .next = gates};
        g->methods.xFileControl = gate_control;
        gates = g;
    }
    __atomic_store_n(&f->pMethods, &g->methods, __ATOMIC_SEQ_CST);
    return SQLITE_OK;
}

int file_mutex_run(sqlite3 *db, const char *schema, sqlite3_file *f,
                   int (*run)(sqlite3_file *f, void *data), void *data)
{
    struct call c = {.run = run, .data = data};
    int rc;

    do { /* again, if another thread came first and removed the gate */
        pthread_mutex_lock(&changing);
        rc = replicated_is_ours(f) ? SQLITE_DONE : put_gate(f);
        pthread_mutex_unlock(&changing);
        if (rc != SQLITE_OK) {
            return rc == SQLITE_DONE ? SQLITE_OK : rc;
        }
        rc = sqlite3_file_control(db, schema, FCNTL_RUN, &c);
    } while (!c.done);
    return rc;
}
