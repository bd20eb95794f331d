/* A request for SQL whose stream is on another node goes there over the peer link, so that a load
 * balancer may send each request of a transaction anywhere.
 *
 *   the node with the client            the node with the stream
 *   RELAY piece, …, RELAY run   ---->   a sql_job, as if the client had asked here
 *                               <----   RELAYED: the first piece of its answer
 *   RELAY fetch                 ---->   the next piece, …
 *
 * The first node has judged the caller's role; the second one applies that role's limits. One piece
 * of a request is under way at a time, so relays cannot fill a link that raft's commits need.
 *
 *   no link yet, just after a start       the request waits 2 s for the link; then 503 "starting"
 *   no link, or it is lost                unknown_outcome: this request, or an earlier one with its
 *                                         baton, may have had a COMMIT. For a reader, stream_expired
 *   the client goes                       the job is ended, and its stream with it
 *
 * A forwarded write (forward.h) goes the same way, without a baton. If it was certainly not run, or is
 * refused with 503, the first node does it itself. Its answer is held until that node's replica has
 * the write, so that the client can read it there.
 *
 * Loop thread only. */
#ifndef FLOTILLA_RELAY_H
#define FLOTILLA_RELAY_H

#include "lib/wire/wire.h"

#define RELAY_PIECE (128u << 10)

struct http_request;
struct node;

/* ---- relay_out.c ---- */

/* Have that node do the request's job. True: job->done will be called, from the loop. False: the
 * job is answered already. */
bool relay_submit(struct http_request *req, uint32_t node);

/* Before the loop waits: deliver the held answers that are due, and send the requests whose link
 * has come. */
void relay_deliver_held(struct node *n);

#endif
