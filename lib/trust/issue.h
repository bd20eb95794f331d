/* Making what bundle.h reads. Whoever has the file of authorities signs for the cluster:
 *
 *   CERTIFICATE, PRIVATE KEY, FLOTILLA SECRET     and, while they change, once more
 *
 * The first of them signs. All texts are malloc'd, and hold keys: issue_forget() them. why:
 * BUNDLE_WHY_BYTES. */
#ifndef FLOTILLA_ISSUE_H
#define FLOTILLA_ISSUE_H

#include <stddef.h>
#include <stdint.h>

#define AUTHORITY_FILE "authority.pem"
#define AUTHORITY_DAYS 3650
#define CERTIFICATE_DAYS 800 /* browsers take no more than 825 */

/* A new authority, for a cluster of that name. */
int issue_authority(const char *cluster, char **text, char *why);

/* The cluster that a file of authorities is for. FLO_CORRUPT. */
int issue_cluster(const char *authorities, char cluster[64]);

/* True if the text is a file of authorities; a node's bundle is not. */
bool issue_is_authority(const char *text);

bool issue_name_valid(const char *name);

struct issue_node
{
    uint32_t node;
    const char *const *names; /* of its machine, and addresses */
    size_t n_names;
    unsigned days; /* 0: CERTIFICATE_DAYS */
};

/* A node's flotilla.pem. FLO_CORRUPT: authorities is not such a file; FLO_INVALID: a name. */
int issue_bundle(const char *authorities, const struct issue_node *what, char **text, char *why);

/* Replace the authority, in three steps, between which all nodes get new files: a second one is
 * added (*step 0), it becomes the first (1), the old one goes (2). */
int issue_rotate(const char *authorities, char **text, unsigned *step, char *why);

/* How many of those steps the file has behind it: 1 or 2, or 0 outside a rotation. */
unsigned issue_rotation_step(const char *authorities);

/* The fingerprint (secret.h) of the file's newer authority, or of its only one; 0: the file is damaged. */
uint64_t issue_newest(const char *authorities);

/* That authority alone; NULL: out of memory. */
char *issue_copy_newest(const char *authorities);

/* How many of the three steps towards the authority with that fingerprint have been applied to the file. */
unsigned issue_steps_to(const char *authorities, uint64_t fingerprint);

/* The first step, with an authority that was made elsewhere. FLO_INVALID: it is not one of this cluster. */
int issue_add(const char *authorities, const char *added, char **text, char *why);

void issue_forget(char *text);

#endif
