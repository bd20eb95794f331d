/* The commands of each fix; see commands.h. */
#include "daemon/http/commands.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/base/error.h"

void site_find(struct site *site, const char *dir, uint32_t id)
{
    char name[24], path[PATH_MAX + 24];
    const char *last;

    *site = (struct site){.has_systemd = getenv("NOTIFY_SOCKET") != NULL,
                          .has_kubernetes = getenv("KUBERNETES_SERVICE_HOST") != NULL};
    if (realpath(dir, site->dir) == NULL) {
        snprintf(site->dir, sizeof site->dir, "%s", dir);
    }
    snprintf(path, sizeof path, "%s/authority.pem", site->dir);
    site->has_authority = access(path, F_OK) == 0;
    snprintf(path, sizeof path, "%s/flotillad.conf", site->dir);
    site->is_plain_process = site->has_authority && !site->has_systemd && access(path, F_OK) == 0;
    last = strrchr(site->dir, '/');
    snprintf(name, sizeof name, "/node%" PRIu32, id); /* cli/base/layout.h */
    snprintf(path, sizeof path, "%s/../cluster.json", site->dir);
    if (last != NULL && strcmp(last, name) == 0 && access(path, F_OK) == 0) {
        memcpy(site->cluster, site->dir, (size_t)(last - site->dir));
    }
}

/* ---- One line -------------------------------------------------------------------------------- */

/* Who is told the commands, and the node that they are about. */
struct writer
{
    const struct site *site;
    command_cb *cb;
    void *data;
    int rc;
    uint32_t id;
    bool is_self;
    const char *address;
    char host[ADDRESS_MAX + 1];
    char pod[64], namespace[64]; /* "": its host is no pod of Kubernetes */
    char there[ADDRESS_MAX + 8]; /* "on HOST" */
    char here[40];               /* the same for the node that answers */
};

static void put_quoted(FILE *f, const char *word)
{
    static const char safe[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-./:,@+=";

    if (word[0] != '\0' && word[strspn(word, safe)] == '\0') {
        fputs(word, f);
        return;
    }
    fputc('\'', f);
    for (; *word != '\0'; word++) {
        if (*word == '\'') {
            fputs("'\\''", f);
        } else {
            fputc(*word, f);
        }
    }
    fputc('\'', f);
}

/* In the pattern, %u is a uint32_t, and %s a string that is quoted for the shell. %D and %N take no
 * argument: they are the options by which flotilla finds the nodes and kubectl the pods, where needed. */
static void say(struct writer *w, const char *label, const char *pattern, ...)
{
    const struct site *site = w->site;
    char *line = NULL;
    size_t n;
    FILE *f = open_memstream(&line, &n);
    va_list args;

    if (f == NULL) {
        w->rc = FLO_NOMEM;
        return;
    }
    va_start(args, pattern);
    for (const char *p = pattern; *p != '\0'; p++) {
        if (*p != '%') {
            fputc(*p, f);
        } else if (*++p == 'u') {
            fprintf(f, "%" PRIu32, va_arg(args, uint32_t));
        } else if (*p == 's') {
            put_quoted(f, va_arg(args, const char *));
        } else if (*p == 'N') {
            if (w->namespace[0] != '\0') {
                fputs(" -n ", f);
                put_quoted(f, w->namespace);
            }
        } else if (site->cluster[0] != '\0' || !site->has_systemd) {
            fputs(" --dir ", f);
            put_quoted(f, site->cluster[0] != '\0' ? site->cluster : site->dir);
        }
    }
    va_end(args);
    if (fclose(f) == 0) {
        w->cb(w->data, label, line);
    } else {
        w->rc = FLO_NOMEM;
    }
    free(line);
}

/* ---- The fixes ------------------------------------------------------------------------------- */

/* Where nothing shows how the nodes are run, the packages' unit is the best guess. */
static void say_of_unit(struct writer *w, const char *where, const char *command)
{
    char label[sizeof w->there + 32];

    snprintf(label, sizeof label, "%s%s", where, w->site->has_systemd ? "" : ", if systemd runs it");
    say(w, label, command);
}

static void say_log(struct writer *w)
{
    if (w->site->cluster[0] != '\0') {
        say(w, "its log", "tail -n 50 %s/node%u/flotillad.log", w->site->cluster, w->id);
    } else if (w->pod[0] != '\0') {
        say(w, "its log", "kubectl logs%N --all-containers --tail 50 %s", w->pod);
    } else if (w->site->is_plain_process) {
        say(w, w->there, "tail -n 50 %s/flotillad.log", w->is_self ? w->site->dir : "DIRECTORY");
    } else {
        say_of_unit(w, w->there, "sudo journalctl -u flotillad -n 50");
    }
}

static void say_start(struct writer *w, const char *where)
{
    if (w->site->cluster[0] != '\0') {
        say(w, "start the nodes that are down", "flotilla cluster start%D");
    } else if (w->pod[0] != '\0') {
        say(w, "see which pods run", "kubectl get pods%N -o wide");
    } else if (w->site->is_plain_process) {
        say(w, where, "flotilla cluster start --dir DIRECTORY");
    } else {
        say_of_unit(w, where, "sudo systemctl start flotillad");
    }
}

/* Changing the members takes a leader. */
static void say_replace(struct writer *w, const struct node_status *s)
{
    char label[sizeof w->here + 48];
    bool is_plain = w->site->is_plain_process;

    if (w->site->has_authority && !w->is_self && s->leader_ready) {
        snprintf(label, sizeof label, "only if that machine is lost for good, %s", w->here);
        say(w, label, is_plain ? "flotilla invite%D" : "sudo flotilla invite%D");
        say(w, "then on the new machine", is_plain ? "flotilla join --replace %u --dir DIRECTORY INVITATION"
                                                   : "sudo flotilla join --replace %u INVITATION", w->id);
    }
}

static void say_room(struct writer *w)
{
    const char *dir = w->site->dir;

    if (w->is_self) {
        say(w, w->there, "df -h %s", dir);
        say(w, "what else is large on that disk",
            "sudo du -xh -d 3 --exclude %s \"$(df --output=target %s | tail -n 1)\" | sort -h | tail",
            dir, dir);
    } else {
        say(w, w->there, "df -h");
        say_log(w);
    }
}

static void say_held(struct writer *w, const struct db_status *d)
{
    say(w, "on the application's machine, check that this is the right process",
        "ps -o pid,stat,args -p %u", d->stuck_pid);
    say(w, "continue it, if its state is T", "kill -CONT %u", d->stuck_pid);
    say(w, "or end it", "kill -KILL %u", d->stuck_pid);
}

/* The copies that are not chosen are set aside, not deleted. */
static void say_decide(struct writer *w, const struct db_status *d)
{
    char label[64];

    say(w, "compare the copies", "flotilla status%D");
    for (unsigned i = 0; i < d->copies.n; i++) {
        const struct db_copy *c = &d->copies.of[i];

        if (c->kind == COPY_GOOD || c->kind == COPY_CHANGED) {
            snprintf(label, sizeof label, "only if the copy of node %" PRIu32 " is right", c->node);
            say(w, label, "flotilla resync%D --from %u -- %s", c->node, d->name);
        }
    }
}

static void say_certificate(struct writer *w)
{
    if (w->site->cluster[0] != '\0') {
        say(w, w->here, "flotilla cluster start%D");
        return;
    }
    if (w->site->has_authority) {
        say_log(w); /* it says why the renewal failed */
        return;
    }
    say(w, "where authority.pem is; append the machine's other names, comma-separated",
        "flotilla cert node %u=%s", w->id, w->host);
    say(w, w->there, "sudo flotilla cert install node%u.pem --dir %s", w->id, w->site->dir);
}

/* The pod of a StatefulSet is POD.SERVICE.NAMESPACE.svc, and the cluster's domain may follow.
 * Within its namespace, POD.SERVICE is enough. */
static void find_node(struct writer *w, const struct node_status *s, const struct member_status *m)
{
    char port[ADDRESS_MAX + 1], zone[5];

    w->is_self = m == NULL || m->self;
    w->id = w->is_self ? s->id : m->id;
    w->address = w->is_self ? s->address : m->address;
    if (address_split(w->address, w->host, port) != FLO_OK) {
        snprintf(w->host, sizeof w->host, "%s", w->address);
    }
    snprintf(w->there, sizeof w->there, "on %s", w->host);
    snprintf(w->here, sizeof w->here, "on the machine of node %" PRIu32, s->id);
    if (sscanf(w->host, "%63[^.].%*[^.].%63[^.].%4[^.]", w->pod, w->namespace, zone) != 3 ||
        strcmp(zone, "svc") != 0) {
        w->namespace[0] = '\0';
        if (!w->site->has_kubernetes || !isalpha((unsigned char)w->host[0]) || strchr(w->host, ':') != NULL) {
            w->pod[0] = '\0';
        }
    }
}

int commands_each(const struct node_status *s, const struct site *site, const struct fix *fix,
                  command_cb *cb, void *data)
{
    struct writer w = {.site = site, .cb = cb, .data = data};

    find_node(&w, s, fix->member);
    switch (fix->kind) {
        case FIX_NONE:
            break;
        case FIX_MAJORITY:
            say(&w, w.here, "flotilla status%D");
            say_start(&w, "on the machine of each node that is down");
            break;
        case FIX_START:
            say_start(&w, w.there);
            say_log(&w);
            say_replace(&w, s);
            break;
        case FIX_LOG:
            say_log(&w);
            break;
        case FIX_ROOM:
            say_room(&w);
            break;
        case FIX_UNDRAIN:
            say(&w, w.here, "flotilla drain --node %u --off%D", w.id);
            break;
        case FIX_ADD:
            say(&w, "on the machine of a member", "flotilla member add %u=%s", w.id, w.address);
            break;
        case FIX_CERTIFICATE:
            say_certificate(&w);
            break;
        case FIX_DISK:
            say(&w, w.there, "sudo dmesg --ctime | tail -n 30");
            say(&w, "how long processes wait for disks there", "cat /proc/pressure/io");
            break;
        case FIX_LINK:
            say(&w, w.there, "ss --tcp --info");
            say_log(&w);
            break;
        case FIX_BLOCKER:
            say(&w, w.there, "ps -o pid,stat,etime,args -p %u", fix->pid);
            break;
        case FIX_INODES:
            say(&w, w.there, "df --inodes");
            break;
        case FIX_MEMBERS:
            say(&w, "on the machine of a member", "flotilla member list");
            break;
        case FIX_PROGRAMS:
            say(&w, w.here, "flotilla program list%D");
            break;
        case FIX_FORGET:
            say(&w, "only if it is no longer needed", "flotilla program forget %s%D", fix->program->name);
            break;
        case FIX_TRANSFER:
            say(&w, w.here, "flotilla transfer --node %u%D", fix->program->standby.ids[0]);
            break;
        case FIX_HELD:
            say_held(&w, fix->database);
            break;
        case FIX_DECIDE:
            say_decide(&w, fix->database);
            break;
    }
    return w.rc;
}
