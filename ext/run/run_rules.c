/* The two rules for programs under `flotilla run`; see run.h. */
#include "ext/internal.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "lib/base/error.h"
#include "lib/format/permit.h"
#include "lib/base/this_process.h"

static struct run_permit none_given;
static struct run_permit *permit; /* NULL: none is needed */
static bool is_on;

void run_learn(void)
{
    const char *path = getenv(RUN_VARIABLE);
    void *page;
    int fd;

    is_on = path != NULL;
    if (path == NULL || path[0] == '\0' || permit != NULL) {
        return;
    }
    fd = permit_open(path);
    page = mmap(NULL, sizeof *permit, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    permit = page != MAP_FAILED ? page : &none_given;
    if (fd >= 0) {
        close(fd);
    }
}

bool run_is_on(void)
{
    return is_on;
}

int run_check_permit(struct replicated *r)
{
    static _Atomic bool has_told;

    if (permit == NULL || run_now() < permit->until) {
        return SQLITE_OK;
    }
    if (permit == &none_given && !atomic_exchange(&has_told, true)) {
        run_tell(r->path, RUN_PERMIT_UNREADABLE);
    }
    replicated_error(r, SQLITE_READONLY, "%s",
                     permit == &none_given ? RUN_PERMIT_UNREADABLE : PROGRAM_LEASE_ENDED);
    return SQLITE_READONLY;
}

uint64_t run_commit_id(const char *dir)
{
    if (permit == NULL || permit->lease == 0 || !run_lease_covers(permit, dir)) {
        return 0;
    }
    return commit_id_under_lease(permit->lease, permit->serial++);
}

/* The program has no handler for SQLite's log. */
void run_say(const struct replicated *r, const char *what)
{
    dprintf(STDERR_FILENO, "flotilla: %s%s: COMMIT of transaction %llu %s\n", db_label(r->db),
            db_ending(r->db), (unsigned long long)r->txn.commit.batch.txid, what);
}

int run_unknown(const struct replicated *r)
{
    if (is_on) {
        run_say(r, "may have succeeded. The program cannot be told that, so it is "
                   "killed. Start it again");
        run_kill(r->client.program != 0 ? (pid_t)r->client.program : this_process());
    }
    return FLOTILLA_SQLITE_UNKNOWN;
}
