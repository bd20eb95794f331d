/* For test_connections.py: threads that share a cache load the extension at the same moment, as a
 * pool of connections does it. Python cannot: it holds its own lock while it loads.
 *
 *   one_cache DATABASE EXTENSION ROUNDS
 *
 * Each round is a new process. Each of its threads inserts its number into t: the numbers of all
 * rounds count up from 0. In every other round, the threads read before they load. */
#include <pthread.h>
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#define THREADS 4
#define ROUND_S 60

static const char *database, *extension;
static pthread_barrier_t together;

static void check(sqlite3 *db, int rc, const char *what)
{
    if (rc != SQLITE_OK) {
        fprintf(stderr, "%s: %d, %s\n", what, rc, sqlite3_errmsg(db));
        _exit(1);
    }
}

/* SQLITE_LOCKED: another thread of the cache writes. SQLITE_BUSY: one is still in a read that
 * began before the extension was loaded. */
static void execute(sqlite3 *db, const char *sql, bool some_read_first)
{
    int rc;

    while ((rc = sqlite3_exec(db, sql, NULL, NULL, NULL)) == SQLITE_LOCKED ||
           (rc == SQLITE_BUSY && some_read_first)) {
        usleep(200);
    }
    check(db, rc, sql);
}

static void *insert(void *arg)
{
    long number = *(const long *)arg;
    bool reads_first = number / THREADS % 2 == 1;
    char sql[64], *error = NULL;
    sqlite3 *db = NULL;
    int rc = sqlite3_open_v2(database, &db, SQLITE_OPEN_READWRITE | SQLITE_OPEN_SHAREDCACHE, NULL);

    check(db, rc, "open");
    sqlite3_busy_timeout(db, ROUND_S * 1000);
    sqlite3_enable_load_extension(db, 1);
    pthread_barrier_wait(&together);
    if (reads_first) {
        execute(db, "SELECT count(*) FROM t", true);
    }
    rc = sqlite3_load_extension(db, extension, NULL, &error);
    check(db, rc, error != NULL ? error : "load");
    snprintf(sql, sizeof sql, "INSERT INTO t VALUES (%ld)", number);
    execute(db, sql, reads_first);
    check(db, sqlite3_close(db), "close");
    return NULL;
}

static void run_round(long round)
{
    pthread_t threads[THREADS];
    long numbers[THREADS];

    alarm(ROUND_S);
    pthread_barrier_init(&together, NULL, THREADS);
    for (int i = 0; i < THREADS; i++) {
        numbers[i] = round * THREADS + i;
        if (pthread_create(&threads[i], NULL, insert, &numbers[i]) != 0) {
            _exit(1);
        }
    }
    for (int i = 0; i < THREADS; i++) {
        pthread_join(threads[i], NULL);
    }
    _exit(0);
}

int main(int argc, char **argv)
{
    if (argc != 4) {
        fprintf(stderr, "usage: one_cache DATABASE EXTENSION ROUNDS\n");
        return 2;
    }
    database = argv[1];
    extension = argv[2];
    for (long round = 0; round < strtol(argv[3], NULL, 10); round++) {
        pid_t pid = fork();
        int status = -1;

        if (pid == 0) {
            run_round(round);
        }
        if (pid < 0 || waitpid(pid, &status, 0) != pid || status != 0) {
            fprintf(stderr, "round %ld: wait status %#x\n", round, (unsigned)status);
            return 1;
        }
    }
    return 0;
}
