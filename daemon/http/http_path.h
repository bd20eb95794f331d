/* Which route a path belongs to, and which database it names.
 *
 * libSQL's clients add "v2/pipeline" or the like to a base URL. If the base has no final slash, some
 * of them first drop its last part, and the server cannot tell. There are two forms of a base:
 *
 *   /_libsql/NAME/LEVEL/db       LEVEL is a read level or "migration"; "db" is there to be dropped.
 *                                It is read from its end, and LEVEL is required, so NAME may be any name
 *   /_db/NAME/[linearizable/]    released. It needs its final slash, and a name may end in
 *                                "/linearizable", too
 *
 * Nothing here allocates. */
#ifndef FLOTILLA_HTTP_PATH_H
#define FLOTILLA_HTTP_PATH_H

#include "lib/base/db_name.h"
#include "daemon/sql/service.h"

#define HTTP_LIBSQL_URL "http://NODE/_libsql/NAME/fresh/db"

struct http_request;

struct http_path
{
    const char *rest; /* in the path: what follows the fixed beginning of the pattern */
    char typed[DB_EXACT_MAX + 1]; /* the database, as the path spells it */
    char name[DB_NAME_MAX + 1];   /* that database, or the name a new one would get; "": invalid or none */
    enum read_level level;
    bool migrates;
    bool is_ambiguous; /* the databases NAME and NAME/linearizable both exist */
};

/* True if the decoded path fits the pattern. A pattern that ends in "/" stands for all below it (but
 * not "/" itself), and "*" for a database. The patterns of libSQL's routes fit both forms above. */
bool http_path_match(const struct http_request *req, const char *pattern, const char *path,
                     struct http_path *out);

/* The kind of SQL request that the end of the path stands for; 0: none. */
enum sql_op http_path_op(const char *path);

/* True if the path of this undecoded URL would be cut short by decoding it. */
bool http_path_has_nul(const char *url);

/* A request's target may be a whole URL (RFC 9112, 3.2.2). */
const char *http_path_of_target(const char *target);

#endif
