/* A problem, and the kind of its fix. daemon/http/commands.h turns that into commands. */
#ifndef FLOTILLA_PROBLEM_H
#define FLOTILLA_PROBLEM_H

#include "daemon/status/status.h"

enum fix_kind {
    FIX_NONE,
    FIX_MAJORITY,
    FIX_START,       /* of a member */
    FIX_LOG,         /* of a member */
    FIX_ROOM,        /* of a member */
    FIX_UNDRAIN,     /* of a member */
    FIX_ADD,         /* of a member */
    FIX_CERTIFICATE, /* of a member */
    FIX_DISK,        /* of a member */
    FIX_LINK,        /* of a member */
    FIX_BLOCKER,     /* of a member */
    FIX_INODES,      /* of a member */
    FIX_MEMBERS,
    FIX_PROGRAMS,
    FIX_FORGET,   /* of a program */
    FIX_TRANSFER, /* of a program: to a node that stands by */
    FIX_HELD,  /* of a database */
    FIX_DECIDE /* of a database */
};

struct fix
{
    enum fix_kind kind;
    const struct member_status *member; /* NULL: this node */
    const struct db_status *database;
    const struct program_status *program;
    uint32_t pid; /* of FIX_BLOCKER */
};

/* One thing that is wrong with this node, or that it knows of another, in the words of /readyz. */
struct problem
{
    const char *check, *why; /* "leader" "unknown: …" */
    const char *remedy;      /* NULL: why says it, or it passes by itself */
    bool serious;            /* it keeps somebody from working, or is about to */
    struct fix fix;          /* never FIX_NONE if there is a remedy */
    const char *cause;       /* of a sickness, for programs; else NULL, and the rest is 0 */
    uint32_t node, peer;     /* peer: the other end of a link */
};

typedef void problem_cb(void *data, const struct problem *p);

#endif
