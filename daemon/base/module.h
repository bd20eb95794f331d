/* A part of the daemon, as its host sees it. Each part exports one NAME_module, and daemon/modules.h lists them.
 * Every member is optional. The host calls the modules in the order of that list, stage by stage. */
#ifndef FLOTILLA_MODULE_H
#define FLOTILLA_MODULE_H

#include <stddef.h>

#include "daemon/base/node.h"

/* The directory and the ports come early, so that a name that is taken ends the start before Raft has a log. */
enum start_stage {
    START_STATE,     /* memory only */
    START_DIRECTORY, /* its lock, and who this node is */
    START_MEMBERS,   /* who the others are, certificates, and the port for them */
    START_THREADS,
    START_HTTP,
    START_LINKS,
    START_RAFT,
    START_LOG, /* what needs Raft's log */
    START_CLIENTS,
    START_WATCHING, /* nothing can fail any more */
    START_STAGES
};

/* From the outside inwards: what a stage cancels is answered by parts that still work. */
enum stop_stage {
    STOP_WORK,
    STOP_CLIENTS,
    STOP_THREADS,
    STOP_LINKS,
    STOP_GUESTS,
    STOP_SERVICES,
    STOP_LAST, /* later, when Raft and all threads have ended */
    STOP_STAGES
};

#define MODULE_MESSAGES 128

struct module
{
    size_t size, place; /* see MODULE_STATE */

    /* After an error, n->errmsg has one line, and the process ends. */
    int (*start[START_STAGES])(struct node *n);
    void (*stop[STOP_STAGES])(struct node *n);

    void (*tick)(struct node *n);
    bool (*is_busy)(const struct node *n); /* so the ticks must not slow down */

    /* A link to a member was made: first what this node is, then how it fares. Or the link was lost. */
    void (*greet)(struct node *n, uint32_t id);
    void (*greet_late)(struct node *n, uint32_t id);
    void (*peer_down)(struct node *n, uint32_t id);

    /* Messages other than answers, from members or this node. No two modules hear the same type. */
    void (*hear[MODULE_MESSAGES])(struct node *n, uint32_t from, const struct wire_msg *m);
};

/* The host makes this pointer of struct node point to zeroed memory, which lasts as long as the node. */
#define MODULE_STATE(field) .size = sizeof *(struct node){}.field, .place = offsetof(struct node, field)

#endif
