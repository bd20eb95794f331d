/* One database on several nodes as of one transaction: ask all of them at once
 * for /_db/NAME/pages?at=TXID, and compare what they send as it comes.
 *
 * Each node holds a view of its replica while its answer lasts, so all nodes
 * answer for the very same position or it is no result. Limits: 2 s to connect,
 * STREAM_ANSWER_MS until a node says whether it can, 30 s without a byte. */
#ifndef FLOTILLA_CLI_PAGE_STREAM_H
#define FLOTILLA_CLI_PAGE_STREAM_H

#include "cli/base/fetch.h"
#include "cli/verify/page_compare.h"

#define STREAM_ANSWER_MS 15000 /* daemon/db/backup.h waits up to 13 s */

struct stream_answer
{
    long code; /* HTTP status; 0: no answer */
    uint64_t txid, checksum, bytes;
    uint32_t page_size;
    char error[FETCH_ERROR_BYTES]; /* what went wrong, "" if nothing did */
};

/* With whole: pages too, into cmp, which is the caller's to close if true comes
 * back; else only the positions. True if every node answered for txid, and sent
 * everything. answers[i] in any case. multi keeps the connections for the next
 * call, which saves a TLS handshake per database and node. */
bool stream_compare(CURLM *multi, char *const *http, unsigned n, const char *db,
                    uint64_t txid, bool whole, struct page_compare *cmp,
                    struct stream_answer *answers);

#endif
