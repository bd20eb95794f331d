/* See sickness.h. */
#include "cli/status/sickness.h"

#include "cli/base/cli.h"
#include "cli/base/fetch.h"

static bool is_listed(json_t *list, json_t *problem)
{
    for (size_t i = 0; i < json_array_size(list); i++) {
        json_t *p = json_array_get(list, i);

        if (json_equal(json_at(p, "cause"), json_at(problem, "cause")) &&
            json_equal(json_at(p, "nodes"), json_at(problem, "nodes"))) {
            return true;
        }
    }
    return false;
}

void sickness_gather(json_t *list, json_t *doc)
{
    json_t *problems = json_at(doc, "problems");

    for (size_t i = 0; i < json_array_size(problems); i++) {
        json_t *p = json_array_get(problems, i);

        if (json_is_string(json_at(p, "cause")) && !is_listed(list, p)) {
            json_array_append(list, p);
        }
    }
}

void sickness_show(json_t *list)
{
    for (size_t i = 0; i < json_array_size(list); i++) {
        json_t *p = json_array_get(list, i);

        say(stdout, "\n%s %s\n  %s\n", json_text(p, "check", "?"), json_text(p, "why", "?"),
            json_text(p, "remedy", ""));
    }
}
