/* The cluster's settings in Raft's state machine; see config.h. */
#include "lib/base/error.h"
#include "daemon/config/config.h"

bool config_apply(struct node *n, struct cursor body)
{
    char change[SETTING_CHANGE_BYTES];

    return setting_text_decode(&body, change, sizeof change) == FLO_OK && setting_lines_change(n->config->lines, change);
}

int config_encode(const struct node *n, struct buf *out)
{
    return setting_text_encode(out, n->config->lines);
}

bool config_decode(struct node *n, struct cursor *c)
{
    n->config->lines[0] = '\0';
    if (c->n < 8) {
        return true;
    }
    return setting_text_decode(c, n->config->lines, sizeof n->config->lines) == FLO_OK;
}
