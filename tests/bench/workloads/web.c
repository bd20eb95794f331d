/* A web site with posts and comments, and its job queue. */
#include <unistd.h>

#include "tests/bench/workloads/works.h"

#define THINK_US 500

static void read_user_and_post(long post)
{
    work_read();
    QUERY("SELECT comments, body FROM post WHERE id = $1", post);
}

/* On SQLite the count is the one that was read, so that the check finds a lost update. */
static bool comment(unsigned think_us)
{
    long post = skewed(1023, 1, POSTS);

    read_user_and_post(post);
    if (think_us > 0) {
        usleep(think_us);
    }
    if (sql_is_sqlite()) {
        QUERY("UPDATE post SET comments = $2 WHERE id = $1", post, cell[0][0] + 1);
    } else {
        QUERY("UPDATE post SET comments = comments + 1 WHERE id = $1", post);
    }
    QUERY("INSERT INTO comment(post, person, body) VALUES ($1, $2, "
          "'a remark of about the length that people leave below a post')", post, pick(1, USERS));
    sql_run("COMMIT");
    return true;
}

static bool page(void)
{
    long post = skewed(1023, 1, POSTS);

    for (int i = 0; i < 4; i++) {
        read_user_and_post(i > 0 ? pick(1, POSTS) : post);
    }
    QUERY("SELECT c.id, name, body FROM comment c JOIN person p ON p.id = person WHERE post = $1 "
          "ORDER BY c.id DESC LIMIT 10", post);
    QUERY("SELECT id, comments FROM post WHERE id <= $1 ORDER BY id DESC LIMIT 20", post);
    return false;
}

bool work_read(void)
{
    QUERY("SELECT id, name FROM person WHERE id = $1", pick(1, USERS));
    return false;
}

bool work_web(void)
{
    if (pick(1, 10) > 1) {
        return page();
    }
    sql_begin_write();
    return comment(0);
}

bool work_synced(void)
{
    sql_run("SELECT flotilla_sync()");
    return work_web();
}

bool work_mixed(void)
{
    sql_run("BEGIN");
    read_user_and_post(pick(1, POSTS));
    sql_run("COMMIT");
    sql_run("BEGIN");
    return comment(THINK_US);
}

bool work_fresh(void)
{
    sql_reopen();
    sql_run("BEGIN");
    return comment(THINK_US);
}

bool work_stale(void)
{
    long value = pick(1, 1 << 30);

    sql_use(0);
    QUERY("UPDATE person SET seen = $1 WHERE id = 1", value);
    sql_use((unsigned)pick(1, SQL_CONNECTIONS - 1));
    sql_run("SELECT seen FROM person WHERE id = 1");
    is_refused = cell[0][0] != value;
    return false;
}

bool work_queue(void)
{
    QUERY("INSERT INTO job(state, claims, payload) VALUES (0, 0, 'send the weekly letter to customer ' || $1)",
          pick(1, USERS));
    if (sql_query("UPDATE job SET state = 1, claims = claims + 1 WHERE id = (SELECT id FROM job WHERE state = 0 "
                  "ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id, payload", 0, NULL) == 0) {
        return false;
    }
    QUERY("UPDATE job SET state = 2 WHERE id = $1", cell[0][0]);
    return true;
}
