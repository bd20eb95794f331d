/* How a new cluster begins: when all in --members are there, and none of them has a log.
 *
 * A node with an empty directory cannot tell whether its cluster is new, or whether it lost what
 * it had. Two that lost theirs would be a majority of three, and shut out the third, which has
 * the data: so all are waited for. Who finds a cluster gets its log from the leader. */
#ifndef FLOTILLA_BOOTSTRAP_H
#define FLOTILLA_BOOTSTRAP_H

#include <raft.h>
#include <stddef.h>
#include <stdint.h>

struct node;
struct settings;

struct bootstrap
{
    struct node *node;
    bool waiting;
    uint64_t say_at; /* uv_now() */
    char said[300];  /* who was missing then */
};

/* A new cluster's configuration; the caller closes it. FLO_NOMEM. */
int bootstrap_members(const struct settings *s, struct raft_configuration *conf);

/* Nobody else has to be asked: a cluster of one, or the operator knows. */
bool bootstrap_at_once(const struct settings *s);

/* Who is waited for, "2=host:port 3=host:port"; false: nobody. */
bool bootstrap_waits(const struct bootstrap *f, char *missing, size_t size);

#endif
