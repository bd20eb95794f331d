/* What raft replicates: entries made of records.
 *
 * ENTRY, one raft log entry; all numbers little-endian; a multiple of 8 bytes
 * (libraft stores nothing else readably, guard G6):
 *
 *   0      4       8        12       16          24
 *   +------+-------+--------+--------+-----------+--------+------------------+
 *   | FLE1 | bytes | records| format | XXH3-64   | time   | record, record … |
 *   +------+-------+--------+--------+-----------+--------+------------------+
 *
 * valid if and only if the magic matches, bytes is the length of the buffer,
 * the hash is that of all that follows it, and the records fill it exactly.
 * time: from format 4 on, 8 bytes: when the leader made it, in microseconds since 1970.
 * format: which release's records may be in it. A leader writes the newest one
 * that all members read, so a cluster can be upgraded node by node; a node that
 * meets a newer one stops.
 * The records of an entry are of one database, except in a JOINT entry (format 7): that has one
 * whole transaction of each of several databases, which are thus committed together or not at all.
 *
 * RECORD, a multiple of 8 bytes:
 *
 *   0       4     5     6      8
 *   +-------+-----+-----+------+-------------------+--------+--------+
 *   | bytes |kind |words| name | name, padded to 8 | body   | author |
 *   |       |     |     | bytes|                   |        |        |
 *   +-------+-----+-----+------+-------------------+--------+--------+
 *
 * words: the length of the author (lib/format/author.h) divided by 8. It is 0 before format 7, and in all records
 * but a transaction's last.
 *
 * kinds: CREATE and DROP have no body. TRANSACTION's body:
 *
 *   u64 txid           the position after it
 *   u64 before         checksum before it
 *   u64 after          checksum after it
 *   u64 commit_id      random, chosen by the client; tells outcomes apart. 0 if no
 *                      client wrote it (daemon/db/log/log_reset.c). "PART" in the upper
 *                      half: more of an adopted file follows (lib/replica/replica_seed.c)
 *   u32 origin         node the client was on
 *   u32 page_size
 *   u32 n_pages        size of the database after it, in pages
 *   u32 n_images       page images in this record
 *   u32 fragment       0 …  a large transaction is cut into several records,
 *   u32 n_fragments    which follow each other in the log; 1: not cut
 *   images: u32 pgno, u8 encoding, u8 0 ×3, u32 stored bytes, u32 0,
 *           bytes padded to 8
 *   encoding: 0 the page, 1 the page as an LZ4 block, 2 an LZ4 block of its
 *           difference (XOR) from the page as it was before the transaction: all
 *           replicas have that one, or could not apply the record
 *
 * PARCEL is a transaction whose pages are in a file beside the log (lib/format/parcel.h). Its
 * body is that of a TRANSACTION without images, and then:
 *
 *   u64 bytes          of the file
 *   u32 records, u32 0 in the file
 *
 * MEMBER, about a node rather than a database; its name is empty. Body:
 *
 *   u32 id             the node's number
 *   u32 flags          bit 0: it was removed
 *   u64 identity       of its directory: the one that is a member
 *   u16 n, bytes       the address that peers connect to; padded to 8
 *
 * PROGRAM begins or ends a program's lease (lib/format/program.h); its name is empty, too. Body:
 *
 *   u32 number, u32 node, u64 runner, u32 grace_ms
 *   u16 n
 *   u16 flags          bit 0: the program is stopped
 *   n bytes            the program's name; padded to 8
 *
 * SETTING changes one of the cluster's settings; its name is empty, too. Body:
 *
 *   u64 n, bytes       the change (lib/format/setting_lines.h); padded to 8
 *
 * REGISTRY (format 7) is a SETTING in form, with a change of the registry (lib/format/registry_table.h).
 *
 * Each page occurs once in a transaction, in ascending page order. An unknown
 * kind, encoding or magic is FLO_VERSION: the node stops, never skips. */
#ifndef FLOTILLA_ENTRY_H
#define FLOTILLA_ENTRY_H

#include <stddef.h>
#include <stdint.h>

#include "lib/base/buf.h"
#include "lib/base/position.h"
#include "lib/format/program.h"
#include "lib/wire/wire.h"

#define ENTRY_HEADER 24

/* The newest format that is read here. 2 has PARCELs; 3 has names that are paths (db_name.h), and
 * any number of databases; 4 has times; 5 has PROGRAMs; 6 has SETTINGs and stopped programs;
 * 7 has joint entries, authors and the REGISTRY. */
#ifndef ENTRY_FORMAT
#define ENTRY_FORMAT 7
#endif

/* A transaction is cut into records of about this many bytes. Stays below
 * WIRE_BODY_MAX with one more page of 64 KiB and the headers. */
#define RECORD_BYTES_TARGET (1u << 20)

#define ENTRY_FORMAT_TIME 4
#define ENTRY_FORMAT_FLOOR 6 /* every release that the handshake lets in reads it */
#define ENTRY_FORMAT_JOINT 7
#define ENTRY_FORMAT_AUTHOR 7
#define ENTRY_FORMAT_REGISTRY 7

enum record_kind {
    RECORD_TRANSACTION = 1,
    RECORD_CREATE = 2,
    RECORD_DROP = 3,
    RECORD_MEMBER = 4,
    RECORD_PROGRAM = 6,
    RECORD_SETTING = 7,
    RECORD_REGISTRY = 8
};

/* What the handshake between nodes has room for, less its NUL. */
#define MEMBER_ADDRESS_MAX 95

struct member_record
{
    uint32_t id;
    bool removed;
    uint64_t identity;
    char address[MEMBER_ADDRESS_MAX + 1];
};

struct record
{
    enum record_kind kind;
    char db[DB_NAME_MAX + 1];    /* "" unless it is about a database */
    struct member_record member; /* for RECORD_MEMBER only */
    struct program_lease lease;  /* for RECORD_PROGRAM only */
    struct cursor setting;       /* for RECORD_SETTING and RECORD_REGISTRY: its body, borrowed */
    /* The rest for RECORD_TRANSACTION only. */
    uint64_t txid;
    uint64_t before;
    uint64_t after;
    uint64_t commit_id;
    uint32_t origin;
    uint32_t page_size;
    uint32_t n_pages;
    uint32_t n_images;
    uint32_t fragment;
    uint32_t n_fragments;
    struct wire_blob images; /* borrowed from the decoded bytes */
    struct wire_blob author; /* the same; may be empty */
    uint64_t parcel_bytes;   /* 0: the pages are here */
    uint32_t parcel_records;
};

/* Transactions that are not the last of a database's way into the cluster
 * (lib/replica/replica_seed.c) have a commit id by which they are told from others. */
#define COMMIT_ID_PART ((uint64_t)0x50415254 << 32) /* "PART" */

static inline uint64_t commit_id_of_part(uint64_t id)
{
    return COMMIT_ID_PART | (uint32_t)id;
}

static inline bool commit_id_is_part(uint64_t id)
{
    return id >> 32 == COMMIT_ID_PART >> 32;
}

/* Is it the whole transaction, or the last part of it? */
static inline bool record_is_last(const struct record *r)
{
    return r->fragment + 1 == r->n_fragments;
}

/* Decode one record that fills data[0..n) exactly. FLO_CORRUPT, FLO_VERSION.
 * The images are checked too, except for the content of LZ4 blocks. */
int record_decode(const void *data, size_t n, struct record *r);

/* Encode CREATE or DROP, appending to out. FLO_INVALID for a bad name. */
int record_encode_simple(struct buf *out, enum record_kind kind, const char *db);

/* Encode MEMBER, appending to out. FLO_INVALID for number or identity 0, or an
 * empty address. */
int record_encode_member(struct buf *out, const struct member_record *m);

/* The body of a MEMBER record by itself, which manifests contain, too. */
int member_encode(struct buf *out, const struct member_record *m);
int member_decode(struct cursor *c, struct member_record *m);

/* The same three for PROGRAM. The lease must be valid. */
int record_encode_program(struct buf *out, const struct program_lease *lease);
int program_lease_encode(struct buf *out, const struct program_lease *lease);
int program_lease_decode(struct cursor *c, struct program_lease *lease);

/* And for SETTING. A manifest has all settings in one such body. size: of text. */
int record_encode_setting(struct buf *out, const char *change);
int setting_text_encode(struct buf *out, const char *text);
int setting_text_decode(struct cursor *c, char *text, size_t size);

/* And for REGISTRY. */
struct registry_line;
int record_encode_registry(struct buf *out, const char *change);
int registry_change_decode(struct cursor *c, struct registry_line *change);

/* Walk the images of a decoded record: c starts as cursor_of(r->images.data,
 * r->images.len). Writes the page into image (page_size bytes) and its number
 * into *pgno; or, if *difference is set, what page_xor() with the page as it was
 * before the transaction makes the page of. FLO_NOTFOUND at the end, FLO_CORRUPT. */
int record_next_image(struct cursor *c, uint32_t page_size, uint32_t *pgno,
                      uint8_t *image, bool *difference);

/* image ^= before, page_size bytes each. */
void page_xor(uint8_t *image, const uint8_t *before, uint32_t page_size);

/* Wrap n_records encoded records into an entry, with the present time. The memory is malloc'd
 * (raft_malloc's default is malloc) and the caller's. FLO_NOMEM. */
int entry_wrap(const void *records, size_t n, uint32_t n_records, uint32_t format,
               void **entry, size_t *entry_n);

/* Only the header that these records get, in a format without a time. */
void entry_head(const void *records, size_t n, uint32_t n_records, uint32_t format,
                uint8_t out[ENTRY_HEADER]);

/* Check an entry's header and hash, and walk its records: c starts as
 * whatever entry_open made of it; entry_next gives each record's bytes (for
 * record_decode) and FLO_NOTFOUND at the end. FLO_CORRUPT, FLO_VERSION. */
int entry_open(const void *data, size_t n, struct cursor *c);
int entry_next(struct cursor *c, const void **record, size_t *n);

/* entry_open without the hash, for an entry that will be checked before it is applied. */
int entry_peek(const void *data, size_t n, struct cursor *c);

/* Are the records that c walks those of a joint entry? */
bool entry_is_joint(struct cursor c);

/* An entry with only this record of a joint one, and with the same time. Memory and errors as for entry_wrap. */
int entry_of_part(const void *joint, const void *record, size_t n, void **entry, size_t *entry_n);

/* The format of an entry, without a look at the rest. 0: this is none. */
uint32_t entry_format(const void *data, size_t n);

/* Its time, in the same way. 0: it has none. */
int64_t entry_time_us(const void *data, size_t n);

#endif
