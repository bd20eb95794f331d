/* The catalog as the caller of a request sees it. For a limited token, other databases do not exist,
 * so they can change neither what a name means nor which error it gets. Whatever looks up a name that
 * a caller has typed must use these instead of their namesakes in daemon/db/catalog.h. */
#ifndef FLOTILLA_VISIBLE_H
#define FLOTILLA_VISIBLE_H

#include "daemon/db/catalog.h"

struct http_request;

const struct db_row *visible_find(const struct http_request *req, const char *name);
const struct db_row *visible_resolve(const struct http_request *req, const char *text);

/* Hidden databases use up no looks, and never appear in w->after. */
const struct db_row *visible_next(const struct http_request *req, struct catalog_walk *w);

/* As catalog_label. */
const char *visible_label(const struct http_request *req, const char *name);

#endif
