/* The scripts; script.h explains their steps. Each name says what happens, and EXPECT what the application hears. */
#include <stdio.h>

#include "lib/base/error.h"
#include "daemon/db/db.h"
#include "tests/sim/script.h"
#include "tests/sim/shelves.h"

#pragma GCC diagnostic ignored "-Wmissing-field-initializers" /* a step names only what its verb needs */

enum { L = CLIENT(1, 0), M = CLIENT(1, 1), A = CLIENT(2, 0), B = CLIENT(2, 1), C = CLIENT(3, 0) };

#define GO(who, operation) {START, who, 0, NULL, operation}
#define DO(who, operation, result) GO(who, operation), {EXPECT, who, result}
#define SQL(who, text, result) {START, who, 0, text}, {EXPECT, who, result}
#define UNTIL(line) {AWAIT, 0, 0, line}
#define BEGIN(who) DO(who, write_begin, SQLITE_OK)
#define COMMIT(who, result) DO(who, write_commit, result)
#define WRITE(who) BEGIN(who), COMMIT(who, SQLITE_OK)
/* From its second statement on, a connection shares the lock. */
#define SHARE(who) DO(who, write_statement, SQLITE_OK), {PASS, 0, 200}
#define PIPELINE(who) SHARE(who), DO(who, app_pipeline, SQLITE_OK)
#define RECONNECT(who) {FAIL, who, 1, "connection"}, SQL(who, "SELECT flotilla_leader()", SQLITE_OK)
#define IN_STATEMENT_A GO(A, write_statement), UNTIL("client 2.0 is in a statement")
#define COMMIT_SENT_A GO(A, write_commit), UNTIL("client 2.0 sends COMMIT")
#define ANSWERED_A COMMIT_SENT_A, UNTIL("client 2.0 hears ok")
#define BEGIN_JOINT_A                                                          \
    DO(A, side_write, SQLITE_OK), DO(A, attach_side, SQLITE_OK), BEGIN(A), \
        SQL(A, "CREATE TABLE side.t(v)", SQLITE_OK)
#define JOINT_IS_WHOLE {PASS, 0, 1000}, DO(C, attach_side, SQLITE_OK), SQL(C, "INSERT INTO side.t VALUES (1)", SQLITE_OK)
#define ONLY_1_REMEMBERS {COPY, 2}, {KILL, 3}, WRITE(L), {KILL, 1}, {RESTORE, 2}, {RESTART, 3}
#define SIDE(who) DO(who, side_write, SQLITE_OK)
/* Node 3 stays connected, and gets no more of the log. */
#define STRAND_3 {PASS, 0, 200}, {DEAFEN, 3, 12000}
/* M's batch is about to follow L's into the log. */
#define OVERLAP                                                                                         \
    {DISTANCE, 0, 20}, {PASS, 0, 6000}, SHARE(L), SHARE(M), SHARE(L), SHARE(M), GO(L, write_statement), \
        UNTIL("client 1.0 sends PENDING"), {PASS, 0, 15}, GO(M, write_statement)
/* A connection's first statement asks for a read lease. It lapses while these wait. */
#define SETTLED WRITE(L), WRITE(A), WRITE(C), {PASS, 0, 2500}
#define HOLDER(node) {READS, node}, {PASS, 0, 300}
#define GRANTED(node) UNTIL("node " #node " is granted a read lease")
#define LOOK {PASS, 0, 50} /* the readers have their turn before all is healed */
/* Its next COMMIT returns at once, as in the previous release. The wait for readers would hide a stale answer. */
#define HASTY(who) {FAIL, who, 1, "wait for readers"}
/* Too short to pass for a stall. */
#define NAP(node) {SUSPEND, node, 100}, {PASS, 0, 125}
#define TWO_SLOTS \
    DO(A, shelves_begin, SQLITE_OK), DO(A, add_slot, SQLITE_OK), DO(A, add_other_slot, SQLITE_OK), DO(A, shelves_commit, SQLITE_OK)

/* A's deed is pending for 40 ms, and B's careful transaction has begun behind it. */
#define BEHIND(deed)                                                                                      \
    {DISTANCE, 0, 20}, DO(A, shelves_begin, SQLITE_OK), DO(A, deed, SQLITE_OK), GO(A, shelves_commit), \
        UNTIL("client 2.0 sends PENDING"), DO(B, begin_behind, SQLITE_OK)
#define CROWD PIPELINE(A), SHARE(B)
#define REFUSED_BY(node) {FAIL, node, FLO_LOST, "raft_guard_apply"}
#define DOOMED(deed) DO(B, deed, SQLITE_BUSY_SNAPSHOT)
#define GIVE_UP DO(B, shelves_roll_back, ANY_RESULT)
/* A has the lock, and shares it: so it will not commit beside its daemon. */
#define FAR PIPELINE(A), {DISTANCE, 0, 20}, {PASS, 0, 6000}, SHARE(L), SHARE(M), BEGIN(A)
/* L's statement is written behind A's transaction. */
#define RIDE GO(L, write_statement), {PASS, 0, 30}, GO(A, write_commit), UNTIL("node 1 appends riders")
/* The same, but no follower gets these entries, and node 3 will lead next. */
#define RIDE_UNHEARD {DEAFEN, 2, 9000}, DO(M, side_make, SQLITE_OK), {DEAFEN, 3, 9000}, RIDE, {PASS, 0, 30}
#define A_HEARS_LOST {EXPECT, A, SQLITE_BUSY_SNAPSHOT}
#define HEAR_AGAIN {DEAFEN, 2, 0}, {DEAFEN, 3, 0}

/* The final checks fail if one of these is committed. */
#define ONE_PAGE "UPDATE bank SET amount=-1000 WHERE id=0"
#define PAST_THE_INDEX "PRAGMA cache_size=9999; INSERT INTO list(v) VALUES(zeroblob(17000000))"
/* SQLite rewrites the frame headers after the commit frame, because it has written a spilled page again. */
#define SPILL_TWICE \
    "PRAGMA cache_size=2; UPDATE list SET v=zeroblob(99000); UPDATE list SET v=randomblob(99000);"
/* It then begins too late with that. */
#define SPILL_AND_UNDO                                                                                   \
    "PRAGMA cache_size=2; SAVEPOINT s; INSERT INTO bank VALUES(98, zeroblob(99000)), (99, zeroblob(99000));" \
    "UPDATE bank SET amount=randomblob(99000) WHERE id=99; ROLLBACK TO s"

/* A statement must not go on reading a transaction that was lost. Returns what its next step does. */
static int commit_while_reading(struct app *a)
{
    sqlite3_stmt *s;

    sqlite3_prepare_v2(a->db, "SELECT * FROM bank", -1, &s, NULL);
    sqlite3_step(s);
    sql_run(a->db, "COMMIT");
    sqlite3_step(s);
    return sqlite3_finalize(s);
}

static int attach_side(struct app *a)
{
    char sql[160];

    snprintf(sql, sizeof sql, "ATTACH '%s/side.db' AS side", nodes[a->node].dir);
    return sql_run(a->db, sql);
}

static int begin_behind(struct app *a)
{
    return shelves_begin(a) == SQLITE_OK && a->proc->trail.careful_txid != 0 ? SQLITE_OK : SQLITE_ERROR;
}

#define DEED(name, times, ...)                                \
    static int name(struct app *a)                            \
    {                                                         \
        int rc = SQLITE_OK;                                   \
                                                              \
        for (int i = 0; i < (times) && rc == SQLITE_OK; i++) { \
            rc = shelves_do(a, (struct deed){__VA_ARGS__});   \
        }                                                     \
        return rc;                                            \
    }
DEED(set_0, 1, SET_SHELF, 0)
DEED(set_1, 1, SET_SHELF, 1)
DEED(read_0, 1, READ_SHELF, 0)
DEED(read_1, 1, READ_SHELF, 1)
DEED(add_name, 1, ADD_NAME, 0)
DEED(add_slot, 1, ADD_SLOT, 0)
DEED(add_other_slot, 1, ADD_SLOT, 1)
DEED(drop_slot, 1, DROP_SLOT, 0)
DEED(bump_slot, 1, BUMP_SLOT, 0, 3000)
DEED(bump_other_slot, 1, BUMP_SLOT, 1, 3000)
DEED(flag_slot, 1, FLAG_SLOT, 0)
DEED(read_slot, 1, READ_SLOT, 0)
DEED(add_note, 1, ADD_NOTE, 5)
DEED(add_long_note, 1, ADD_NOTE, 0, 200000)
DEED(add_lower_notes, 10, ADD_NOTE, 0)
DEED(copy_note, 1, COPY_NOTE, 5)
DEED(find_note, 1, FIND_NOTES, 5)

static int side_look_fresh(struct app *a)
{
    a->side_level = READ_FRESH;
    return side_look(a);
}

static int side_is_good(struct app *a)
{
    return catalog_find(nodes[a->node].node->catalog, "side")->db->state == DB_IS_GOOD ? SQLITE_OK : SQLITE_ERROR;
}

static int ask_tokens(struct app *a)
{
    for (int i = 0; i < 200; i++) {
        tokens_ask_any(a->db);
    }
    return SQLITE_OK;
}

const struct script scripts[] = {
    /* ---- The application's own disk ---- */
    {"commit-page-unwritten",
     {{FAIL, A, SQLITE_IOERR_WRITE, "xWrite"}, SQL(A, ONE_PAGE, SQLITE_IOERR_WRITE)}},
    {"commit-header-unwritten",
     {BEGIN(A), ANSWERED_A, {FAIL, A, SQLITE_IOERR_WRITE, "xWrite"}, {EXPECT, A, OUTCOME_UNKNOWN}}},
    {"headers-not-rewritten",
     {BEGIN(A), SQL(A, SPILL_TWICE, SQLITE_OK), ANSWERED_A, {FAIL, A, SQLITE_IOERR_WRITE, "xWrite", .skip = 1},
      {EXPECT, A, SQLITE_OK}}},
    {"committed-frames-unreadable",
     {BEGIN(A), SQL(A, SPILL_TWICE, SQLITE_OK), ANSWERED_A, {FAIL, A, SQLITE_IOERR_READ, "xRead"},
      {EXPECT, A, OUTCOME_UNKNOWN}}},
    {"blank-headers-filled-in",
     {PIPELINE(A), BEGIN(A), SQL(A, SPILL_AND_UNDO, SQLITE_OK), COMMIT(A, SQLITE_OK)}},
    {"index-full-alone",
     {BEGIN(A), {FAIL, A, SQLITE_IOERR_SHMSIZE, "xShmMap"}, COMMIT(A, SQLITE_FULL)}},
    {"index-full-shared",
     {SHARE(A), {FAIL, A, SQLITE_IOERR_SHMSIZE, "xShmMap"}, SQL(A, PAST_THE_INDEX, SQLITE_IOERR_SHMSIZE)}},
    {"index-full-and-seal-stays",
     {SHARE(A), {FAIL, A, SQLITE_IOERR_SHMSIZE, "xShmMap"}, {START, A, 0, PAST_THE_INDEX}, UNTIL("xShmMap fails"),
      {FAIL, A, SQLITE_IOERR_WRITE, "xWrite"}, {EXPECT, A, ANY_RESULT}, {KILL, 2}, WRITE(B)}},

    /* ---- What the application does ---- */
    {"too-many-pages",
     {{LIMIT, 2, 8000}, SQL(A, "INSERT INTO list(v) VALUES(zeroblob(2000000))", SQLITE_TOOBIG),
      SQL(A, "INSERT INTO list(v) VALUES(randomblob(20000))", SQLITE_TOOBIG), {LIMIT, 2, 1 << 26}}},
    {"commit-repeated",
     {SQL(A, "BEGIN;" ONE_PAGE, SQLITE_OK), {FAIL, 2, FLO_BUSY, "replica_collect"}, SQL(A, "COMMIT", SQLITE_BUSY),
      SQL(A, "COMMIT", SQLITE_BUSY_SNAPSHOT)}},
    {"attach-in-pipeline",
     {PIPELINE(A), SQL(A, "BEGIN;" ONE_PAGE "; ATTACH '' AS x; COMMIT", SQLITE_BUSY_SNAPSHOT)}},
    {"second-database-fails",
     {DO(A, side_write, SQLITE_OK), DO(A, attach_side, SQLITE_OK), BEGIN(A),
      {FAIL, 2, FLO_IO, "replica_collect", .skip = 1}, SQL(A, "CREATE TABLE side.t(v)", SQLITE_OK), COMMIT(A, SQLITE_IOERR)}},
    {"lost-pipeline-is-read",
     {PIPELINE(A), SQL(A, "BEGIN;" ONE_PAGE, SQLITE_OK), WRITE(C), DO(A, commit_while_reading, SQLITE_INTERRUPT)}},
    {"plain-begin-reads-what-is-lost",
     {SHARE(A), PIPELINE(B), {FAIL, 1, FLO_NOMEM, "raft_guard_apply"}, {DISTANCE, 0, 20}, GO(A, write_statement),
      UNTIL("client 2.0 sends PENDING"),
      SQL(B, "PRAGMA flotilla_reserve=always; BEGIN; SELECT n FROM meta; COMMIT", SQLITE_BUSY_SNAPSHOT),
      {EXPECT, A, ANY_RESULT}}},
    {"parcel-interrupted",
     {{PARCELS}, BEGIN(A), {CUT, 2}, COMMIT_SENT_A, {INTERRUPT, A}, {EXPECT, A, SQLITE_INTERRUPT}}},
    {"guest-parcel-interrupted",
     {{PARCELS}, {KILL, 2}, BEGIN(A), GO(A, write_commit), UNTIL("client 2.0 sends as a guest PARCEL"),
      {INTERRUPT, A}, {EXPECT, A, SQLITE_INTERRUPT}}},
    {"guest-proposal-cancelled",
     {{PARCELS}, {KILL, 2}, BEGIN(A), GO(A, write_commit), UNTIL("client 2.0 sends as a guest PROPOSE"), {PAUSE, 3},
      {INTERRUPT, A}, {EXPECT, A, SQLITE_INTERRUPT}}},

    /* ---- Its daemon ---- */
    {"daemon-disk-full", {{FILL_DISK, 2}, {PASS, 0, 3000}, DO(A, write_statement, SQLITE_FULL)}},
    {"daemon-cannot-collect", {BEGIN(A), {FAIL, 2, FLO_IO, "replica_collect"}, COMMIT(A, SQLITE_IOERR)}},
    {"daemon-finds-corrupt-page", {BEGIN(A), {FAIL, 2, FLO_CORRUPT, "replica_collect"}, COMMIT(A, SQLITE_BUSY)}},
    {"commit-on-new-connection", {BEGIN(A), RECONNECT(A), COMMIT(A, SQLITE_BUSY_SNAPSHOT)}},
    {"pending-on-new-connection", {PIPELINE(A), BEGIN(A), RECONNECT(A), COMMIT(A, SQLITE_OK)}},
    {"daemon-cannot-collect-shared",
     {SHARE(A), {FAIL, 2, FLO_IO, "replica_collect_pending"}, DO(A, write_statement, SQLITE_IOERR)}},
    {"daemon-cannot-collect-overlap",
     {OVERLAP, UNTIL("node 1 overlaps"),
      {FAIL, 1, FLO_IO, "replica_collect_pending"}, {EXPECT, L, SQLITE_OK}, {EXPECT, M, OUTCOME_UNKNOWN}}},
    {"daemon-cannot-publish",
     {SHARE(A), {FAIL, 2, FLO_IO, "replica_publish_pending"}, DO(A, write_statement, SQLITE_OK)}},
    {"daemon-cannot-settle", {{FAIL, 2, FLO_IO, "replica_settle"}, WRITE(A), WRITE(A)}},
    {"daemon-settles-on-full-disk", {{FAIL, 2, FLO_FULL, "replica_settle"}, WRITE(A), WRITE(A)}},
    /* B has written behind A's refused transaction, and finds both in the WAL when the daemon has died. */
    {"daemon-cannot-forget",
     {SHARE(A), SHARE(B), {FAIL, 1, FLO_NOMEM, "raft_guard_apply"}, {FAIL, 2, FLO_IO, "replica_forget_pending"},
      {DISTANCE, 0, 20}, GO(A, write_statement), UNTIL("client 2.0 sends PENDING"), GO(B, write_statement),
      UNTIL("client 2.1 is in a statement"), {PAUSE, B}, UNTIL("replica_forget_pending fails"), {PASS, 0, 10},
      {KILL, 2}, {RESUME, B}, {EXPECT, A, ANY_RESULT}, {EXPECT, B, ANY_RESULT}}},
    {"daemon-never-answers", {SHARE(A), IN_STATEMENT_A, {PAUSE, 2}, {EXPECT, A, OUTCOME_UNKNOWN}}},
    {"daemon-leaves-during-parcel",
     {{PARCELS}, BEGIN(A), {CUT, 2}, COMMIT_SENT_A, {PASS, 0, 50}, {LEAVE, 2}, {EXPECT, A, ANY_RESULT}}},

    /* ---- Without its daemon ---- */
    {"takeover-cannot-open",
     {BEGIN(A), {KILL, 2}, {PASS, 0, 1}, {FAIL, A, FLO_IO, "replica_open_away"}, COMMIT(A, SQLITE_IOERR)}},
    {"takeover-in-doubt-cannot-open",
     {BEGIN(A), COMMIT_SENT_A, {KILL, 2}, {FAIL, A, FLO_IO, "replica_open_away"}, {EXPECT, A, SQLITE_OK}}},
    {"takeover-without-position",
     {BEGIN(A), {KILL, 2}, {PASS, 0, 1}, {EMPTY, 2, 0, "app.db-pos"}, COMMIT(A, SQLITE_BUSY)}},
    {"takeover-of-pending-cannot-open",
     {PIPELINE(A), BEGIN(A), {KILL, 2}, {FAIL, A, FLO_IO, "replica_open_away"}, COMMIT(A, SQLITE_OK)}},
    {"guest-hears-wrong-number", {{KILL, 2}, BEGIN(A), {FAIL, A, 1, "number of a result"}, COMMIT(A, SQLITE_OK)}},
    {"guest-hears-wrong-type", {{KILL, 2}, BEGIN(A), {FAIL, A, 1, "type of a result"}, COMMIT(A, SQLITE_OK)}},
    {"guest-commits-to-remade",
     {DO(A, side_write, SQLITE_OK), DO(A, side_write, SQLITE_OK), {KILL, 2}, GO(A, side_write),
      UNTIL("client 2.0 hears PEER_GRANT"), {PAUSE, A}, DO(C, side_drop, SQLITE_OK), DO(C, side_write, SQLITE_OK),
      {RESUME, A}, {EXPECT, A, ANY_RESULT}}},
    {"takeover-at-full-leader",
     {BEGIN(A), {KILL, 2}, {FILL_DISK, 3}, {PASS, 0, 3000}, COMMIT(A, SQLITE_FULL)}},
    {"guest-cannot-settle", {{KILL, 2}, {FAIL, A, FLO_IO, "replica_settle"}, WRITE(A), WRITE(B)}},
    {"beside-cannot-collect",
     {BEGIN(A), {PAUSE, 2}, {FAIL, A, FLO_IO, "replica_collect"}, GO(A, write_commit), UNTIL("replica_collect fails"),
      {PASS, 0, 1000}, {RESUME, 2}, {EXPECT, A, ANY_RESULT}}},
    {"guest-commits-page-1",
     {GO(A, side_write), UNTIL("client 2.0 sends INIT"), {KILL, 2}, {EXPECT, A, SQLITE_OK}}},

    /* ---- The leader ---- */
    {"leader-cannot-append", {BEGIN(A), {FAIL, 1, FLO_NOMEM, "raft_guard_apply"}, COMMIT(A, SQLITE_IOERR)}},
    {"leader-cannot-append-overlap",
     {OVERLAP, {FAIL, 1, FLO_NOMEM, "raft_guard_apply"}, {EXPECT, L, SQLITE_OK}, {EXPECT, M, SQLITE_OK}}},
    {"leader-cannot-decode",
     {BEGIN(A), {FAIL, 1, FLO_CORRUPT, "record_decode"}, COMMIT(A, SQLITE_BUSY_SNAPSHOT)}},
    {"leader-cannot-decode-batch",
     {SHARE(A), SHARE(B), IN_STATEMENT_A, {PAUSE, A}, GO(B, write_statement), {PASS, 0, 5},
      {FAIL, 1, FLO_CORRUPT, "record_decode"}, {RESUME, A}, {EXPECT, A, SQLITE_OK}, {EXPECT, B, SQLITE_OK}}},
    {"leader-refuses-second-fragment",
     {{PARCELS}, BEGIN(A), {FAIL, 2, FLO_IO, "lease_parcel_offer"},
      {FAIL, 1, FLO_BUSY, "gate_admits_own", .skip = 1}, COMMIT(A, SQLITE_OK)}},
    {"leader-cannot-append-drop",
     {DO(A, side_write, SQLITE_OK), {FAIL, 1, FLO_NOMEM, "raft_guard_apply"}, DO(C, side_drop, SQLITE_ERROR),
      DO(A, side_write, SQLITE_OK)}},
    {"leader-misses-its-overlap",
     {OVERLAP, UNTIL("node 1 overlaps"), {CUT, 2, 1}, {CUT, 3, 1}, {EXPECT, L, OUTCOME_UNKNOWN},
      {EXPECT, M, OUTCOME_UNKNOWN}}},
    {"leader-misses-early-commit",
     {{DISTANCE, 0, 5}, {PASS, 0, 6000}, SHARE(L), BEGIN(A), HASTY(A), {DEAFEN, 1, 200}, {DEAFEN, 3, 200},
      GO(A, write_commit), UNTIL("entry"), {DELAY, 2, 200}, {EXPECT, A, SQLITE_OK},
      DO(L, read_linearizable, SQLITE_OK)}},
    /* Only node 2 knows of the commit when node 3 reads. */
    {"pair-read-after-early-commit",
     {{DISTANCE, 0, 5}, {PASS, 0, 6000}, SHARE(C), BEGIN(A), HASTY(A), {DEAFEN, 1, 200}, {DEAFEN, 3, 200},
      GO(A, write_commit), UNTIL("entry"), {DELAY, 2, 200}, {EXPECT, A, SQLITE_OK},
      DO(C, read_linearizable, SQLITE_OK)}},
    {"drop-loses-its-leader",
     {DO(A, side_write, SQLITE_OK), {PASS, 0, 200}, {CUT, 1}, DO(L, side_drop, SQLITE_ERROR), {MEND},
      DO(L, side_write, SQLITE_OK)}},
    {"drop-under-a-writer",
     {DO(A, side_write, SQLITE_OK), DO(A, side_write, SQLITE_OK), {PASS, 0, 200}, GO(A, side_write),
      UNTIL("client 2.0 hears GRANT"), {CUT, 2}, DO(C, side_drop, SQLITE_OK), DO(C, side_write, SQLITE_OK), {MEND},
      {EXPECT, A, ANY_RESULT}}},
    {"drop-before-the-answer",
     {DO(A, side_write, SQLITE_OK), {PASS, 0, 200}, GO(A, side_write), UNTIL("client 2.0 sends COMMIT"), {CUT, 1, 2},
      UNTIL("side version 2"), {PAUSE, A}, {KILL, 2}, DO(C, side_drop, SQLITE_OK), DO(C, side_write, SQLITE_OK),
      DO(C, side_write, SQLITE_OK), {MEND}, {RESUME, A}, {EXPECT, A, ANY_RESULT}}},

    /* ---- Grants and proposals that outlive their time: the invariants judge the results ---- */
    {"rerun-after-lost-lock",
     {SHARE(A), IN_STATEMENT_A, {PAUSE, A}, {CUT, 2}, WRITE(C), {MEND}, {RESUME, A}, {EXPECT, A, SQLITE_OK}}},
    {"rerun-would-be-noticed",
     {SHARE(A), {FAIL, 1, FLO_LOST, "raft_guard_apply"}, {FAIL, A, 1, "connection_set_changes"},
      DO(A, write_statement, SQLITE_BUSY_SNAPSHOT)}},
    /* B's lost frames follow those of A's rerun, and their checksums fit again. */
    {"rerun-writes-same-pages",
     {SHARE(A), PIPELINE(B), {DISTANCE, 0, 20}, {FAIL, 1, FLO_LOST, "raft_guard_apply"}, GO(A, write_statement),
      UNTIL("client 2.0 sends PENDING"), BEGIN(B), COMMIT(B, SQLITE_BUSY_SNAPSHOT), UNTIL("client 2.0 sends PENDING"),
      {KILL, 2}, {EXPECT, A, SQLITE_OK}}},
    /* L has A's lock revoked. A commits at the next leader, while the old one still grants. */
    {"revoked-holder-meets-new-leader",
     {BEGIN(A), DO(L, write_nothing, SQLITE_OK), {PASS, 0, 200}, {CUT, 1}, {RESET, 1, 2}, {RESET, 1, 3},
      HASTY(A), COMMIT(A, ANY_RESULT), DO(L, write_nothing, ANY_RESULT)}},
    {"grant-of-dead-daemon",
     {SHARE(A), DO(A, write_statement, SQLITE_OK), {KILL, 2}, WRITE(C), DO(A, write_nothing, ANY_RESULT)}},
    {"grant-of-paused-daemon",
     {SHARE(A), DO(A, write_statement, SQLITE_OK), {PAUSE, 2}, WRITE(C), DO(A, write_nothing, ANY_RESULT)}},
    {"grant-arrives-late",
     {{CUT, 1, 2}, GO(A, write_nothing), {PASS, 0, 10}, WRITE(C), GO(B, write_nothing), {PASS, 0, 10}, {KILL, A},
      {PASS, 0, 1}, {DEAFEN, 2, 1000}, {MEND}, {EXPECT, B, ANY_RESULT}}},
    {"grant-of-deposed-leader",
     {{PAUSE, 3}, {TRANSFER, 1, 3}, {PASS, 0, 300}, {CUT, 1}, {RESUME, 3}, WRITE(C),
      DO(L, write_nothing, ANY_RESULT)}},
    {"statement-outlasts-daemon",
     {SHARE(A), SHARE(B), DO(B, write_statement, SQLITE_OK), IN_STATEMENT_A, {PAUSE, A}, {KILL, 2}, {RESTART, 2},
      {PASS, 0, 3000}, SQL(B, "SELECT flotilla_leader()", ANY_RESULT), GO(B, write_statement), {PASS, 0, 20},
      {RESUME, A}, UNTIL("client 2.0 unlocks the fence"), {PAUSE, A}, {PASS, 0, 15}, {RESUME, A},
      {EXPECT, A, ANY_RESULT}, {EXPECT, B, ANY_RESULT}}},
    {"proposal-outlasts-daemon",
     {{PARCELS}, {UNASKED, 2}, BEGIN(A), COMMIT_SENT_A, UNTIL("node 2 parcel_spread"), {DELAY, 2, 2500}, {KILL, 2},
      UNTIL("client 2.0 sends as a guest PARCEL"), {INTERRUPT, A}, {EXPECT, A, ANY_RESULT}, {PASS, 0, 3000}}},

    /* ---- Careful transactions: shelves.c judges their answers ---- */
    {"careful-commits-behind",
     {CROWD, BEHIND(add_note), DO(B, set_1, SQLITE_OK), DO(B, add_note, SQLITE_OK), GO(B, shelves_commit),
      UNTIL("client 2.0 hears ok"), {EXPECT, B, SQLITE_OK}}},
    {"careful-commits-behind-lost",
     {CROWD, REFUSED_BY(1), BEHIND(add_note), DO(B, add_note, SQLITE_OK), DOOMED(shelves_commit)}},
    {"careful-has-only-read",
     {CROWD, REFUSED_BY(1), BEHIND(set_0), DO(B, read_1, SQLITE_OK), DO(B, shelves_commit, SQLITE_OK)}},
    {"careful-waits-in-vain",
     {CROWD, REFUSED_BY(1), BEHIND(set_0), DO(B, read_1, SQLITE_OK), DOOMED(read_0), DOOMED(read_1), GIVE_UP}},
    {"careful-commits-when-doomed",
     {CROWD, REFUSED_BY(1), BEHIND(set_0), DO(B, set_1, SQLITE_OK), DOOMED(read_0), DOOMED(shelves_commit)}},
    {"careful-meets-unique-key", {CROWD, REFUSED_BY(1), BEHIND(add_name), DOOMED(add_name), GIVE_UP}},
    {"careful-meets-rowid", {CROWD, REFUSED_BY(1), BEHIND(add_slot), DOOMED(add_slot), GIVE_UP}},
    {"careful-copies-pending-row", {CROWD, REFUSED_BY(1), BEHIND(add_note), DOOMED(copy_note), GIVE_UP}},
    /* B's rows split the index's last page, and push A's row to a page that A has not written. */
    {"careful-moves-pending-row",
     {CROWD, DO(A, shelves_begin, SQLITE_OK), DO(A, add_lower_notes, SQLITE_OK), DO(A, shelves_commit, SQLITE_OK),
      REFUSED_BY(1), BEHIND(add_note), DO(B, add_lower_notes, SQLITE_OK), DOOMED(find_note), GIVE_UP}},
    {"careful-updates-blindly",
     {CROWD, TWO_SLOTS, BEHIND(bump_slot), DO(B, bump_slot, SQLITE_OK), DO(B, shelves_commit, SQLITE_OK),
      {EXPECT, A, SQLITE_OK}}},
    {"careful-repeats-lost-update",
     {CROWD, TWO_SLOTS, REFUSED_BY(1), BEHIND(flag_slot), DO(B, flag_slot, SQLITE_OK), DOOMED(shelves_commit)}},
    {"careful-updates-new-row", {CROWD, REFUSED_BY(1), BEHIND(add_slot), DOOMED(bump_slot), GIVE_UP}},
    {"careful-updates-deleted-row", {CROWD, TWO_SLOTS, REFUSED_BY(1), BEHIND(drop_slot), DOOMED(bump_slot), GIVE_UP}},
    {"careful-moves-updated-row",
     {CROWD, TWO_SLOTS, REFUSED_BY(1), BEHIND(bump_slot), DO(B, bump_other_slot, SQLITE_OK), DOOMED(read_slot), GIVE_UP}},
    {"careful-counts-pages",
     {CROWD, REFUSED_BY(1), BEHIND(add_long_note), SQL(B, "PRAGMA page_count", SQLITE_BUSY_SNAPSHOT), GIVE_UP}},
    {"careful-finishes-others",
     {CROWD, BEHIND(set_0), DO(B, set_1, SQLITE_OK), {PAUSE, A}, {KILL, 2}, DO(B, read_0, SQLITE_OK),
      DO(B, shelves_commit, SQLITE_OK), {RESUME, A}, {EXPECT, A, SQLITE_OK}}},
    {"careful-spills-and-finishes-others",
     {CROWD, SQL(B, "PRAGMA cache_size=2", SQLITE_OK), BEHIND(set_0), DO(B, add_long_note, SQLITE_OK), {PAUSE, A},
      {KILL, 2}, DO(B, read_0, SQLITE_OK), DO(B, shelves_commit, SQLITE_OK), {RESUME, A}, {EXPECT, A, SQLITE_OK}}},
    {"careful-attaches",
     {SIDE(B), CROWD, BEHIND(set_0), DO(B, set_1, SQLITE_OK), DO(B, attach_side, SQLITE_OK),
      SQL(B, "CREATE TABLE side.t(v)", SQLITE_OK), DO(B, shelves_commit, SQLITE_OK), JOINT_IS_WHOLE}},
    {"careful-attaches-behind-lost",
     {SIDE(B), CROWD, REFUSED_BY(1), BEHIND(set_0), DO(B, set_1, SQLITE_OK), DO(B, attach_side, SQLITE_OK),
      SQL(B, "CREATE TABLE side.t(v)", SQLITE_OK), DOOMED(shelves_commit),
      SQL(B, "SELECT * FROM side.t", SQLITE_ERROR)}},
    /* The temporary table must not outlive the COMMIT that fails. */
    {"careful-writes-local-table",
     {CROWD, REFUSED_BY(1), BEHIND(set_0), DO(B, set_1, SQLITE_OK), SQL(B, "CREATE TEMP TABLE t(v)", SQLITE_OK),
      DOOMED(shelves_commit), SQL(B, "SELECT * FROM t", SQLITE_ERROR)}},
    {"careful-attaches-without-daemon",
     {CROWD, BEHIND(set_0), DO(B, set_1, SQLITE_OK), SQL(B, "ATTACH ':memory:' AS x", SQLITE_OK), {PAUSE, A},
      {KILL, 2}, DO(B, shelves_commit, SQLITE_OK), {RESUME, A}, {EXPECT, A, SQLITE_OK}}},

    /* ---- The leader's clients ride on a follower's group ---- */
    {"ride-commits", {FAR, RIDE, {EXPECT, A, SQLITE_OK}, {EXPECT, L, SQLITE_OK}}},
    /* The rider is slow, so the group's commit is the only news of the followers. */
    {"ride-begins-late",
     {WRITE(A), {DISTANCE, 0, 20}, {PASS, 0, 6000}, SHARE(L), BEGIN(A), GO(A, write_commit), {PASS, 0, 35},
      GO(L, write_statement), UNTIL("node 1 rides"), {PAUSE, L}, {PASS, 0, 100}, {RESUME, L}, {EXPECT, A, SQLITE_OK},
      {EXPECT, L, SQLITE_OK}}},
    {"ride-loses-its-daemon", {FAR, RIDE, {KILL, 1}, {EXPECT, A, SQLITE_OK}, {EXPECT, L, SQLITE_OK}}},
    {"ride-group-is-sent-again",
     {FAR, RIDE_UNHEARD, {KILL, 1}, HEAR_AGAIN, {EXPECT, A, SQLITE_OK}, {EXPECT, L, SQLITE_OK}}},
    {"ride-group-is-lost-to-guest",
     {FAR, RIDE_UNHEARD, {PAUSE, L}, {KILL, 1}, REFUSED_BY(3), HEAR_AGAIN, A_HEARS_LOST, {RESUME, L},
      {EXPECT, L, SQLITE_OK}}},
    {"ride-group-is-lost-to-daemon",
     {FAR, RIDE_UNHEARD, {CUT, 1}, REFUSED_BY(3), HEAR_AGAIN, A_HEARS_LOST, {MEND}, {EXPECT, L, SQLITE_OK}}},
    /* L gives the riders up. Then the group is committed after all, and M looks for what is pending. */
    {"ride-group-comes-late",
     {{CHANGE, 4, MEMBER_ADD}, {CHANGE, 5, MEMBER_ADD}, FAR, DO(L, app_pipeline, SQLITE_OK), GO(L, write_transaction),
      GO(M, write_statement), {PASS, 0, 30}, {DEAFEN, 2, 150}, {DEAFEN, 3, 150}, {DEAFEN, 4, 150}, {DEAFEN, 5, 150},
      GO(A, write_commit), UNTIL("node 1 appends riders"), {PASS, 0, 30}, {PAUSE, M}, {PAUSE, 2}, {KILL, 1},
      {EXPECT, L, SQLITE_BUSY_SNAPSHOT}, {RESUME, 2}, {EXPECT, A, SQLITE_OK}, {RESUME, M}, {PASS, 0, 500},
      WRITE(C), WRITE(C), {EXPECT, M, SQLITE_OK}},
     .n_late = 2},

    /* ---- A machine that wakes before its network ---- */
    {"leader-wakes",
     {{SUSPEND, 1, 5000}, {CUT, 1}, WRITE(C), DO(L, write_nothing, SQLITE_BUSY)}},
    {"leader-naps",
     {SQL(L, "PRAGMA flotilla_read=local", SQLITE_OK), {PAUSE, 3}, {TRANSFER, 1, 3}, {PASS, 0, 300}, {CUT, 1},
      {RESUME, 3}, HASTY(C), GO(C, write_statement), NAP(1), NAP(1), NAP(1), NAP(1), NAP(1),
      DO(L, write_nothing, SQLITE_BUSY)}},
    {"client-wakes-before-daemon",
     {SHARE(A), DO(A, write_statement, SQLITE_OK), {SUSPEND, 2, 5000}, {PAUSE, 2}, WRITE(C),
      DO(A, write_nothing, SQLITE_BUSY)}},
    {"frozen-leader-reads-reserved",
     {SQL(L, "PRAGMA flotilla_read=linearizable; PRAGMA flotilla_reserve=always", SQLITE_OK), {FREEZE, 1, 5000},
      {CUT, 1}, WRITE(C), SQL(L, "BEGIN; SELECT n FROM meta", SQLITE_LOCKED), SQL(L, "ROLLBACK", SQLITE_OK)}},
    {"frozen-leader-reads-pipelined",
     {SHARE(L), PIPELINE(L), SQL(L, "PRAGMA flotilla_read=linearizable", SQLITE_OK), {FREEZE, 1, 5000}, {CUT, 1},
      WRITE(C), SQL(L, "BEGIN IMMEDIATE; SELECT n FROM meta; COMMIT", SQLITE_LOCKED)}},

    /* ---- Read leases: the readers judge what they see ---- */
    {"holder-misses-leaders-write", {SETTLED, HOLDER(3), {CUT, 3}, WRITE(L), LOOK}},
    {"holder-misses-followers-write", {SETTLED, HOLDER(3), {CUT, 3}, WRITE(A), LOOK}},
    {"holder-misses-guests-write",
     {SETTLED, HOLDER(3), {KILL, 2}, BEGIN(A), {SLOW_JOBS, 3, 999}, COMMIT(A, SQLITE_OK), LOOK}},
    {"holder-misses-joint-commit", {HOLDER(3), BEGIN_JOINT_A, {PASS, 0, 200}, {CUT, 3}, COMMIT(A, SQLITE_OK), LOOK}},
    {"holder-misses-token",
     {SETTLED, HOLDER(3), BEGIN(A), {CUT, 3}, ANSWERED_A, {FAIL, A, SQLITE_IOERR_WRITE, "xWrite"},
      {EXPECT, A, OUTCOME_UNKNOWN}, LOOK}},
    {"holder-misses-remake",
     {SETTLED, SIDE(L), HOLDER(3), {CUT, 3}, DO(L, side_drop, SQLITE_OK), SIDE(A), LOOK}},
    {"holder-misses-handover",
     {SETTLED, HOLDER(3), BEGIN(A), GRANTED(3), {CUT, 3}, ANSWERED_A, {TRANSFER, 1, 2}, {EXPECT, A, SQLITE_OK}, LOOK}},
    {"holder-misses-handover-and-remake",
     {SETTLED, SIDE(L), HOLDER(3), GRANTED(3), {CUT, 3}, {TRANSFER, 1, 2}, {PASS, 0, 20}, DO(A, side_drop, SQLITE_OK),
      SIDE(A), LOOK}},
    {"holder-follows-new-leader",
     {SETTLED, HOLDER(3), GRANTED(3), {FAIL, 2, 1, "request for a read lease"}, {TRANSFER, 1, 2}, {PASS, 0, 80},
      {CUT, 3}, WRITE(A), LOOK}},
    {"holder-is-deposed-leader",
     {SETTLED, HOLDER(1), {PAUSE, 3}, {TRANSFER, 1, 3}, {PASS, 0, 300}, {CUT, 1}, {RESUME, 3}, WRITE(C), LOOK}},
    {"holder-is-removed",
     {SETTLED, HOLDER(3), GRANTED(3), {CUT, 3}, {ORDER, 3, MEMBER_REMOVE}, {PASS, 0, 60}, {TRANSFER, 1, 2},
      {PASS, 0, 40}, WRITE(A), LOOK}},
    {"holder-has-slow-clock",
     {{DRIFT, 1, SIM_DRIFT}, {DRIFT, 3, -SIM_DRIFT}, SETTLED, HOLDER(3), {CUT, 3}, WRITE(L), LOOK}},
    {"holder-hears-grant-late",
     {SETTLED, HOLDER(3), GRANTED(3), {PAUSE, 3}, {PASS, 0, 150}, {FAIL, 1, 1, "request for a read lease"},
      {RESUME, 3}, UNTIL("request for a read lease fails"), {CUT, 3}, WRITE(L), LOOK}},
    {"holder-is-suspended", {SETTLED, HOLDER(3), {SUSPEND, 3, 1000}, {CUT, 3}, WRITE(L), {PASS, 0, 1200}}},
    {"holder-is-behind-its-grant",
     {SETTLED, {DEAFEN, 3, 400}, WRITE(L), {READS, 3}, GRANTED(3), {PASS, 0, 5},
      DO(C, read_fresh, SQLITE_OK)}},
    {"holder-has-slow-replica", {SETTLED, HOLDER(3), {SLOW_JOBS, 3, 999}, WRITE(L), LOOK}},
    {"holder-gets-parcel", {SETTLED, HOLDER(3), {PARCELS}, {SLOW_JOBS, 3, 999}, WRITE(L), LOOK}},
    /* With four voters no follower commits early, so the leader's horizon is below the promised entry. */
    {"holder-comes-after-unread",
     {{CHANGE, 4, MEMBER_ADD}, SETTLED, BEGIN(A), {DEAFEN, 1, 60}, {DEAFEN, 3, 400}, GO(A, write_commit),
      UNTIL("node 2 hears UNREAD"), {READS, 3}, {EXPECT, A, SQLITE_OK}, LOOK},
     .n_late = 1},

    /* ---- Reads and tokens of a dropped database ---- */
    {"token-after-lost-fence",
     {DO(C, side_write, SQLITE_OK), {PASS, 0, 200}, {KILL, 2}, {EMPTY, 2, 0, "side.db-fence"},
      DO(A, side_write, SQLITE_OK), DO(C, side_drop, SQLITE_OK), WRITE(C), DO(C, ask_tokens, SQLITE_OK)}},
    {"creator-reads-dropped",
     {DO(A, side_write, SQLITE_OK), DO(B, side_drop, SQLITE_OK), DO(A, side_look, SQLITE_CANTOPEN)}},
    /* Node 3 knows of the new, empty database, and still has the old one's files. */
    {"reader-meets-leaving-files",
     {SIDE(A), {PASS, 0, 200}, DO(C, side_look_fresh, SQLITE_OK), {SLOW_JOBS, 3, 999}, SIDE(A), GO(A, side_drop),
      UNTIL("side version 3"), {PASS, 0, 1}, DO(L, side_make, SQLITE_OK), {PASS, 0, 1},
      DO(C, side_look_fresh, ANY_RESULT)}},
    {"guest-reads-dropped",
     {DO(A, side_write, SQLITE_OK), DO(A, side_write, SQLITE_OK), {KILL, 2}, DO(C, side_drop, SQLITE_OK),
      DO(A, side_look, ANY_RESULT)}},
    {"guest-reads-remade",
     {DO(A, side_write, SQLITE_OK), DO(A, side_write, SQLITE_OK), {KILL, 2}, DO(C, side_drop, SQLITE_OK),
      DO(C, side_write, SQLITE_OK), DO(A, side_look, ANY_RESULT), DO(C, side_write, SQLITE_OK),
      DO(A, side_look, ANY_RESULT), DO(A, side_write, ANY_RESULT)}},

    /* ---- A node that starts from a copy ---- */
    {"copy-meets-a-node-that-is-behind", {ONLY_1_REMEMBERS, {PASS, 0, 3000}, {KILL, 2}, {RESTART, 2}, {PASS, 0, 3000}}},
    {"copy-hears-all-and-the-latest-cannot-win", {ONLY_1_REMEMBERS, {DEAFEN, 1, 4000}, {RESTART, 1}, {PASS, 0, 4000}}},
    {"copy-votes-once-it-has-caught-up",
     {{COPY, 2}, WRITE(L), {RESTORE, 2}, UNTIL("node 2 replayed"), {PASS, 0, 100}, {KILL, 1}, {KILL, 2}, {RESTART, 2},
      {PASS, 0, 3000}, WRITE(C)}},
    /* ---- Changes of members that a node has missed ---- */
    {"unknown-new-member",
     {{KILL, 3}, {CHANGE, 4, MEMBER_ADD}, {CHANGE, 2, MEMBER_REMOVE}, WRITE(L), {KILL, 1}, {RESTART, 3},
      {PASS, 0, 5000}, WRITE(C)},
     .n_late = 1},
    {"all-others-replaced",
     {{KILL, 3}, {CHANGE, 4, MEMBER_ADD}, {CHANGE, 2, MEMBER_REMOVE}, {WIPE, 2}, {CHANGE, 2, MEMBER_ADD},
      {CHANGE, 4, MEMBER_REMOVE}, {CHANGE, 5, MEMBER_ADD}, {CHANGE, 1, MEMBER_REMOVE}, {KILL, 1}, {KILL, 5},
      {RESTART, 3}, {PASS, 0, 5000}, WRITE(C)},
     .n_late = 2},
    {"unheard-promotion",
     {{STANDBY, 4}, {PASS, 0, 500}, {DEAFEN, 4, 400}, {CHANGE, 4, MEMBER_PROMOTE}, {KILL, 1}, {PASS, 0, 5000},
      WRITE(A)},
     .n_late = 1},
    {"unheard-promotion-silent-leader",
     {{STANDBY, 4}, {PASS, 0, 500}, {DEAFEN, 4, 2000}, {CHANGE, 4, MEMBER_PROMOTE}, {CUT, 1, 2}, {CUT, 1, 3},
      {PASS, 0, 8000}, WRITE(A)},
     .n_late = 1},
    {"demotion-known-to-one",
     {{CHANGE, 4, MEMBER_ADD}, {PASS, 0, 500}, {DEAFEN, 2, 300}, {DEAFEN, 3, 300}, {ORDER, 4, MEMBER_DEMOTE},
      {PASS, 0, 200}, {KILL, 1}, {PASS, 0, 5000}, WRITE(A)},
     .n_late = 1},
    /* ---- A node misses a drop, and the next database of that name ---- */
    {"drop-repeated-after-remake",
     {SIDE(L), {LOW_DISK, 2, 1}, {LOW_DISK, 3, 1}, {PASS, 0, 2000}, {LOW_DISK, 1, 1}, {PASS, 0, 2000}, GO(L, side_drop),
      UNTIL("node 1 proposes a drop"), {CUT, 2, 1}, {CUT, 3, 1}, {PASS, 0, 20}, {CUT, 1}, {LOW_DISK, 1}, {LOW_DISK, 2},
      {LOW_DISK, 3}, {PASS, 0, 2500}, SIDE(C),
      {MEND}, {EXPECT, L, SQLITE_ERROR}, {PASS, 0, 1000}, DO(C, side_look, SQLITE_OK)}},
    {"commit-repeated-after-remake",
     {GO(A, side_write), UNTIL("client 2.0 sends COMMIT"), {PAUSE, A}, {CUT, 1, 2}, {DEAFEN, 2, 4000},
      UNTIL("side version 1"), GO(C, side_drop), UNTIL("side version 2"), {PASS, 0, 100}, GO(L, side_write),
      UNTIL("client 1.0 sends INIT"), {PAUSE, L}, {PASS, 0, 100}, {KILL, L}, {PASS, 0, 100},
      {MEND}, {RESET, 1, 2}, {PASS, 0, 3000}, {RESUME, A}, {EXPECT, A, ANY_RESULT}}},
    {"lock-after-remake",
     {DO(A, side_make, SQLITE_OK), DO(C, attach_side, SQLITE_OK), STRAND_3, GO(A, side_drop), UNTIL("side version 1"),
      {PASS, 0, 20}, SIDE(L), SQL(C, "BEGIN IMMEDIATE; ROLLBACK", ANY_RESULT), {PASS, 0, 200}}},
    {"resync-beside-dropped",
     {SIDE(A), SIDE(A), SIDE(A), STRAND_3, DO(A, side_drop, SQLITE_OK), SIDE(L),
      {PASS, 0, 200}, {RESYNC, 1}, {PASS, 0, 300}, DO(L, side_is_good, SQLITE_OK)}},
    {"resync-meets-remade",
     {SIDE(A), {PASS, 0, 200}, {DEAFEN, 3, 5000}, {DELAY, 3, 1500}, {RESYNC, 3}, GO(A, side_drop),
      UNTIL("side version 2"), {PASS, 0, 100}, SIDE(L), SIDE(L), {PASS, 0, 3000}}},

    /* ---- A COMMIT of two databases ---- */
    {"second-database-too-big",
     {DO(A, side_write, SQLITE_OK), DO(A, attach_side, SQLITE_OK), {LIMIT, 2, 100000}, BEGIN(A),
      SQL(A, "PRAGMA side.cache_size=9999; CREATE TABLE side.t AS SELECT zeroblob(15000000)", SQLITE_OK), COMMIT(A, ANY_RESULT)}},
    {"first-part-unpublished",
     {BEGIN_JOINT_A, ANSWERED_A, {FAIL, A, SQLITE_FULL, "xWrite"}, {EXPECT, A, OUTCOME_UNKNOWN}, JOINT_IS_WHOLE}},
    {"last-part-unpublished",
     {BEGIN_JOINT_A, ANSWERED_A, {FAIL, A, SQLITE_FULL, "xWrite", .skip = 1}, {EXPECT, A, OUTCOME_UNKNOWN},
      JOINT_IS_WHOLE}},
    {"joint-entry-refused",
     {BEGIN_JOINT_A, {FAIL, 1, FLO_NOMEM, "raft_guard_apply"}, COMMIT(A, SQLITE_IOERR), WRITE(C)}},
    {"joint-loses-its-leader", {BEGIN_JOINT_A, COMMIT_SENT_A, {KILL, 1}, {EXPECT, A, SQLITE_OK}, JOINT_IS_WHOLE}},
    {"joint-loses-its-daemon", {BEGIN_JOINT_A, COMMIT_SENT_A, {KILL, 2}, {EXPECT, A, SQLITE_OK}, JOINT_IS_WHOLE}},
    {"joint-guest-is-cut-off",
     {BEGIN_JOINT_A, {KILL, 2}, GO(A, write_commit), UNTIL("client 2.0 sends as a guest PROPOSE_PART"), {CUT, 1},
      {PASS, 0, 100}, {MEND}, {EXPECT, A, SQLITE_OK}, JOINT_IS_WHOLE}},

    /* ---- A client beside a daemon that lives ---- */
    {"beside-a-deferred-proposal",
     {{DISTANCE, 0, 2}, {PASS, 0, 6000}, WRITE(C), WRITE(C), BEGIN(C), {PAUSE, 1}, GO(C, write_commit), {PASS, 0, 5},
      {KILL, 1}, {EXPECT, C, SQLITE_OK}, SQL(A, "PRAGMA busy_timeout=1000; BEGIN IMMEDIATE; COMMIT", SQLITE_OK)}},
    /* A's own proposal frees the lock. Its daemon sees the commit in the log, and takes the lock for kept. */
    {"beside-frees-a-kept-lock",
     {{DISTANCE, 0, 2}, {PASS, 0, 6000}, WRITE(A), WRITE(A), BEGIN(A), {DEAFEN, 2, 560}, {PASS, 0, 450}, {DELAY, 2, 400},
      COMMIT(A, SQLITE_OK), {PASS, 0, 50}, {DEAFEN, 2, 200}, WRITE(L), DO(B, write_nothing, ANY_RESULT)}},
};
const unsigned n_scripts = sizeof scripts / sizeof *scripts;
