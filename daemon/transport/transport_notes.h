/* What the transport remembers about others: what it has logged about them, which nodes
 * encrypt, and which of their processes it has called back. */
#ifndef FLOTILLA_TRANSPORT_NOTES_H
#define FLOTILLA_TRANSPORT_NOTES_H

#include <stdint.h>

#include "daemon/base/fair.h"

#define NOTES_MAX 32

/* Nodes that have spoken TLS since this one started: they are not spoken to openly any more,
 * whatever somebody between the two makes of their answers. */
struct tls_nodes
{
    uint32_t id[NOTES_MAX];
    unsigned n;
};

/* Each log has its own budget, so that strangers cannot silence what is said about members. */
struct notes
{
    struct fair_log strangers; /* incoming, by address */
    struct fair_log proven;    /* incoming, by the node whose certificate or key was shown */
    struct fair_log outgoing;  /* by node */
    struct tls_nodes tls;
    struct
    {
        uint32_t id;
        uint64_t run;
    } runs[NOTES_MAX]; /* by id % NOTES_MAX: forgetting one only costs another call */
};

void notes_speaks_tls(struct notes *notes, uint32_t id);
bool notes_spoke_tls(const struct notes *notes, uint32_t id);

void notes_add_run(struct notes *notes, uint32_t id, uint64_t run);
bool notes_knows_run(const struct notes *notes, uint32_t id, uint64_t run);

#endif
