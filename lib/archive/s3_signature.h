/* Amazon's signature of a request, version 4.
 *
 * libcurl can make it too, but each release has its own idea of the URL that it signs. 8.14 takes
 * an encoded "+" in a query for a space, and Amazon's tokens for the next page have such. */
#ifndef FLOTILLA_ARCHIVE_S3_SIGNATURE_H
#define FLOTILLA_ARCHIVE_S3_SIGNATURE_H

#include "lib/archive/store.h"

/* Each as it is sent, which must be in Amazon's canonical form already. */
struct s3_signed
{
    const char *method;
    const char *target;    /* "/path" or "/path?query": see s3_encode() and struct s3_request */
    const char *time;      /* 20130524T000000Z */
    const char *body_hash; /* SHA-256, in hex */
    const char *region;
    /* "name: value", with the names in lower case and in order. NULL stands for none. */
    const char *headers[6];
};

/* The header "Authorization: ...": malloc'd, or NULL. */
char *s3_authorization(const struct s3_signed *request, const struct archive_keys *keys);

#endif
