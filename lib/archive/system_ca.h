/* The certificate authorities that this machine trusts. */
#ifndef FLOTILLA_ARCHIVE_SYSTEM_CA_H
#define FLOTILLA_ARCHIVE_SYSTEM_CA_H

#include <curl/curl.h>

/* libcurl knows only the file of the distribution that built it, and the tarball brings Debian's
 * libcurl to all others. If that file is missing, this gives the handle the one that exists here. */
void system_ca_use(CURL *c);

#endif
