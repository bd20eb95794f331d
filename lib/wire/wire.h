/* The message codec of the client socket and of the peer links.
 *
 * A message is a 16-byte header and a body, all numbers little-endian:
 *
 *   0       4       8              16
 *   +-------+---+---+---------------+----------------------------+
 *   | body  |ty |ver|   request     | body: the fields of WIRE_* |
 *   | bytes |pe |   |               | below, in order, no padding|
 *   +-------+---+---+---------------+----------------------------+
 *
 * It is valid if and only if body bytes <= WIRE_BODY_MAX, ver is a version that
 * is spoken here, type is one of those listed, and the fields fill the body
 * exactly.
 *
 * request is chosen by whoever asks and repeated in the answer; 0 where no
 * answer is expected. Fields are u8, u32, u64, str (u16 length, bytes, at most
 * WIRE_STR_MAX, no NUL inside) and blob (u32 length, bytes). Decoded blobs are
 * borrowed from the buffer that was decoded; strings are copied.
 *
 * "Since" names the protocol version that introduced a message between nodes, if the previous release lacks it.
 * doc/internals/protocol.md has the connections, their timeouts and their errors.
 *
 * The list of messages is the X-macro table below; the structs, the encoder
 * and the decoder are made from it, so they cannot disagree. */
#ifndef FLOTILLA_WIRE_H
#define FLOTILLA_WIRE_H

#include <stddef.h>
#include <stdint.h>

#include "lib/base/buf.h"
#include "lib/base/db_name.h"
#include "lib/base/life.h"

/* The newest version spoken here. Each link uses the newest one that both ends speak (lib/wire/handshake.h).
 * A message that changes gets a new number in the version that changes it; the old one stays until no
 * supported release sends it. */
#ifndef WIRE_VERSION
#define WIRE_VERSION 16
#endif
#define WIRE_OLDEST 1 /* the previous release's extension stamps this on all that it sends to its daemon */
#define WIRE_HEADER 16
#define WIRE_BODY_MAX (2u << 20)
#define WIRE_STR_MAX 255

typedef char wire_str[WIRE_STR_MAX + 1];
struct wire_blob
{
    const uint8_t *data; /* borrowed */
    uint32_t len;
};

/* ---- Answers that several requests share -------------------------------- */

/* code: enum flo_error; text: what happened and what to do next, or "". */
#define WIRE_RESULT(F) F(u32, code) F(u64, txid) F(str, text)

/* ---- Application -> its node's daemon ------------------------------------ */

/* First message on the client socket. Answer: WELCOME or RESULT. Under `flotilla run`, program is
 * WIRE_RUN and the number of the process that runs the transactions. The daemon then does not give
 * up a commit that is in doubt. */
#define WIRE_HELLO(F) F(u32, pid) F(str, program)
#define WIRE_RUN "under flotilla run: " /* longer than a process's name can be */
#define WIRE_CLIENT_VERSION 15 /* in the header of a client's messages once it is welcome; until then 1 */
#define WIRE_WELCOME(F) \
    F(u32, node_id) F(u64, max_transaction_bytes) F(str, cluster)

/* Make the database known to the whole cluster if create is set and it is not
 * there yet; else FLO_NOTFOUND, and there is an empty file, as SQLite makes one when a database
 * is opened. Answer: RESULT; txid 0 says that nothing was ever written. FLO_DESYNCED: this node
 * lacks its content; with txid WIRE_ALL_LOST, all nodes do. FLO_INVALID: its file cannot be adopted. */
#define WIRE_ALL_LOST UINT64_MAX
#define WIRE_OPEN(F) F(str, db) F(u8, create) F(u32, timeout_ms)

/* First write to an empty database: commit page 1 with these properties.
 * page_size 512..65536; auto_vacuum 0..2; encoding 1..3 as in SQLite's header.
 * Answer: RESULT; FLO_EXISTS when it has pages already, FLO_LOST when another has the write lock.
 *
 * A daemon grants the lock before that, at txid 0. The holder
 * unlocks the fence and sends INIT in place of RELEASE: the lock is kept for its next LOCK, even while
 * the daemon drains. */
#define WIRE_INIT(F) \
    F(str, db) F(u32, page_size) F(u8, auto_vacuum) F(u8, encoding) \
    F(u32, timeout_ms)

/* Ask for the write lock. timeout_ms 0: only if it is free now. fresh: SQLite
 * will retry with a new read snapshot if told that it is busy, so the daemon
 * may answer FLO_STALE to get an old snapshot out of the WAL. Answer: GRANT or
 * RESULT (FLO_BUSY, FLO_FULL, FLO_NOLEADER, FLO_DESYNCED, FLO_STALE, …). FLO_BUSY with txid
 * WIRE_IN_USE: another client is in a write transaction, so the lock is not about to be free.
 * WIRE_UPKEEP: no writer is known to be in the way, only the node's own work or the network.
 * A request with timeout_ms 0 waits for those, so the client asks again with 0.
 *
 * fresh is WIRE_GUESS if the transaction may never write (ext/lock/lock_reserve.c). A refusal then fails nothing, and
 * comes early unless other writers are the cause. Requests with timeout_ms 0 wait for a guess. */
#define WIRE_GUESS 2
#define WIRE_AFTER_GUESS_MS 1000 /* a writer behind a guess has its timeout anew after it, but at most this */
#define WIRE_GUESSES_MS 10000    /* for how long after its own timeout */
#define WIRE_LOCK(F) F(str, db) F(u32, timeout_ms) F(u8, fresh)
#define WIRE_IN_USE UINT64_MAX
#define WIRE_UPKEEP (UINT64_MAX - 1)

/* The client has given up because others held the lock; or, if it polls, it is going to ask again. Answer:
 * RESULT, whose text names the holder. */
#define WIRE_REFUSED(F) F(str, db) F(u8, polls)
#define WIRE_LOCK_IS_HELD "another transaction holds the write lock" /* begins such a text */

/* grant names this grant on this node; the holder takes the write fence and
 * finds the same number there (lib/replica/fence.h) before it touches the WAL. held is
 * the leader's number for it, with which it can be claimed (PEER_LOCK). */
#define WIRE_GRANT(F) F(u64, grant) F(u64, txid) F(u64, held)

/* Stop waiting for the LOCK with this request number; or end a large COMMIT or PENDING, which is
 * answered with FLO_BUSY if it is not proposed yet. No answer of its own:
 * the LOCK is answered with FLO_BUSY, or with the GRANT that was under way,
 * which the client then releases. Number 0 cancels nothing, and shows that the client is alive.
 * Also to the leader, for a PEER_LOCK, or for a guest's PROPOSE whose parcel has no majority yet; and
 * to the source of a resync, for RESYNC_BEGIN. */
#define WIRE_CANCEL(F) F(u64, cancelled)

/* Commit WAL frames (mxFrame, last_frame]; the last one's header is not in the
 * file yet, it is here. commit_id: random, tells outcomes apart. Answer:
 * RESULT with the txid; FLO_LOST, FLO_BUSY (certainly not), FLO_UNKNOWN, …
 *
 * While a large COMMIT, a CHECKPOINT or a prolonged LOCK is under way, the daemon sends an empty RESULT with
 * request 0 every 50 ms, because a committing client takes 100 ms of silence for a hang. */
#define WIRE_COMMIT(F) \
    F(u64, grant) F(u64, commit_id) F(u32, last_frame) F(u32, n_pages) \
    F(blob, header)
#define WIRE_LEASE_ENDED UINT64_MAX /* as the txid of FLO_LOST: the program's lease (lib/format/program.h) */

/* As COMMIT, for one part of a joint commit (ext/commit/joint.h). joint: random, and the same in all n_parts.
 * wait_ms: how much longer than usual the other parts may take. Once all members read joint entries, a daemon has
 * WIRE_JOINS among its features. RELEASE ends the wait for the other parts. */
#define WIRE_PART(F) F(u64, joint) F(u32, n_parts) F(u32, wait_ms)
#define WIRE_COMMIT_PART(F) WIRE_COMMIT(F) WIRE_PART(F)
#define WIRE_JOINS "joins"
#define WIRE_PARTS_MAX 64 /* of about a MiB each: they must fit into raft's window */

/* The holder is done. linger_ms > 0: keep the lock for it that long, because
 * it will ask again with a fresh snapshot. No answer. */
#define WIRE_RELEASE(F) F(u64, grant) F(u32, linger_ms)
#define WIRE_LINGER_MAX_MS 750

/* As LOCK, from a client that may write behind transactions which are not committed yet. If
 * the baton is open then (lib/replica/fence.h), the grant is good for all who know it, as often as
 * they like, until it is closed, gets another number or its time is up; there is no RELEASE. Otherwise the
 * GRANT works as for LOCK. A COMMIT with nothing pending before it makes a shared grant that client's alone. */
#define WIRE_SHARE(F) F(str, db) F(u32, timeout_ms) F(u8, fresh)
#define WIRE_RIDES 3   /* as fresh: those may also be another node's, which the client would never propose */
#define WIRE_CAREFUL 4 /* the same, but it prefers the lock alone while the node has no other writer */

/* Behind its WELCOME a daemon names its features, in a RESULT with request 0 and this txid. The previous
 * release's extension does without those that are not named. */
#define WIRE_FEATURES_TXID 2
#define WIRE_HOLDERS "holders" /* no daemon before the previous release has it */
#define WIRE_READERS "readers" /* it knows READ_FRESH and SEEN */
#define WIRE_FEATURES "checkpoint leases " WIRE_HOLDERS " " WIRE_READERS

/* In the text of that RESULT: the node's setting `pipeline` is on. When that has changed, the RESULT
 * is sent again, before the client's next request is handled. */
#define WIRE_PIPELINES "pipeline"

/* Under a shared grant, transaction txid is pending (lib/replica/commit_rules.h), and the
 * fence was unlocked. last_frame 0: nothing was written, but what others wrote was read, up to
 * txid. Answer: RESULT when that is decided, and published here. A daemon that cannot decide it ends the
 * connection, so that the client does. */
#define WIRE_PENDING(F) \
    F(str, db) F(u64, grant) F(u64, txid) F(u64, commit_id) F(u32, last_frame)

/* Wait until the local replica has applied txid. Answer: RESULT. */
#define WIRE_WAIT(F) F(str, db) F(u64, txid) F(u32, timeout_ms)

/* Confirm leadership with a majority, then wait until the local replica has
 * applied all that was committed when the question was asked (raft
 * dissertation, section 6.4). Answer: RESULT. */
#define WIRE_READ(F) F(str, db) F(u32, timeout_ms)

/* As READ, but the node's read lease will do, and is asked for (daemon/db/read_lease.h). FLO_SHUTDOWN: the daemon
 * does not have the files or the log, so the client asks as a guest. */
#define WIRE_READ_FRESH(F) WIRE_READ(F)

/* Wait until every fresh read sees this committed transaction. Also from a member or a guest to the leader, since
 * version 16. Answer: RESULT. A client asks unless the answer to its commit has the text WIRE_IS_SEEN. After
 * WIRE_SEEN_MS it needs no answer, because no mandate lasts that long. */
#define WIRE_SEEN(F) F(str, db) F(u64, txid)
#define WIRE_IS_SEEN "seen"
#define WIRE_SEEN_MS 1000

/* Was this commit committed? Answer: RESULT: FLO_OK yes, FLO_NOTFOUND
 * certainly not, FLO_UNKNOWN cannot tell yet; or, with txid 0, any more. The text is
 * WIRE_ORIGIN_CHECKED if "not" also holds for every other database that the id may be of (lib/format/commit_id.h). */
#define WIRE_OUTCOME(F) F(str, db) F(u64, txid) F(u64, commit_id)
#define WIRE_ORIGIN_CHECKED "origin"

/* Rows for the virtual tables. table: enum wire_table. Answer: ROWS. */
#define WIRE_TABLE(F) F(u8, table)

/* cells: for each row, for each column, a str; in the table's column order. With
 * WIRE_ROWS_FULL bytes or more there may be further databases. */
#define WIRE_ROWS(F) F(u32, n_rows) F(u32, n_columns) F(blob, cells)
#define WIRE_ROWS_FULL (1u << 20)

/* Admin verbs as functions. verb: "resync" (arg: a node's address or number);
 * "drop" (arg: a database's name).
 * Answer: RESULT. */
#define WIRE_ADMIN(F) F(str, verb) F(str, arg)

/* Verbs of `flotilla run`. The first two are about the database whose lock the session has alone,
 * and are answered with FLO_LOST if it has none. */
#define WIRE_VERB_KEEP "keep"     /* see that it can be restored; text: the kept copy, or "" */
#define WIRE_VERB_REMOVE "remove" /* drop it */
#define WIRE_VERB_RMDIR "rmdir"   /* arg: a folder that is gone here; send FOLDER_GONE */
#define WIRE_VERB_FIRST "first"   /* arg: a folder; text: the first database below it, or "" */
#define WIRE_VERB_LEASE "lease"   /* arg: a lease's number; FLO_IDENTITY: it has ended */

/* Of `flotilla restore`: check the next pages of the database in arg. FLO_OK: all are intact.
 * FLO_STALE: ask again for the rest. FLO_BUSY: ask again later, after a repair for example.
 * FLO_CORRUPT: no node has an intact copy. Any other answer: it cannot be checked. */
#define WIRE_VERB_CHECK "check"

/* Before a restore or a rename: the database in arg is to allow no more than another. The verb goes on with one of
 * these letters and that one's name. FLO_OK: it will. FLO_NOTFOUND: the other has the default. FLO_BUSY: ask again.
 * WIRE_LIKE_MOVED is WIRE_LIKE_PRESENT, and also records the other as a former name (daemon/history/purge.h). */
#define WIRE_VERB_LIKE "like "
enum { WIRE_LIKE_PRESENT = 'n', WIRE_LIKE_DROPPED = 'd', WIRE_LIKE_ARCHIVED = 'a', WIRE_LIKE_MOVED = 'm' };

/* Of a reader that has found a corrupt page: check it, and repair it if it is. arg: its number, a space,
 * and the database. FLO_BUSY: ask again. */
#define WIRE_VERB_PAGE "page"

/* Make a file that has the database as it was at a moment (lib/base/moment.h). Answer: MOMENT_IS, or
 * RESULT. text: the file's name in MOMENTS_DIRECTORY if code is FLO_OK, else why there is none.
 * A daemon of a release without history ends the connection. */
#define WIRE_MOMENT(F) F(str, db) F(str, at)
#define WIRE_MOMENT_IS(F) \
    F(u32, code) F(u64, txid) F(u64, checksum) F(u64, time_us) F(blob, text)

/* The next frames of a stream of changes (lib/wire/changes_frame.h), up to transaction `to`. Members ask
 * each other, too, and name the database's life; clients send 0. tables: names, each with a NUL.
 * Answer: CHANGES_ARE, with the frames if code is FLO_OK, else with the reason; its
 * `to` is at most the newest transaction. The answer comes when there are more frames, up to about 256 KiB,
 * or after 15 s. */
#define WIRE_CHANGES(F) F(str, db) F(u64, life) F(u8, form) F(blob, tables) F(blob, place) F(u64, to)
#define WIRE_CHANGES_ARE(F) F(u32, code) F(u64, to) F(blob, bytes)

/* Copy the WAL into the database file. Answer: RESULT; FLO_BUSY: a reader is in the way of some
 * of it. timeout_ms is for a replica that is not open. */
#define WIRE_CHECKPOINT(F) F(str, db) F(u8, kind) F(u32, timeout_ms)
enum wire_checkpoint {
    WIRE_CHECKPOINT_COPY,
    WIRE_CHECKPOINT_FULL, /* also sync the file, and send back writers that wait for this client */
    WIRE_CHECKPOINT_TO_READ /* COPY, and send back all waiting writers. */
};

/* What `flotilla import` of earlier releases sends. Answer: RESULT FLO_VERSION. */
#define WIRE_IMPORT(F) \
    F(u64, grant) F(u64, commit_id) F(u8, patient) F(u32, page_size) \
    F(u32, n_pages) F(u32, first) F(blob, images)

/* Unasked for, request 0: this node is a lame duck (on) or not any more; also
 * behind the WELCOME of a lame duck. It is going to close the session. After its grace, it answers
 * LOCK, SHARE and INIT with FLO_SHUTDOWN. */
#define WIRE_LAME_DUCK(F) F(u8, on)

/* ---- Daemon -> daemon ---------------------------------------------------- */

/* Sent on every link when it opens, when a replica's state changes, when a
 * leader becomes ready, and ten times a second: the truth behind sync-status.
 * sent_us and echo_us are microseconds of the asking side's clock, for the round
 * trip. index: last raft index applied. ready_term and
 * ready_index: the term this node leads and has a committed barrier in, or 0.
 * leader_term: that of the ready leader that it follows; what it holds under
 * earlier ones it has claimed before it says so.
 * format: the newest format of log entries that it reads (lib/format/entry.h).
 * lame_duck: it is draining, and must not be given leadership.
 * no_room: it takes no more of raft's log: its disk is full, or the log cannot be
 * compacted.
 * databases: n times (str name, u64 txid, u64 checksum, u8 enum db_health). A node with
 * many may leave out those that are closed. Then it adds two u32: how many of these it
 * does not know to be at the log's position, and how many of those it knows to be behind. */
#define WIRE_PROGRESS(F) \
    F(u64, term) F(u64, index) F(u64, ready_term) F(u64, ready_index) \
    F(u64, leader_term) \
    F(u64, free_bytes) F(u64, sent_us) F(u64, echo_us) F(u32, format) \
    F(u8, lame_duck) F(u8, no_room) F(u32, n_databases) F(blob, databases)

/* As PROGRESS. lives: the u64 index and u64 term of each of those databases. Since version 16. */
#define WIRE_PROGRESS_LIVES(F) WIRE_PROGRESS(F) F(blob, lives)

/* The next message on this link means the database of this life, and no other of its name. It precedes locks,
 * proposals, ENTRY and RESYNC_BEGIN; before the answer to a PEER_LOCK it is the life that the leader has.
 * No answer. Since version 16. */
#define WIRE_ABOUT(F) F(u64, index) F(u64, term)
#define WIRE_LIVES_VERSION 16

/* As LOCK, forwarded to the leader; txid is the asking replica's position.
 * held: the number of a grant that the asking side has from a leader or a node
 * that is gone, to have it confirmed before all who wait; 0: none.
 * Answer: any ENTRYs that it lacks, then PEER_GRANT; or RESULT. A guest has no
 * other way to learn what it lacks: FLO_STALE when the leader has not all of it
 * any more. A lease asks with WIRE_LEASE_MS. It may then be granted a
 * position that is proposed and not yet committed. */
#define WIRE_LEASE_MS (24u * 3600 * 1000)
#define WIRE_PEER_LOCK(F) F(str, db) F(u32, timeout_ms) F(u64, txid) F(u64, held)
#define WIRE_PEER_GRANT(F) \
    F(u64, term) F(u64, grant) F(u64, txid) F(u64, checksum)

/* A committed record (lib/format/entry.h), ahead of raft's own announcement. */
#define WIRE_ENTRY(F) F(blob, record)

/* One record of a transaction, in order; last set on the final one, which is
 * answered: RESULT. Refused unless the receiver leads this very term. If its program's lease has ended, a
 * member gets FLO_LOST, and a guest FLO_IDENTITY. */
#define WIRE_PROPOSE(F) F(u64, term) F(u64, grant) F(u8, last) F(blob, record)
/* As the last PROPOSE; or, if these are the records of several transactions, one after the
 * other, all of them are committed together, or none. keep: enum wire_keep.
 * Answer: RESULT with the last one's txid. */
enum wire_keep {
    WIRE_KEEP_NOT, /* the lock ends with this commit */
    WIRE_KEEP,
    WIRE_KEEP_RENEWED /* and is not taken away for WIRE_CLAIM_MS */
};

/* How long the lock waits for its holder after that one's leader or link has gone. A client notices
 * at once, but may wait for the processor: 100 ms were too few for one write in 30,000. */
#define WIRE_CLAIM_MS 250

/* How much of another machine's wait can be relied on, as clocks differ in rate. */
#define WIRE_DESPITE_DRIFT(ms) ((ms) * 9 / 10)
#define WIRE_FRESH_MS WIRE_DESPITE_DRIFT(WIRE_CLAIM_MS)

/* PROPOSE_ALL is described at enum wire_keep. PEER_RELEASE gives the lock back; no answer. */
#define WIRE_PROPOSE_ALL(F) F(u64, term) F(u64, grant) F(u8, keep) F(blob, records)
#define WIRE_PEER_RELEASE(F) F(u64, term) F(u64, grant)

/* As PROPOSE_ALL, with the one record of a joint commit's part (daemon/leader/leader_joint.c). A member is answered
 * when all parts are decided. A guest cannot wait with one part while it sends the next: until the leader has
 * all, it gets FLO_UNKNOWN at once, and its part is kept. Since version 16. */
#define WIRE_PROPOSE_PART(F) WIRE_PROPOSE_ALL(F) WIRE_PART(F)

/* To a guest, before a PEER_GRANT: all members read joint entries. No answer. Since version 16. */
#define WIRE_ALL_JOIN(F) F(u8, unused)
#define WIRE_JOINT_VERSION 16

/* The leader took this grant back (it lasted too long, or leadership ended). The client's COMMIT still goes
 * to the leader, which answers FLO_LOST if someone else has the lock or has written. */
#define WIRE_REVOKED(F) F(u64, term) F(u64, grant)

/* Somebody else waits for the lock that this grant has. With a request number,
 * the answer is RESULT: FLO_BUSY if a client is writing under the grant, else FLO_OK.
 * A renewed lease also gets it when the leader drains, or a disk is full. */
#define WIRE_WANTED(F) F(u64, term) F(u64, grant)

/* Who has the lock (daemon/base/holder.h). To the leader before that answer, or before a guest's PEER_LOCK; from
 * the leader to members that wait. No answer. */
#define WIRE_HOLDER(F) \
    F(str, db) F(u32, node) F(u32, pid) F(u32, uid) F(u64, ms) F(u8, is_guess) F(str, program) F(str, user)

/* Read index. Answer: READ_INDEX_IS or RESULT. Before it answers the leader has a
 * majority CONFIRM_TERM: RESULT, FLO_OK when the voter knows of no later one. Its txid is
 * what confirmation_give() returns (daemon/members/confirmation.h). */
#define WIRE_READ_INDEX(F) F(u32, timeout_ms)
#define WIRE_TERM_ONLY UINT32_MAX /* as timeout_ms: wait for no commit, and so for no disk */
#define WIRE_READ_INDEX_IS(F) F(u64, index)
#define WIRE_CONFIRM_TERM(F) F(u64, term)

/* As READ_INDEX, with the sender's term after its read began. The answer's index may not be committed yet. */
#define WIRE_READ_IN_TERM(F) F(u64, term)

/* Read leases (daemon/leader/readers.h), since version 16. ASK_LEASE is answered with READ_LEASE, whose ms count
 * from when it was sent; 0: the holder is to give its lease back. REACHED has no answer. Nor has UNREAD: this
 * proposal needs no SEEN, if its node learns of the commit in this term. */
#define WIRE_ASK_LEASE(F) F(u64, term) F(u64, reached)
#define WIRE_READ_LEASE(F) F(u64, index) F(u32, ms)
#define WIRE_REACHED(F) F(u64, index) F(u8, gives_back)
#define WIRE_UNREAD(F) F(u64, term) F(u64, txid) F(u64, commit_id)
#define WIRE_READERS_VERSION 16

/* Page-difference resync, asked by the one that needs it. hashes: u64 each, of
 * pages first .. ; n_pages 0 when it has none. Answer: PAGES …, then
 * RESYNC_END (or RESULT on failure). The source sends no more than a window of
 * PAGES messages that were not answered by PAGES_ACK. */
#define WIRE_RESYNC_BEGIN(F) F(str, db) F(u32, page_size) F(u32, n_pages)
#define WIRE_RESYNC_HASHES(F) F(u32, first) F(u8, last) F(blob, hashes)
/* pages: lib/wire/pages.h */
#define WIRE_PAGES(F) F(u32, page_size) F(u32, n_images) F(blob, pages)
#define WIRE_PAGES_ACK(F) F(u32, n_images)
#define WIRE_RESYNC_END(F) \
    F(u64, txid) F(u64, checksum) F(u32, n_pages) F(u32, page_size) \
    F(u64, compared) F(u64, sent_pages) F(u64, sent_bytes)
/* Leader to follower: resync now (all databases). Answer: RESULT. */
#define WIRE_RESYNC_ORDER(F) F(str, reason)

/* A piece of a parcel (lib/format/parcel.h) of `bytes`, from `at` on; 0: it is still being written, and
 * the last piece will say. Answer: RESULT, txid: how much
 * of it is there, also if another piece is next; all of it: on the disk. Also from a guest to
 * the leader, who brings it to the others. FLO_STALE: resume from txid. PARCEL_OFF: its transaction will
 * never be committed. */
#define WIRE_PARCEL(F) \
    F(str, db) F(u64, txid) F(u64, commit_id) F(u64, bytes) F(u64, at) F(blob, piece)
#define WIRE_PARCEL_OFF(F) F(str, db) F(u64, commit_id)

/* A request of SQL over HTTP, for the node that has its stream (daemon/http/relay.h). relay: the
 * sender's number for it. route: 0 is /sql, 1 a pipeline, 2 a cursor. role: the caller's. Each
 * step before WIRE_RELAY_CANCEL is answered with RELAYED: with status 0 while more of the body is to
 * come, then with a piece of the `bytes` that are the answer. These are str code, str field,
 * str commit, str message, and the body. level: 0 local, 1 linearizable, 2 fresh, which acb853cb takes for 1.
 *
 * One without a baton is a forwarded write. Its answer begins with a u64:
 * a txid that includes all that it has read and written. */
#define WIRE_RELAY_CALLER_SHIFT 32 /* the bits of `relay` from here on tell callers apart, unless they are 0 */
#define WIRE_RELAY(F) \
    F(u64, relay) F(u8, step) F(u8, route) F(u8, role) F(u8, level) F(u32, timeout_ms) \
    F(str, db) F(str, baton) F(blob, piece)
#define WIRE_RELAYED(F) F(u32, status) F(u32, bytes) F(blob, piece)
#define WIRE_RELAY_CONFINED 0x80u /* in role: the token is limited */
enum wire_relay_step {
    WIRE_RELAY_PIECE, /* of the body */
    WIRE_RELAY_RUN,   /* its last piece */
    WIRE_RELAY_FETCH, /* the next piece of the answer */
    WIRE_RELAY_CANCEL,
    WIRE_RELAY_CALLER /* before the first piece: a u64, the token's history_from, and the caller's name. Since version 16 */
};

/* Remove this folder if it is empty once raft's log is applied up to index (daemon/db/files/folders.h).
 * No answer. */
#define WIRE_FOLDER_GONE(F) F(str, folder) F(u64, index)

/* What the sender knows of the archive (daemon/history/memo.h), on a new link and when that changes.
 * A node that has never heard of one sends none. No answer. */
#define WIRE_ARCHIVE(F) F(u64, cluster) F(u64, used_url) F(u8, has_setting)

/* What only the sender can see (daemon/members/health.h), on a new link and when that changes.
 * has_expired: its certificate. pid, is_stuck, db: a client that holds others up; pid 0: none.
 * linked: the members that it has a link to, a u32 each. behind: if it leads, those that do not
 * store what it sends. slow_links: how many (daemon/leader/reach.h). wants_to_lead: see
 * daemon/leader/prefer.h. No answer. */
#define WIRE_HEALTH(F) \
    F(u8, disk_is_slow) F(u8, disk_hangs) F(u8, has_expired) F(u8, slow_links) F(u8, wants_to_lead) \
    F(u32, pid) F(u8, is_stuck) F(str, db) F(blob, linked) F(blob, behind)

/* To a guest that waits or holds a lock, so that both ends notice a dead link. No answer. */
#define WIRE_ALIVE(F) F(u8, unused)

/* The sender has raft's log on disk up to this entry (daemon/members/early_commit.h). From a leader
 * it also says that the two are a majority. No answer. */
#define WIRE_STORED(F) F(u64, term) F(u64, index)

/* The names of revoked tokens (daemon/members/revocation.h). text: the sender's list, or nothing if
 * that has not changed. stored: the digest of the list on its disk. No answer. */
#define WIRE_DENYLIST(F) F(u64, stored) F(blob, text)

/* To the leader: a change of the registry (daemon/members/registry.h). pepper: the index of the last removal that the
 * sender knows of. No answer. Since 16. */
#define WIRE_REGISTRY(F) F(u64, pepper) F(blob, change)

/* The version of the sender's program, on a new link. No answer. */
#define WIRE_PROGRAM(F) F(str, version)

/* The committed MEMBER record of the sender's leader, and its index (daemon/members/vouch.h). No answer. */
#define WIRE_VOUCH(F) F(u64, index) F(blob, record)

/* A runner's report (lib/format/program.h): to its daemon, which fills in host and passes it on to the leader; or
 * as a guest. left_ms: until it would stop the program. Answer: ORDER, or RESULT; FLO_VERSION: the
 * leader runs the previous release, and has not heard from every member. An ORDER_WAIT that names a lease, or an
 * ORDER_STOP that names no node, says that an administrator has stopped the program. A holder gets its ORDER only
 * once a majority has confirmed the term. */
#define WIRE_RUNNER(F) \
    F(str, name) F(u64, runner) F(u64, serial) F(u32, grace_ms) F(u32, lease) F(u32, left_ms) \
    F(u8, state) F(u8, host) F(u8, failures)
#define WIRE_ORDER(F) F(u8, order) F(u32, lease) F(u32, node)

/* The runners that the leader of this term knows, on a new link and when that changes. Each is a str name,
 * u64 runner, u32 node, u8 state and u8 failures. No answer. */
#define WIRE_RUNNERS(F) F(u64, term) F(blob, list)

/* Sent before each RUNNERS: how often programs have ended (daemon/programs/endings.h). Each is a str name,
 * u32 node and u32 times. No answer. */
#define WIRE_ENDINGS(F) F(u64, term) F(blob, list)

/* The pages that the sender lacks (struct lack in daemon/status/status.h), on a new link and when that
 * changes. No answer. */
#define WIRE_LACK(F) F(u32, n_databases) F(u8, step) F(u8, percent) F(u64, bytes) F(str, db)

/* To the leader of this term: the entry at index waits for this parcel or, if bytes is 0, for the
 * database's pages (daemon/db/log/gate.h). Answer: RESULT. FLO_NOTFOUND: nobody has them, and the entries
 * up to the index in txid may be stored without. */
#define WIRE_NEED(F) F(u64, term) F(u64, index) F(str, db) F(u64, txid) F(u64, commit_id) F(u64, bytes)

/* The leader asks a voter to hold back all later leaders for ms (daemon/leader/mandate.h). A voter in that
 * term sends PLEDGE, with the same sent_at. bound_ms: what is left of its pledges to earlier leaders. */
#define WIRE_CANVASS(F) F(u64, term) F(u64, sent_at) F(u32, ms)
#define WIRE_PLEDGE(F) F(u64, term) F(u64, sent_at) F(u32, ms) F(u32, bound_ms)

/* To a member, just before the PEER_GRANT for its request `asked`: nobody else commits within ms of when
 * it sent that request, unless it gives the lock back or learns of a later term. No answer. */
#define WIRE_FRESH(F) F(u64, asked) F(u64, ms)

/* The sender's struct troubles (daemon/status/status.h), on a new link and when that changes. No answer. */
#define WIRE_TROUBLES(F) \
    F(u64, min_free_bytes) F(u8, disk_is_low) F(u8, shortage) F(u64, authority) F(u64, other_authority) \
    F(u32, n_stuck) F(str, stuck) F(u32, n_set_aside) F(str, set_aside)

/* How far the sender's log reached when its process `run` started, and up to which committed index it is on
 * the disk now (daemon/members/rollback.c). No answer. */
#define WIRE_EXTENT(F) F(u64, run) F(u64, start_index) F(u64, durable_index)

/* The last entry of the sender's log, whether the sender is a copy that has not caught up, and its voters as
 * u32s (daemon/members/copied.h). No answer. Since version 16. */
#define WIRE_WITNESS(F) F(u64, index) F(u64, term) F(u8, is_copy) F(blob, voters)
#define WIRE_WITNESS_VERSION 16

/* From the leader: a guest with the receiver's identity asks for this database's lock. Answer: RESULT;
 * FLO_EXISTS: the receiver has the files, so that guest uses a copy of them. */
#define WIRE_GUEST_CHECK(F) F(str, db)
#define WIRE_OF_COPY (UINT64_MAX - 2) /* as the txid of the FLO_BUSY that the guest then gets */

/* A piece of at most `most` bytes of the receiver's history. Up to `bytes`, the fields are a struct excerpt_query
 * (lib/history/excerpt.h). The others are 0 for the first piece, and then name the rest of what the answer has named.
 * Answer: EXCERPT_IS, with excerpt_find's code; FLO_BUSY: ask again; FLO_VERSION: it keeps no history. Since version 16. */
#define WIRE_EXCERPT_PLACE(F) F(u32, serial) F(u8, kind) F(u64, time_us) F(u64, number) F(u64, at) F(u64, end)
#define WIRE_EXCERPT(F) \
    F(str, db) F(u64, life) F(u64, index) F(u8, wanted) F(u64, txid) F(u64, checksum) F(u64, to_txid) \
    F(u64, commit_id) F(u64, bytes) F(u32, most) WIRE_EXCERPT_PLACE(F)
#define WIRE_EXCERPT_IS(F) F(u32, code) WIRE_EXCERPT_PLACE(F) F(blob, piece)
#define WIRE_EXCERPT_VERSION 16

/* Whether the sender's history is off, or has no room for a database; on a new link and when that changes. No answer.
 * Since version 16. */
#define WIRE_HISTORY(F) F(u8, is_partial)

/* ---- Guest -> leader ------------------------------------------------------ */
/* A guest link (daemon/leader/client_links.h) begins with WELCOME or RESULT FLO_NOTLEADER,
 * request 0. On a guest link the text of FLO_NOTLEADER is the leader's address
 * and txid its number; "" and 0: not known. */

/* Confirm leadership with a majority, then send the committed records after
 * txid. Answer: ENTRY …, RESULT with the txid that is reached by then; or
 * RESULT alone: FLO_STALE when it has not all of them any more. */
#define WIRE_GUEST_READ(F) F(str, db) F(u64, txid) F(u32, timeout_ms)

/* The guest's files are of the database that had this name at that index of the log. If it has been made
 * anew since, the link's requests get FLO_NOTFOUND, or an unknown outcome. No answer. */
#define WIRE_LIFE(F) F(str, db) F(u64, index)

#define WIRE_MESSAGES(M)                      \
    M(RESULT, result, 1)                      \
    M(HELLO, hello, 2)                        \
    M(WELCOME, welcome, 3)                    \
    M(OPEN, open, 4)                          \
    M(INIT, init, 5)                          \
    M(LOCK, lock, 6)                          \
    M(GRANT, grant, 7)                        \
    M(CANCEL, cancel, 8)                      \
    M(COMMIT, commit, 9)                      \
    M(RELEASE, release, 10)                   \
    M(WAIT, wait, 11)                         \
    M(READ, read, 12)                         \
    M(OUTCOME, outcome, 13)                   \
    M(TABLE, table, 14)                       \
    M(ROWS, rows, 15)                         \
    M(ADMIN, admin, 16)                       \
    M(IMPORT, import, 17)                     \
    M(LAME_DUCK, lame_duck, 18)               \
    M(SHARE, share, 19)                       \
    M(PENDING, pending, 20)                   \
    M(MOMENT, moment, 21)                     \
    M(MOMENT_IS, moment_is, 22)               \
    M(CHECKPOINT, checkpoint, 23)             \
    M(CHANGES, changes, 24)                   \
    M(CHANGES_ARE, changes_are, 25)           \
    M(REFUSED, refused, 26)                   \
    M(COMMIT_PART, commit_part, 27)           \
    M(READ_FRESH, read_fresh, 28)             \
    M(SEEN, seen, 29)                         \
    M(PROGRESS, progress, 32)                 \
    M(PEER_LOCK, peer_lock, 33)               \
    M(PEER_GRANT, peer_grant, 34)             \
    M(ENTRY, entry, 35)                       \
    M(PROPOSE, propose, 36)                   \
    M(PEER_RELEASE, peer_release, 37)         \
    M(REVOKED, revoked, 38)                   \
    M(READ_INDEX, read_index, 39)             \
    M(READ_INDEX_IS, read_index_is, 40)       \
    M(RESYNC_BEGIN, resync_begin, 41)         \
    M(RESYNC_HASHES, resync_hashes, 42)       \
    M(PAGES, pages, 43)                       \
    M(PAGES_ACK, pages_ack, 44)               \
    M(RESYNC_END, resync_end, 45)             \
    M(RESYNC_ORDER, resync_order, 46)         \
    M(GUEST_READ, guest_read, 47)             \
    M(CONFIRM_TERM, confirm_term, 48)         \
    M(PROPOSE_ALL, propose_all, 49)           \
    M(WANTED, wanted, 50)                     \
    M(PARCEL, parcel, 51)                     \
    M(PARCEL_OFF, parcel_off, 52)             \
    M(RELAY, relay, 53)                       \
    M(RELAYED, relayed, 54)                   \
    M(FOLDER_GONE, folder_gone, 55)           \
    M(ARCHIVE, archive, 56)                   \
    M(HEALTH, health, 57)                     \
    M(ALIVE, alive, 58)                       \
    M(STORED, stored, 59)                     \
    M(DENYLIST, denylist, 60)                 \
    M(REGISTRY, registry, 110)                \
    M(PROGRAM, program, 61)                   \
    M(VOUCH, vouch, 62)                       \
    M(RUNNER, runner, 63)                     \
    M(ORDER, order, 64)                       \
    M(RUNNERS, runners, 65)                   \
    M(LACK, lack, 66)                         \
    M(NEED, need, 67)                         \
    M(CANVASS, canvass, 68)                   \
    M(PLEDGE, pledge, 69)                     \
    M(FRESH, fresh, 70)                       \
    M(LIFE, life, 71)                         \
    M(TROUBLES, troubles, 72)                 \
    M(EXTENT, extent, 73)                     \
    M(WITNESS, witness, 88)                   \
    M(GUEST_CHECK, guest_check, 74)           \
    M(HOLDER, holder, 75)                     \
    M(READ_IN_TERM, read_in_term, 76)         \
    M(ENDINGS, endings, 77)                   \
    M(EXCERPT, excerpt, 94)                   \
    M(HISTORY, history, 96)                   \
    M(EXCERPT_IS, excerpt_is, 95)             \
    M(PROPOSE_PART, propose_part, 78)         \
    M(ALL_JOIN, all_join, 79)                 \
    M(ABOUT, about, 80)                       \
    M(ASK_LEASE, ask_lease, 82)               \
    M(READ_LEASE, read_lease, 83)             \
    M(REACHED, reached, 84)                   \
    M(UNREAD, unread, 85)                     \
    M(PROGRESS_LIVES, progress_lives, 81)

enum wire_type {
#define M(NAME, member, number) MSG_##NAME = number,
    WIRE_MESSAGES(M)
#undef M
};

/* The virtual tables that a TABLE request can fill (columns in ext/vtab.c and
 * daemon/clients/session_tables.c, in the same order). */
enum wire_table {
    TABLE_STATUS = 1, /* one row */
    TABLE_NODES = 2,
    TABLE_DATABASES = 3,
    TABLE_MORE_DATABASES = 4 /* those behind the session's last answer */
};

/* A replica as sync-status tells it. */
enum db_health {
    DB_HEALTHY = 0,
    DB_LAGGING = 1,
    DB_DESYNCED = 2,
    DB_UNKNOWN = 3
};

/* One message. type says which member of the union holds the fields. */
struct wire_msg
{
    enum wire_type type;
    uint64_t request;
    struct life of; /* not encoded: between members it travels as ABOUT. Index 0: none */
    union {
#define WIRE_FIELD_u8(name) uint8_t name;
#define WIRE_FIELD_u32(name) uint32_t name;
#define WIRE_FIELD_u64(name) uint64_t name;
#define WIRE_FIELD_str(name) wire_str name;
#define WIRE_FIELD_blob(name) struct wire_blob name;
#define F(type, name) WIRE_FIELD_##type(name)
#define M(NAME, member, number) \
    struct                      \
    {                           \
        WIRE_##NAME(F)          \
    } member;
        WIRE_MESSAGES(M)
#undef M
#undef F
    };
};

/* Append the encoding of m. FLO_INVALID for an unknown type or an overlong
 * string, FLO_TOOBIG for a body over WIRE_BODY_MAX, and buf_append's errors;
 * on error out is as it was. */
int wire_encode(struct buf *out, const struct wire_msg *m);

/* Make an encoded message one of an older version. */
void wire_set_version(uint8_t *message, uint16_t version);

/* The version of a message of which the header is there. */
uint16_t wire_get_version(const uint8_t *message);

/* Decode the message at the start of data. *consumed is its length, or 0 when
 * more bytes are needed; m is filled only when *consumed > 0. FLO_PROTOCOL and
 * FLO_VERSION: close the connection. Blobs point into data. Allocates nothing.
 */
int wire_decode(const uint8_t *data, size_t n, struct wire_msg *m,
                size_t *consumed);

/* The message's name, for logs: "LOCK"; "?" when unknown. */
const char *wire_name(enum wire_type type);

/* Strings inside blobs (ROWS cells, PROGRESS databases). */
int wire_put_str(struct buf *out, const char *s);
int wire_put_blob(struct buf *out, struct wire_blob v);
struct wire_blob wire_get_blob(struct cursor *c);
void wire_get_str(struct cursor *c, wire_str out);

#endif
