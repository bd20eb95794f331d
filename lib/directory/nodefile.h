/* The two text files of a node's directory that say who it is and whom it
 * knows. The daemon writes them; the extension reads them when there is no
 * daemon to ask.
 *
 * "flotilla.id":
 *
 *   flotilla 1                   the format
 *   cluster NAME                 to the end of the line; see cluster_name_valid
 *   node NUMBER
 *   identity 16 hex digits       never 0
 *   joined 0|1                   raft's log has begun
 *
 * "peers", a line for each node that was ever seen, this one too:
 *
 *   NUMBER IDENTITY INDEX REMOVED ADDRESS [IP]
 *
 * identity: 16 hex digits, never 0; index: of its record in raft's log, 0: none
 * yet; removed 0|1; address host:port, without blanks, at most
 * MEMBER_ADDRESS_MAX bytes; ip: where it last answered, if it was dialled by name, so that
 * guests need no name server. After a blank, a later release may add more. Both files
 * are written whole or not at all (lib/base/dirfile.h), so what does not parse was damaged,
 * or written by somebody else. Of "peers" the other lines count then.
 *
 * Nothing is allocated. Thread-safe. */
#ifndef FLOTILLA_NODEFILE_H
#define FLOTILLA_NODEFILE_H

#include <stddef.h>
#include <stdint.h>

#include "lib/format/entry.h"

#define INSTALLED_DIR "/var/lib/flotilla" /* the service's */

#define IDENTITY_FILE "flotilla.id"
#define IDENTITY_FILE_BYTES 512
#define HTTP_SOCKET_FILE IDENTITY_FILE ".http" /* no database of any release can have this name */
#define HTTP_SOCKET_HEADER "X-Flotilla-Directory" /* tells a user on the port where that socket is */
#define PEERS_FILE "peers"
#define PEERS_FILE_BYTES 16384 /* MEMBERS_KNOWN_MAX lines */

/* With certificates only (daemon/base/credentials.h). */
#define GUEST_KEY_FILE "guest.key"
#define GROUP_TOKEN_FILE "flotilla.pem.group"
#define DATABASE_KEY_SUFFIX "-key"
#define NO_STRANGERS_FILE "no-strangers" /* directories of b32abfb and 29291c4 lack it */
#define TLS_ONLY_FILE "tls-only"

#define MEMBERS_MAX 9        /* of a cluster, at one time */
#define MEMBERS_KNOWN_MAX 64 /* numbers that are remembered, removed ones too */

#define CLUSTER_NAME_MAX 63
#define PEER_IP_MAX 45

struct identity_file
{
    char cluster[CLUSTER_NAME_MAX + 1];
    uint32_t node;
    uint64_t identity;
    bool joined;
};

struct peer_line
{
    struct member_record rec;
    uint64_t index;
    char ip[PEER_IP_MAX + 1]; /* or "" */
};

/* 1 to CLUSTER_NAME_MAX bytes, and none of them a control character. */
bool cluster_name_valid(const char *name);
#define CLUSTER_NAME_RULE "a cluster's name must have 1 to 63 bytes, and no control characters"

/* FLO_CORRUPT: damaged, or of another version. */
int identity_parse(const char *text, struct identity_file *out);
void identity_print(const struct identity_file *in,
                    char out[IDENTITY_FILE_BYTES]);

/* The lines that can be read into out; returns their number. *skipped: how many others
 * there are, also those for which there is no room. It may be NULL. */
unsigned peers_parse(const char *text, struct peer_line out[MEMBERS_KNOWN_MAX],
                     unsigned *skipped);

/* One line with its newline, as snprintf. */
int peers_print_line(const struct peer_line *in, char *out, size_t max);

#endif
