/* Raft's configuration; see configuration.h. */
#include "daemon/journal/configuration.h"

#include <string.h>

#include "lib/base/buf.h"
#include "lib/base/error.h"

#define FORMAT 1
#define SERVERS_MAX 1000

int configuration_decode(const void *bytes, size_t n, struct raft_configuration *out)
{
    struct cursor c = cursor_of(bytes, n);
    bool known = cursor_u8(&c) == FORMAT;
    uint64_t count = cursor_u64(&c);

    raft_configuration_init(out);
    if (!known || c.bad || count == 0 || count > SERVERS_MAX) {
        return FLO_PROTOCOL;
    }
    for (uint64_t i = 0; i < count; i++) {
        uint64_t id = cursor_u64(&c);
        size_t len = c.bad ? 0 : strnlen((const char *)c.p, c.n);
        const char *address = (const char *)cursor_bytes(&c, len + 1);
        int role = cursor_u8(&c);
        int rv = c.bad || id == 0 ? RAFT_MALFORMED
                                  : raft_configuration_add(out, id, address, role);
        if (rv != 0) {
            return rv == RAFT_NOMEM ? FLO_NOMEM : FLO_PROTOCOL;
        }
    }
    return FLO_OK;
}

int configuration_entry(const struct raft_configuration *conf, uint64_t term,
                        struct raft_entry *out)
{
    *out = (struct raft_entry){.term = term, .type = RAFT_CHANGE};
    if (raft_configuration_encode(conf, &out->buf) != 0) {
        return FLO_NOMEM;
    }
    out->batch = out->buf.base;
    return FLO_OK;
}
