/* A log file whose disk hangs (lib/worker/log_file.h). A full pipe stands in for that disk. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>
#include <unistd.h>

#include "lib/worker/log_file.h"

#define LINE_BYTES 16
#define LINES_MAX 1000000

static const char *line(unsigned number)
{
    static char text[LINE_BYTES + 1];

    snprintf(text, sizeof text, "%15u\n", number);
    return text;
}

/* Returns how many lines were taken. stderr is the pipe afterwards. */
static unsigned write_until_refused(int pipe_fd)
{
    FILE *file = tmpfile();
    unsigned n = 0;

    assert_non_null(file);
    dup2(fileno(file), STDERR_FILENO);
    log_file_start();
    dup2(pipe_fd, STDERR_FILENO);
    fclose(file);
    while (n < LINES_MAX && log_file_write(line(n), LINE_BYTES)) {
        n++;
    }
    return n;
}

static void lines_are_refused_or_arrive_in_order(void **state)
{
    static char got[LINES_MAX][LINE_BYTES];
    int ends[2], saved = dup(STDERR_FILENO);
    size_t taken, arrived;
    FILE *in;

    (void)state;
    alarm(60); /* ends a caller that waits for the disk, or for a lost line */
    assert_int_equal(pipe(ends), 0);
    in = fdopen(ends[0], "r");
    assert_non_null(in);
    taken = write_until_refused(ends[1]);
    arrived = fread(got, LINE_BYTES, taken, in);
    dup2(saved, STDERR_FILENO);
    fclose(in);

    assert_in_range(taken, 1000, LINES_MAX - 1);
    assert_int_equal(arrived, taken);
    for (unsigned i = 0; i < taken; i++) {
        assert_memory_equal(got[i], line(i), LINE_BYTES);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(lines_are_refused_or_arrive_in_order)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
