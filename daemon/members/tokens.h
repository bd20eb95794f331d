/* The tokens and invitations that the cluster knows of. Each has a key in the registry:
 *
 *   token/NAME/HASH      FINGERPRINT LAST_DAY MACHINES PEPPER KEY KEY …
 *
 * FINGERPRINT: of the secret that it was made with, in hex. MACHINES: how many an invitation admits; 0 for a token.
 * PEPPER: the index of the last removal before it was recorded. KEY: the public key of each machine that it has admitted.
 *
 * The command records what it makes, and a node what it sees in use. Once a removal has exposed a secret
 * (lib/trust/pepper.h), nodes record nothing more of that secret by themselves, and accept only the recorded tokens.
 * The command's own token then needs the signature of a member, or of a machine that has been admitted since.
 * Loop thread only. */
#ifndef FLOTILLA_TOKENS_H
#define FLOTILLA_TOKENS_H

#include "lib/format/registry_table.h"
#include "lib/trust/invitation.h"
#include "lib/trust/token.h"

#define TOKENS_PREFIX "token/"

struct node;

struct token_record
{
    char name[TOKEN_NAME_MAX + 1], hash[TOKEN_HASH_BYTES];
    uint64_t fingerprint;
    uint32_t last_day;
    uint32_t machines;
    uint64_t pepper; /* tokens_record sets it itself */
};

/* As registry_propose, but what is recorded stays as it is. FLO_LOST: the name is revoked. */
int tokens_record(struct node *n, const struct token_record *r);

/* As token_check, and FLO_NOTFOUND: a removed machine could have made it. The node has a certificate. signer: as
 * from signature_check.
 *
 * *history_from is the log index of the earliest state that the token may see. 0: any. UINT64_MAX: not known yet,
 * because the token is being recorded. */
int tokens_judge(struct node *n, const char *text, const char *signer, struct token *t, uint64_t *history_from);

/* Count the machine with that public key for a genuine invitation; a machine may repeat that. As registry_propose,
 * and FLO_FULL: the invitation is used up. FLO_NOTFOUND: it predates a removal. FLO_IDENTITY: that is no key. */
int tokens_admit(struct node *n, const struct invitation *i, const char *text, const char *machine);

bool tokens_are_revoked(const struct node *n, const char *name);

/* False only if this node has the records, and none has that name. */
bool tokens_may_have(const struct node *n, const char *name);

struct token_record token_record_of(const struct registry_entry *e);

#endif
