/* Tells the cluster of a new token or invitation, so that it outlasts a removal (daemon/members/tokens.h). */
#ifndef FLOTILLA_CLI_RECORD_H
#define FLOTILLA_CLI_RECORD_H

#include "cli/base/cli.h"
#include "lib/trust/secret.h"

struct to_record
{
    const char *name, *text;
    const char *file;      /* that has the secret */
    const uint8_t *secret;
    uint32_t last_day;
    unsigned machines; /* 0: it is a token */
};

enum recorded {
    RECORDED,
    RECORDED_AT_USE,  /* no leader has answered, and the nodes will record it when they see it */
    RECORDED_NEVER,   /* a member runs 0.5.0 */
    RECORDED_REFUSED  /* after a complaint: it would not work */
};

/* The nodes are those of the options, or the default ones. */
enum recorded record_in_cluster(const struct args *a, const struct to_record *r);

#endif
