/* See share.h. */
#include "daemon/base/share.h"

#include <sodium.h>
#include <string.h>

/* The key need not be secret: finding a name with the hash of a given one takes 2^64 tries even so. */
struct source source_of_name(const char *name)
{
    static const unsigned char key[crypto_shorthash_KEYBYTES];
    struct source s = {.kind = SOURCE_NAME};

    static_assert(sizeof s.id == crypto_shorthash_BYTES, "the hash fills the id");
    crypto_shorthash((unsigned char *)&s.id, (const unsigned char *)name, strlen(name), key);
    return s;
}

struct claim claim_of_database(const char *name)
{
    struct source database = source_of_name(name);

    return (struct claim){.caller = database, .database = database};
}

bool claim_equal(const struct claim *a, const struct claim *b)
{
    return source_equal(a->caller, b->caller) && source_equal(a->database, b->database);
}

void share_count(struct share *s, const struct claim *holder, uint64_t amount)
{
    s->by_all += amount;
    s->by_caller += source_equal(holder->caller, s->claim.caller) ? amount : 0;
    s->by_database += source_equal(holder->database, s->claim.database) ? amount : 0;
}

uint64_t share_held(const struct share *s)
{
    return (s->by_caller + s->by_database) / 2;
}

/* For an amount of 1 this is the rule as share.h states it: afterwards, at most one more is held than is free.
 * Where there are few, rounding would let one caller shut others out of a database that they share. */
bool share_allows(const struct share *s, uint64_t amount, uint64_t total)
{
    uint64_t taken = s->by_all + amount, held = share_held(s) + amount;
    bool is_first = s->by_caller == 0 && amount == 1 && s->by_database <= total / 2;

    return taken <= total && (is_first || held <= total - taken + 1);
}
