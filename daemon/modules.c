/* See modules.h. */
#include "daemon/modules.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#define M(name) &name##_module,
static const struct module *const modules[] = {MODULES(M) nullptr};
#undef M

/* Runs its body with each module as m. */
#define FOR_MODULES for (const struct module *const *at = modules, *m = *at; m != nullptr; m = *++at)
#define CALL_ALL(function, ...)       \
    FOR_MODULES {                     \
        if (m->function != nullptr) { \
            m->function(__VA_ARGS__); \
        }                             \
    }

static const struct module *hearers[MODULE_MESSAGES];

static size_t aligned(size_t size)
{
    return (size + alignof(max_align_t) - 1) / alignof(max_align_t) * alignof(max_align_t);
}

struct node *modules_new_node(void)
{
    size_t used = aligned(sizeof(struct node)), size = used;

    FOR_MODULES {
        size += aligned(m->size);
    }
    char *block = calloc(1, size);
    FOR_MODULES {
        if (block != nullptr && m->size != 0) {
            memcpy(block + m->place, &(void *){block + used}, sizeof(void *));
            used += aligned(m->size);
        }
    }
    return (struct node *)block;
}

int modules_start(struct node *n)
{
    int rc = 0;

    for (enum start_stage stage = START_STATE; stage < START_STAGES; stage++) {
        FOR_MODULES {
            rc = rc == 0 && m->start[stage] != nullptr ? m->start[stage](n) : rc;
        }
    }
    return rc;
}

void modules_stop(struct node *n, enum stop_stage stage)
{
    CALL_ALL(stop[stage], n)
}

void modules_tick(struct node *n)
{
    CALL_ALL(tick, n)
}

bool modules_are_busy(const struct node *n)
{
    FOR_MODULES {
        if (m->is_busy != nullptr && m->is_busy(n)) {
            return true;
        }
    }
    return false;
}

void modules_greet(struct node *n, uint32_t id)
{
    CALL_ALL(greet, n, id)
    CALL_ALL(greet_late, n, id)
}

void modules_peer_down(struct node *n, uint32_t id)
{
    CALL_ALL(peer_down, n, id)
}

bool modules_hear(struct node *n, uint32_t from, const struct wire_msg *msg)
{
    if (msg->type >= MODULE_MESSAGES) {
        return false;
    }
    if (hearers[msg->type] == nullptr) { /* looked up once, because commits pass here */
        FOR_MODULES {
            if (m->hear[msg->type] != nullptr) {
                assert(hearers[msg->type] == nullptr);
                hearers[msg->type] = m;
            }
        }
    }
    if (hearers[msg->type] == nullptr) {
        return false;
    }
    hearers[msg->type]->hear[msg->type](n, from, msg);
    return true;
}
