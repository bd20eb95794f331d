/* The line that tells how far a copy is; see progress.h. */
#include "cli/base/progress.h"

#include <stdlib.h>
#include <unistd.h>

#include "cli/base/cli.h"

#define TELL_MS 250
#define ESTIMATE_MS 1000 /* earlier than that it would be a guess */

void progress_begin(struct progress *p, const char *what)
{
    *p = (struct progress){.what = what,
                           .shown = !cli_quiet && isatty(STDERR_FILENO) != 0,
                           .began_at = now_ms()};
}

/* Is it time to tell? */
static bool is_due(struct progress *p, uint64_t total)
{
    uint64_t now = now_ms();

    if (!p->shown || (cli_shows_progress && now - p->told_at < TELL_MS) || total == 0) {
        return false;
    }
    p->told_at = now;
    cli_shows_progress = true;
    return true;
}

static void tell_rest(const struct progress *p, uint64_t done, uint64_t total)
{
    uint64_t spent = p->told_at - p->began_at;

    done = done < total ? done : total;
    fprintf(stderr, ", %u%%", (unsigned)((double)done * 100 / (double)total));
    if (spent >= ESTIMATE_MS && done > 0) {
        fprintf(stderr, ", about %.0f s left",
                (double)spent / 1000 * ((double)(total - done) / (double)done));
    }
    fflush(stderr);
}

void progress_tell(struct progress *p, uint64_t done, uint64_t total)
{
    char *a, *b;

    if (!is_due(p, total)) {
        return;
    }
    a = format_bytes(done);
    b = format_bytes(total);
    fprintf(stderr, "\r\033[K%s: %s of %s", p->what, a, b);
    tell_rest(p, done, total);
    free(a);
    free(b);
}

void progress_count(struct progress *p, uint64_t done, uint64_t total,
                    uint64_t operations)
{
    if (is_due(p, total)) {
        fprintf(stderr, "\r\033[K%s: %llu operations", p->what,
                (unsigned long long)operations);
        tell_rest(p, done, total);
    }
}

void progress_databases(struct progress *p, uint64_t done, uint64_t total)
{
    if (is_due(p, total)) {
        fprintf(stderr, "\r\033[K%s: %llu of %llu databases", p->what, (unsigned long long)done,
                (unsigned long long)total);
        tell_rest(p, done, total);
    }
}

void progress_end(struct progress *p)
{
    if (p->told_at != 0) {
        erase_progress();
        p->told_at = 0;
    }
}

double progress_seconds(const struct progress *p)
{
    return (double)(now_ms() - p->began_at) / 1000;
}
