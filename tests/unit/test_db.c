/* A database between raft and its replica (daemon/db/db.h): a real replica, and a
 * worker whose jobs run when the test says so. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <sqlite3.h>
#include <string.h>

#include "lib/base/error.h"
#include "lib/format/posfile.h"
#include "lib/replica/replica.h"
#include "daemon/db/backup.h"
#include "daemon/db/repair/resync.h"
#include "daemon/db/repair/scrub.h"
#include "daemon/members/read_index.h"
#include "daemon/members/peers.h"
#include "daemon/db/log/db_lack.h"
#include "tests/unit/commits.h"
#include "tests/unit/fake_worker.h"

/* What raft committed comes to be in the replica. */
static void test_committed_is_applied(void **state)
{
    struct fixture *f = *state;

    commit_first(f->db);
    assert_false(is_current(f->db));
    run_all(f->db);
    assert_true(is_current(f->db));
    assert_int_equal(f->db->applied.txid, 1);
}

/* A snapshot of raft that is ahead of the replica means resync, also when it
 * comes while a job applies what was committed before: no later transaction
 * need come to show it. */
static void test_snapshot_during_apply(void **state)
{
    struct fixture *f = *state;

    commit_first(f->db);
    assert_int_equal(f->db->use.owner, DB_FOR_APPLY);
    db_restored(f->db, (struct position){5, 0x1234}, 1, 4096);
    run_all(f->db);
    assert_int_equal(f->db->state, DB_IS_DESYNCED);
    assert_string_equal(f->db->why, "log compacted");
}

/* The same when it comes before the files are open: it is not called damage. */
static void test_snapshot_before_open(void **state)
{
    struct fixture *f = *state;
    struct db *db;

    assert_int_equal(db_create_at(f->n, "other", (struct life){0, LIFE_AT_LATEST}, &db), FLO_OK);
    db_restored(db, (struct position){5, 0x1234}, 1, 4096);
    run_all(db);
    assert_int_equal(db->state, DB_IS_DESYNCED);
    assert_string_equal(db->why, "log compacted");
    end_db(db);
}

/* The same when nothing is being applied. */
static void test_snapshot_at_rest(void **state)
{
    struct fixture *f = *state;

    commit_first(f->db);
    run_all(f->db);
    db_restored(f->db, (struct position){5, 0x1234}, 1, 4096);
    assert_int_equal(f->db->state, DB_IS_DESYNCED);
    assert_string_equal(f->db->why, "log compacted");
}

/* A snapshot also means resync after the leader has sent records ahead of a lock grant that never came. */
static void test_snapshot_after_a_lost_grant(void **state)
{
    struct fixture *f = *state;
    struct txn_builder b;
    struct record rec;

    commit_first(f->db);
    run_all(f->db);
    make_next(f->db, f->db->fsm, &b);
    assert_int_equal(record_decode(b.records[0].data, b.records[0].len, &rec), FLO_OK);
    db_learn(f->db, &rec, b.records[0].data, b.records[0].len);
    txn_builder_close(&b);
    db_restored(f->db, (struct position){5, 0x1234}, 1, 4096);
    db_retry(f->db);
    run_all(f->db);
    assert_int_equal(f->db->state, DB_IS_DESYNCED);
    assert_string_equal(f->db->why, "log compacted");
}

/* One that is ahead only by transactions that changed nothing needs no source. */
static void test_snapshot_of_the_same_content(void **state)
{
    struct fixture *f = *state;

    commit_first(f->db);
    run_all(f->db);
    db_restored(f->db, (struct position){3, f->db->applied.checksum}, 1, 4096);
    run_all(f->db);
    assert_true(is_current(f->db));
    assert_int_equal(f->db->applied.txid, 3);
}

/* A forced resync that finds no source gives up nothing. The node counts again after a sync. */
static void test_forced_resync_without_a_source(void **state)
{
    struct fixture *f = *state;

    commit_first(f->db);
    commit_next(f->db);
    db_order_resync(f->db, "forced");
    db_ring_drop(f->db);
    run_all(f->db);
    db_retry(f->db);
    run_all(f->db);
    assert_true(is_current(f->db));
    dbs_lack_tick(f->n);
    assert_int_equal(f->db->row->pages, PAGES_LACKING);
    assert_true(fake_worker_run(&f->n->background) && fake_worker_end(&f->n->background));
    assert_int_equal(f->db->row->pages, PAGES_HERE);
}

/* A full queue drops no record that the node was counted for. */
static void test_counted_records_stay(void **state)
{
    struct fixture *f = *state;

    f->n->settings.replica_queue_bytes = f->n->settings.max_transaction_bytes = 1;
    f->n->gate->counted_index = 1;
    commit_first(f->db);
    run_all(f->db);
    assert_true(is_current(f->db));
    f->n->gate->counted_index = 0;
    commit_next(f->db);
    assert_string_equal(f->db->why, "fell behind");
    assert_int_equal(f->db->row->pages, PAGES_LACKING);
}

/* A node that returns gets the log faster than it applies it. */
static void test_a_whole_log_may_wait(void **state)
{
    struct fixture *f = *state;

    f->n->settings.replica_queue_bytes = f->n->settings.max_transaction_bytes = 1;
    f->n->settings.snapshot_bytes = 1 << 20;
    commit_first(f->db);
    while (f->db->pending.bytes < 7 << 20) {
        struct txn_builder b;

        make_long(f->db, f->db->fsm, &b);
        for (size_t i = 0; i < b.n_records; i++) {
            commit_part(f->db, &b, i);
        }
        txn_builder_close(&b);
        assert_int_equal(f->db->state, DB_IS_GOOD);
    }
}

/* Writes wait for this node, and a client has the files. Only the right position, on the disk, ends the lack.
 * Otherwise a program that waits for its commit must give way. */
static void test_held_files_count_or_give_way(void **state)
{
    struct fixture *f = *state;
    struct db *db = f->db;
    char pos[DB_PATH_BYTES];

    commit_first(db);
    run_all(db);
    assert_true(position_equal(replica_sync_held(f->dir, "app"), db->fsm));
    db_lack(db);
    db->state = DB_IS_OPENING;
    f->n->view.id = f->n->lack.n_databases = 1;
    db_held_synced(db, (struct position){0});
    db_held_synced(db, (struct position){db->fsm.txid, db->fsm.checksum + 1});
    dbs_lack_tick(f->n);
    assert_false(db_blocks_commits(db));
    f->loop.time += 10000;
    dbs_lack_tick(f->n);
    assert_true(db_blocks_commits(db));
    db_held_synced(db, db->fsm);
    dbs_lack_tick(f->n);
    assert_int_equal(db->row->pages, PAGES_HERE);
    assert_false(db_blocks_commits(db));
    db->state = DB_IS_GOOD;

    db_path(pos, f->dir, "app", "-pos");
    posfile_note_lost(pos, FLO_IO);
    assert_int_equal(replica_sync_held(f->dir, "app").txid, 0);
}

/* A snapshot of the position that the replica has, with another checksum: one of the
 * two is wrong, and it is not the cluster. */
static void test_snapshot_of_another_content(void **state)
{
    struct fixture *f = *state;

    commit_first(f->db);
    run_all(f->db);
    db_restored(f->db, f->db->applied, 1, 4096);
    assert_int_equal(f->db->state, DB_IS_GOOD);
    db_restored(f->db, (struct position){1, 0x1234}, 1, 4096);
    assert_int_equal(f->db->state, DB_IS_DESYNCED);
    assert_string_equal(f->db->why, "diverged");
    assert_true(f->db->entry.strayed);
}

/* The log has another transaction of the replica's txid, or goes on from another one: what this
 * replica has may be nowhere else, and is set aside. */
static void test_contradicted_by_the_log(void **state)
{
    struct fixture *f = *state;

    for (int beyond = 0; beyond <= 1; beyond++) {
        struct txn_builder b;
        struct record rec;
        struct position one;
        if (beyond == 0) {
            commit_first(f->db);
        }
        run_all(f->db);
        one = f->db->fsm;
        commit_next(f->db);
        run_all(f->db);
        assert_int_equal(f->db->applied.txid, one.txid + 1);
        if (beyond == 0) {
            db_restored(f->db, one, 1, 4096); /* the log begins again */
        } else {
            f->db->fsm.checksum ^= 1;
        }
        assert_int_equal(f->db->state, DB_IS_GOOD);
        make_next(f->db, f->db->fsm, &b);
        assert_int_equal(record_decode(b.records[0].data, b.records[0].len, &rec), FLO_OK);
        rec.after ^= 1;
        commit_record(f->db, &rec, b.records[0].data, b.records[0].len);
        run_all(f->db);
        assert_int_equal(f->db->state, DB_IS_DESYNCED);
        assert_true(f->db->entry.strayed);
        txn_builder_close(&b);
        f->db->state = DB_IS_GOOD; /* as if it had been repaired */
        f->db->fsm = f->db->applied;
        db_moved(f->db);
        assert_false(f->db->entry.strayed);
    }
}

/* A page was damaged before the leader sealed the entry: all nodes have it so, and go
 * on; but for the one whose client wrote it they need the page from there. */
static void test_page_that_cannot_be_unpacked(void **state)
{
    struct fixture *f = *state;
    struct txn_builder b;
    struct record rec;

    commit_first(f->db);
    run_all(f->db);
    make_next(f->db, f->db->fsm, &b);
    assert_int_equal(
        record_decode(b.records[0].data, b.records[0].len, &rec), FLO_OK);
    memset((uint8_t *)rec.images.data + 16, 0xff, 4); /* behind its header */
    commit_record(f->db, &rec, b.records[0].data, b.records[0].len);
    run_all(f->db);
    assert_int_equal(f->db->state, DB_IS_DESYNCED);
    assert_string_equal(f->db->why, "diverged");
    assert_false(f->db->entry.strayed); /* it was at the right place */
    txn_builder_close(&b);
}

/* Nothing else would have it applied, if no further transaction came. */
static void test_empty_database_that_somebody_locks(void **state)
{
    struct fixture *f = *state;
    struct db *db = f->db;
    char path[64];
    sqlite3 *other;

    snprintf(path, sizeof path, "%s/app.db", f->dir);
    assert_int_equal(sqlite3_open(path, &other), SQLITE_OK);
    assert_int_equal(sqlite3_exec(other, "BEGIN EXCLUSIVE", NULL, NULL, NULL),
                     SQLITE_OK);
    commit_first(db);
    run_all(db);
    assert_int_equal(db->applied.txid, 0);
    assert_int_equal(sqlite3_close(other), SQLITE_OK);
    db->retry_at = db->retry_at != 0 ? 1 : 0; /* a second has passed */
    db_retry(db);
    run_all(db);
    assert_true(is_current(db));
}

/* An entry that this node has had is left out; one that does not follow shows that it
 * missed something: the replica is repaired, and the chain goes on. */
static void test_broken_chain(void **state)
{
    struct fixture *f = *state;
    struct db *db = f->db;
    struct position first;

    commit_first(db);
    first = db->fsm;
    commit_next(db);
    commit_after(db, first);
    run_all(db);
    assert_int_equal(db->state, DB_IS_GOOD);
    assert_int_equal(db->fsm.txid, 2);
    commit_after(db, (struct position){4, 0x5678});
    assert_int_equal(db->state, DB_IS_DESYNCED);
    assert_int_equal(db->fsm.txid, 5);
}

/* A client that stood in for the daemon was told of its commit before this node
 * was. The replica is not taken for one that went astray. */
static void test_ahead_of_raft(void **state)
{
    struct fixture *f = *state;
    struct txn_builder b;
    struct replica other;
    struct record rec;

    for (int told = 1; told >= 0; told--) {
        if (told) {
            commit_first(f->db);
        }
        close_files(f->db);
        make_next(f->db, f->db->fsm, &b);
        assert_int_equal(replica_open(&other, f->dir, "app", 0), FLO_OK);
        assert_int_equal(
            record_decode(b.records[0].data, b.records[0].len, &rec), FLO_OK);
        assert_int_equal(replica_apply(&other, &rec), FLO_OK);
        replica_close(&other);
        f->n->replayed = true;
        open_files(f->db);
        assert_int_equal(f->db->state, DB_IS_GOOD);
        if (told) {
            commit_record(f->db, &rec, b.records[0].data, b.records[0].len);
            db_retry(f->db);
            assert_int_equal(f->db->state, DB_IS_GOOD);
            assert_int_equal(db_health(f->db), DB_HEALTHY);
        } else {
            f->n->view.ready = true;
            db_retry(f->db);
            f->loop.time += 1000;
            db_retry(f->db);
            assert_int_equal(f->db->state, DB_IS_GOOD); /* it may yet come */
            f->n->read_index->since = uv_now(&f->loop);
            f->n->read_index->index = f->n->raft.last_applied + 1;
            db_retry(f->db);
            assert_int_equal(f->db->state, DB_IS_GOOD);
            f->n->read_index->index--; /* the log has all, and it is not there */
            db_retry(f->db);
            assert_int_equal(f->db->state, DB_IS_DESYNCED);
            assert_string_equal(f->db->why, "ahead of the log");
        }
        txn_builder_close(&b);
    }
}

/* The cluster came back from older copies, and so did the replica, by a resync: what is
 * committed from then on has numbers that it had before. */
static void test_resync_to_an_earlier_transaction(void **state)
{
    struct fixture *f = *state;
    struct position earlier;

    commit_first(f->db);
    run_all(f->db);
    earlier = f->db->applied;
    commit_next(f->db);
    run_all(f->db);
    assert_int_equal(f->db->applied.txid, 2);
    f->db->fsm = f->db->replica.position = earlier;
    db_moved(f->db);
    assert_true(is_current(f->db));
    commit_next(f->db);
    assert_int_equal(f->db->use.owner, DB_FOR_APPLY);
}

/* Another node is there, in this state of health. */
static void add_peer(struct node *n, struct peer_db *d, enum db_health health)
{
    static struct link link;

    strcpy(d->name, "app");
    d->health = health;
    n->peers->list[0] =
        (struct peer){.id = 2, .link = &link, .dbs = d, .n_dbs = 1};
    n->peers->n = 1;
}

/* A replica with a wrong page is not given up while no other node has a good copy:
 * that may be repaired from this one just now. As soon as one has, it is repaired. */
static void test_last_good_copy(void **state)
{
    struct fixture *f = *state;
    struct peer_db other = {0};

    commit_first(f->db);
    run_all(f->db);
    scrub_init(f->n);
    add_peer(f->n, &other, DB_DESYNCED);
    scrub_page_corrupt(f->db, 1, false);
    scrub_tick(f->n);
    assert_int_equal(f->db->state, DB_IS_GOOD);
    resync_force(f->n, "forced");
    assert_int_equal(f->db->state, DB_IS_GOOD);
    other.health = DB_HEALTHY;
    scrub_tick(f->n);
    assert_int_equal(f->db->state, DB_IS_DESYNCED);
    f->n->peers->n = 0;
}

static void wake(void *data)
{
    ++*(int *)data;
}

/* A backup that is read slowly is ended when it keeps a long WAL, not before. */
static void test_slow_backup(void **state)
{
    struct fixture *f = *state;
    struct backup *b;
    int woken = 0;

    commit_first(f->db);
    run_all(f->db);
    f->n->background_running = true;
    assert_int_equal(backup_begin(f->n, "app", (struct backup_want){.admin = true}, wake,
                                  &woken, &b),
                     FLO_OK);
    run_all(f->db);
    assert_int_equal(f->db->use.n_readers, 1);
    woken = 0;
    f->loop.time += VIEW_GRACE_MS + 1;
    backup_tick(f->n);
    assert_int_equal(woken, 0);
    f->db->wal_frames = VIEW_WAL_MAX / 4096 + 1;
    backup_tick(f->n);
    assert_int_equal(woken, 1);
    assert_int_equal(backup_read(b, &woken, 1), -1);
    assert_true(fake_worker_run(&f->n->background) && fake_worker_end(&f->n->background));
    assert_int_equal(f->db->use.n_readers, 0);
    backup_end(b);
}

/* One that keeps up is not, however long the WAL is. */
static void test_view_of_a_long_wal(void **state)
{
    struct fixture *f = *state;
    uint64_t enough = 100ull * VIEW_RATE_MIN / 4096; /* pages in 100 s */

    f->db->page_size = 4096;
    f->db->wal_frames = UINT32_MAX;
    assert_false(db_view_too_slow(f->db, 1000, 0));
    assert_false(db_view_too_slow(f->db, 100000, enough));
    assert_true(db_view_too_slow(f->db, 100000, enough - 1));
}

int main(void)
{
#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        T(test_committed_is_applied),
        T(test_snapshot_during_apply),
        T(test_snapshot_before_open),
        T(test_snapshot_at_rest),
        T(test_snapshot_after_a_lost_grant),
        T(test_snapshot_of_the_same_content),
        T(test_forced_resync_without_a_source),
        T(test_counted_records_stay),
        T(test_a_whole_log_may_wait),
        T(test_held_files_count_or_give_way),
        T(test_snapshot_of_another_content),
        T(test_contradicted_by_the_log),
        T(test_page_that_cannot_be_unpacked),
        T(test_empty_database_that_somebody_locks),
        T(test_broken_chain),
        T(test_ahead_of_raft),
        T(test_resync_to_an_earlier_transaction),
        T(test_last_good_copy),
        T(test_slow_backup),
        T(test_view_of_a_long_wal),
    };
#undef T

    return cmocka_run_group_tests(tests, NULL, NULL);
}
