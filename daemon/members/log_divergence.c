/* See log_divergence.h. A leader's messages show that by their terms. Where this node's terms are not
 * known so far back, as an earlier release compacted them, it is found more slowly: nobody has
 * applied more than the cluster has committed. That a leader reports less raises the question,
 * and read_index.h answers it. */
#include "daemon/members/log_divergence.h"

#include <unistd.h>

#include "core/dirfile.h"
#include "core/error.h"
#include "daemon/base/log.h"
#include "daemon/base/node.h"
#include "daemon/journal/begin.h"
#include "daemon/members/read_index.h"
#include "daemon/members/peers.h"

#define SURE_MS 500 /* ordinarily its reports are some milliseconds old */

static void begin_anew(struct log_divergence *h)
{
    struct node *n = h->node;
    char dir[DIRFILE_PATH_BYTES];

    dirfile_path(n->settings.dir, "raft", dir);
    h->since = 0;
    if (journal_disown(dir) != FLO_OK) {
        return; /* a full disk? it is tried again */
    }
    log_error("log_disowned",
              "applied=%llu hint=\"this node was restored from a later copy than the others; it "
              "restarts with their data, and keeps copies of its own log and databases\"",
              (unsigned long long)raft_last_applied(&n->raft));
    execv("/proc/self/exe", n->settings.argv);
    _exit(2);
}

void log_divergence_tick(struct log_divergence *h)
{
    struct node *n = h->node;
    const struct peer *p = peers_find(n->peers, n->view.id);
    uint64_t now = uv_now(n->loop), applied = raft_last_applied(&n->raft), index;

    if (h->contradicted) {
        begin_anew(h);
        return;
    }
    if (p == NULL || p->link == NULL || p->ready_term != n->view.term || p->index >= applied) {
        h->since = 0;
    } else if (h->since == 0 || h->term != n->view.term || p->index >= h->applied) {
        *h = (struct log_divergence){
            .node = n, .applied = applied, .term = n->view.term, .since = now};
    } else if (p->reported_at > h->since + SURE_MS &&
               read_index_after(n->read_index, h->since, &index) && index < h->applied) {
        begin_anew(h);
    }
}

void log_divergence_contradicted(struct log_divergence *h)
{
    h->contradicted = true;
}

void log_divergence_init(struct log_divergence *h, struct node *n)
{
    *h = (struct log_divergence){.node = n};
}
