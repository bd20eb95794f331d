/* Clusters on this machine: names, ports and cluster.json; see layout.h. */
#include "cli/base/layout.h"

#include <assert.h>
#include <errno.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/base/files.h"
#include "cli/base/trusted.h"
#include "lib/directory/db_place.h"
#include "lib/base/dirfile.h"
#include "lib/directory/home_record.h"

static int bad_file(const char *path, const char *why)
{
    complain("%s: %s; it should say {\"nodes\": N, \"base_port\": P}, with the "
             "values given to 'cluster start'", path, why);
    return CLI_USAGE;
}

static int read_json(struct layout *l, int fd, const char *path)
{
    json_error_t error;
    json_t *v = json_loadfd(fd, JSON_REJECT_DUPLICATES, &error);
    json_int_t nodes = json_integer_value(json_object_get(v, "nodes"));
    json_int_t port = json_integer_value(json_object_get(v, "base_port"));
    bool proxied = json_is_true(json_object_get(v, "proxied"));

    if (v == NULL) {
        return bad_file(path, error.text);
    }
    json_decref(v);
    if (nodes < 1 || nodes > MEMBERS_MAX || port < 1 || port > 65535) {
        return bad_file(path, "not a Flotilla cluster file");
    }
    l->nodes = (unsigned)nodes;
    l->base_port = (unsigned)port;
    l->proxied = proxied;
    return CLI_OK;
}

int layout_read(struct layout *l, const char *dir, const char *option)
{
    char *path = NULL;
    int rc;

    if (realpath(dir, l->dir) == NULL) {
        if (errno == ENOENT) {
            return -1;
        }
        complain("%s: %s", dir, strerror(errno));
        return CLI_USAGE;
    }
    if (strlen(dir) < DIRFILE_PATH_BYTES - 32 && home_record_read(dir) == HOME_LEFT) {
        complain("the node in %s has left its cluster: a new one needs an empty directory", dir);
        return CLI_USAGE;
    }
    if (layout_is_for_databases(dir)) {
        return -1;
    }
    path = format("%s/cluster.json", dir);
    if (access(path, R_OK) == 0) {
        int fd = trusted_open(path, option);

        rc = fd >= 0 ? read_json(l, fd, path) : CLI_USAGE;
        if (fd >= 0) {
            close(fd);
        }
    } else if (errno == ENOENT) {
        rc = -1;
    } else {
        complain("%s: %s; run this as the user who started the cluster", path, strerror(errno));
        rc = CLI_USAGE;
    }
    free(path);
    return rc;
}

int layout_write(const struct layout *l)
{
    char *path = format("%s/cluster.json", l->dir);
    char *text = format("{\n  \"nodes\": %u,\n  \"base_port\": %u%s\n}\n", l->nodes, l->base_port,
                        l->proxied ? ",\n  \"proxied\": true" : "");
    int rc = file_replace(path, text, 0644, NULL);

    free(path);
    free(text);
    return rc;
}

static bool has_file(const char *dir, const char *name)
{
    char *path = format("%s/%s", dir, name);
    bool yes = access(path, F_OK) == 0;

    free(path);
    return yes;
}

bool layout_has_node(const char *dir)
{
    return has_file(dir, IDENTITY_FILE);
}

bool layout_is_for_databases(const char *dir)
{
    char real[PATH_MAX + 1];

    /* No database can have that name, so somebody has started a cluster there. */
    return realpath(dir, real) != NULL && db_below_node(strcat(real, "/")) != NULL &&
           (layout_has_node(dir) || !has_file(dir, "node1/" IDENTITY_FILE));
}

bool layout_has_settings(const char *dir)
{
    return has_file(dir, SETTINGS_FILE) && !has_file(dir, SETTINGS_FILE "-pos") && !has_file(dir, SETTINGS_FILE "/");
}

bool layout_is_node(const char *dir)
{
    return dir != NULL && layout_has_settings(dir) && has_file(dir, "flotillad.log") &&
           (layout_has_node(dir) || !has_file(dir, "cluster.json"));
}

const char *layout_option(const char *named)
{
    return named != NULL ? NULL : "--dir";
}

unsigned layout_port(const struct layout *l, unsigned i)
{
    assert(i >= 1 && i <= l->nodes);
    return l->base_port + LAYOUT_PORT_STEP * (i - 1);
}

char *layout_node_dir(const struct layout *l, unsigned i)
{
    return format("%s/node%u", l->dir, i);
}

char *layout_file(const struct layout *l, unsigned i, const char *name)
{
    return format("%s/node%u/%s", l->dir, i, name);
}

char *layout_address(const struct layout *l, unsigned i)
{
    return format("127.0.0.1:%u", layout_port(l, i));
}

char *layout_listen(const struct layout *l, unsigned i)
{
    return format("127.0.0.1:%u", layout_port(l, i) + (l->proxied ? 2 : 0));
}

char *layout_http(const struct layout *l, unsigned i)
{
    return format("127.0.0.1:%u", layout_port(l, i) + 1);
}

char *layout_members(const struct layout *l)
{
    char *list = must(strdup(""));

    for (unsigned i = 1; i <= l->nodes; i++) {
        char *longer = format("%s%s%u=127.0.0.1:%u", list, i > 1 ? "," : "", i,
                              layout_port(l, i));

        free(list);
        list = longer;
    }
    return list;
}
