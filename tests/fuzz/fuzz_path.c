/* Paths of URLs (daemon/http/http_path.h): the input is a path, and also a database's name in one.
 *
 *  - a path names a valid database or none
 *  - whatever a client does with the end of a /_libsql/ URL, the database and the level stay the same */
#include <stdio.h>
#include <string.h>

#include "daemon/base/node.h"
#include "daemon/db/catalog.h"
#include "daemon/http/http_routes.h"
#include "tests/fuzz/fuzz.h"

#define TEXT_MAX 400

static struct catalog empty;
static struct node node = {.catalog = &empty};
static const struct http_request request = {.node = &node};

static void check_path(const char *pattern, const char *path)
{
    struct http_path p;

    if (http_path_match(&request, pattern, path, &p)) {
        REQUIRE(p.name[0] == '\0' || db_name_valid(p.name));
    }
}

static void check_url(const char *text, const char *level, const char *end)
{
    char path[TEXT_MAX + 64], name[DB_NAME_MAX + 1];
    bool is_valid = db_name_of_text(text, name) == NULL;
    struct http_path p;

    snprintf(path, sizeof path, "/_libsql/%s/%s%s/v2/pipeline", text, level, end);
    REQUIRE(http_path_op(path) == SQL_PIPELINE);
    REQUIRE(http_path_match(&request, "/_db/*/v2/pipeline", path, &p));
    REQUIRE(strcmp(p.name, is_valid ? name : "") == 0);
    REQUIRE(p.migrates == (strcmp(level, "migration") == 0));
    REQUIRE(p.level == (p.migrates ? READ_LINEARIZABLE : strcmp(level, "local") == 0 ? READ_LOCAL
                        : strcmp(level, "fresh") == 0 ? READ_FRESH : READ_LINEARIZABLE));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    static const char *const ends[] = {"", "/db", "/db/"};
    char text[TEXT_MAX + 1] = "";

    memcpy(text, data, n < TEXT_MAX ? n : TEXT_MAX);
    check_path("/_db/*", text);
    check_path("/_db/*/sql", text);
    check_path("/_db/*/v2", text);
    for (size_t i = 0; i < sizeof ends / sizeof ends[0]; i++) {
        check_url(text, "local", ends[i]);
        check_url(text, "fresh", ends[i]);
        check_url(text, "linearizable", ends[i]);
        check_url(text, "migration", ends[i]);
    }
    return 0;
}
