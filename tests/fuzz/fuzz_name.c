/* Names of databases (lib/base/db_name.h): the input is a path below a node's directory, or what
 * somebody typed.
 *
 *  - a file has one name or a reason, and the name leads back to that file and to no other
 *  - no name leads out of the directory, into the node's own files, or to a file beside a database
 *  - whatever a text may mean is a valid name, and a valid name means itself first
 *  - the exact form of a name has no other meaning
 *  - a parcel's file tells its database again */
#include <string.h>

#include "lib/base/db_name.h"
#include "lib/format/parcel.h"
#include "tests/fuzz/fuzz.h"

static void check_name(const char *name)
{
    char path[DB_PATH_BYTES], parcel[PARCEL_PATH_BYTES], again[DB_NAME_MAX + 1];
    char exact[DB_EXACT_MAX + 1], meanings[DB_MEANINGS][DB_NAME_MAX + 1];
    uint64_t id;

    REQUIRE(db_name_valid(name) && strlen(name) <= DB_NAME_MAX);
    db_path(path, "", name, "/");
    REQUIRE(strstr(path, "/../") == NULL && strstr(path, "/./") == NULL && strstr(path, "//") == NULL);
    REQUIRE(strncmp(path, "/raft/", 6) != 0 && strcmp(path, "/flotilla.id/") != 0);
    db_path(path, "", name, "");
    REQUIRE(db_side_file(path) == 0);
    REQUIRE(db_name_of_file(path + 1, again) == NULL && strcmp(again, name) == 0);
    REQUIRE(db_name_meanings(db_exact(name, exact), meanings) == 1 && strcmp(meanings[0], name) == 0);
    parcel_path("", name, 7, parcel);
    REQUIRE(parcel_parse_name(strrchr(parcel, '/') + 1, again, &id) && strcmp(again, name) == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    char text[2 * DB_NAME_MAX], path[DB_PATH_BYTES], names[DB_MEANINGS][DB_NAME_MAX + 1];
    unsigned n_meanings;

    n = n < sizeof text ? n : sizeof text - 1;
    memcpy(text, data, n);
    text[n] = '\0';
    if (db_name_of_file(text, names[0]) == NULL) {
        check_name(names[0]);
        db_path(path, "", names[0], "");
        REQUIRE(strcmp(path + 1, text) == 0);
    }
    if (db_name_of_text(text, names[0]) == NULL) {
        check_name(names[0]);
    }
    n_meanings = db_name_meanings(text, names);
    for (unsigned i = 0; i < n_meanings; i++) {
        check_name(names[i]);
    }
    REQUIRE(!db_name_valid(text) || (n_meanings > 0 && strcmp(names[0], text) == 0));
    return 0;
}
