/* The one judgement of a node. daemon/clients/node_status.c collects its input. */
#ifndef FLOTILLA_NODE_VERDICT_H
#define FLOTILLA_NODE_VERDICT_H

struct node_status;

/* Why a node is not ready. If several apply, it is the first. */
enum obstacle {
    OBSTACLE_NONE,
    OBSTACLE_DISK_HANGS,
    OBSTACLE_LAME_DUCK,
    OBSTACLE_STANDING,
    OBSTACLE_NO_LEADER,
    OBSTACLE_REPLAY,
    OBSTACLE_LEADER_UNREADY,
    OBSTACLE_LEFT_BEHIND,
    OBSTACLE_OPENING,
    OBSTACLE_OUTDATED,
    OBSTACLE_REPLICA,
    OBSTACLE_LACKS_PAGES,
    OBSTACLE_HISTORY,
    OBSTACLE_PROCESSES,
    OBSTACLES
};

#define READY_REASON_BYTES 700

struct node_verdict
{
    enum obstacle obstacle;
    bool is_ready; /* route to me? */
    bool is_well;  /* ready, and it knows of nothing that needs an operator: `flotilla status` exits 0 */
    /* "healthy", "degraded" or "no_leader". Rollouts wait for it, so it ignores the archive, and on the leader
     * it also needs all members to be connected and up to date. */
    const char *word;
    char reason[READY_REASON_BYTES]; /* the obstacle in words; "" if there is none */
};

/* It does not read s->verdict, so v may point there. */
void judge_node(const struct node_status *s, struct node_verdict *v);

#endif
