/* Who a node is and whom it knows, as text; see nodefile.h. */
#include "lib/directory/nodefile.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "lib/base/error.h"

#define LINE_BYTES 256

bool cluster_name_valid(const char *name)
{
    size_t n = 0;

    for (; name[n] != '\0'; n++) {
        if ((unsigned char)name[n] < ' ' || name[n] == 0x7f || n == CLUSTER_NAME_MAX) {
            return false;
        }
    }
    return n > 0;
}

int identity_parse(const char *text, struct identity_file *out)
{
    struct identity_file f = {0};
    int joined, end = 0;

    if (sscanf(text,
               "flotilla 1\ncluster%*1[ ]%63[^\n]\nnode %" SCNu32
               "\nidentity %16" SCNx64 "\njoined %1d%n",
               f.cluster, &f.node, &f.identity, &joined, &end) != 4 ||
        text[end + (int)strspn(text + end, "\n")] != '\0' || joined < 0 ||
        joined > 1 || f.node == 0 || f.identity == 0) {
        return FLO_CORRUPT;
    }
    f.joined = joined != 0;
    *out = f;
    return FLO_OK;
}

void identity_print(const struct identity_file *in,
                    char out[IDENTITY_FILE_BYTES])
{
    snprintf(out, IDENTITY_FILE_BYTES,
             "flotilla 1\ncluster %s\nnode %" PRIu32 "\nidentity %016" PRIx64
             "\njoined %d\n",
             in->cluster, in->node, in->identity, in->joined);
}

static bool parse_line(const char *line, struct peer_line *out)
{
    struct peer_line p = {0};
    int removed, end = 0;

    if (sscanf(line, "%" SCNu32 " %16" SCNx64 " %" SCNu64 " %1d %95[^ ]%n",
               &p.rec.id, &p.rec.identity, &p.index, &removed, p.rec.address,
               &end) != 5 ||
        (line[end] != '\0' && line[end] != ' ') || removed < 0 || removed > 1 || p.rec.id == 0 ||
        p.rec.identity == 0) {
        return false;
    }
    line += end;
    if (sscanf(line, " %45[0-9a-f.:]%n", p.ip, &end) != 1 || (line[end] != '\0' && line[end] != ' ')) {
        p.ip[0] = '\0';
    }
    p.rec.removed = removed != 0;
    *out = p;
    return true;
}

/* One without its end was cut off, and its address may be, too. */
static bool read_line(const char *text, size_t len, struct peer_line *out)
{
    char line[LINE_BYTES];

    if (len >= sizeof line || text[len] == '\0') {
        return false;
    }
    memcpy(line, text, len);
    line[len] = '\0';
    return parse_line(line, out);
}

unsigned peers_parse(const char *text, struct peer_line out[MEMBERS_KNOWN_MAX],
                     unsigned *skipped)
{
    unsigned n = 0, bad = 0;

    while (*text != '\0') {
        size_t len = strcspn(text, "\n");

        if (n < MEMBERS_KNOWN_MAX && read_line(text, len, &out[n])) {
            n++;
        } else {
            bad++;
        }
        text += len + (text[len] == '\n');
    }
    if (skipped != NULL) {
        *skipped = bad;
    }
    return n;
}

int peers_print_line(const struct peer_line *in, char *out, size_t max)
{
    return snprintf(out, max, "%" PRIu32 " %016" PRIx64 " %" PRIu64 " %d %s%s%s\n",
                    in->rec.id, in->rec.identity, in->index, in->rec.removed,
                    in->rec.address, in->ip[0] != '\0' ? " " : "", in->ip);
}
