/* The control socket and its commands, which faultproxy.c lists. */
#include "cli/attack/proxy/faultproxy.h"

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define CONTROLS_MAX 8
#define LINE_MAX_BYTES 128
#define WORDS_MAX 5

struct control
{
    uv_pipe_t pipe;
    char line[LINE_MAX_BYTES];
    size_t n;
};

struct answer
{
    uv_write_t write;
    char text[];
};

static unsigned n_controls;

static const char *const hit_names[N_HITS] = {
    "connections", "bytes", "held_connections", "held_bytes",
    "dropped_connections", "dropped_bytes", "half_open_connections",
    "half_open_bytes", "reset_connections", "refused_connections",
    "delayed_bytes", "slowed_bytes", "reset_by_heal", "unreachable"};

/* ---- Commands ------------------------------------------------------------ */

static bool is_between(const struct conn *c, unsigned a, unsigned b)
{
    return c->known && ((c->node[0] == a && c->node[1] == b) ||
                        (c->node[0] == b && c->node[1] == a));
}

/* The next connection after c (NULL: the first) between a and b. Ask before
 * closing c. */
static struct conn *next_between(struct conn *c, unsigned a, unsigned b)
{
    for (c = c == NULL ? conns : c->next; c != NULL; c = c->next) {
        if (is_between(c, a, b)) {
            return c;
        }
    }
    return NULL;
}

static struct flow *flow_from(struct conn *c, unsigned node)
{
    return &c->flow[c->node[0] == node ? 0 : 1];
}

static void hold_link(unsigned a, unsigned b)
{
    struct link *l = &links[a][b];

    if (l->hold) {
        return;
    }
    l->hold = true;
    for (struct conn *c = next_between(NULL, a, b); c != NULL;
         c = next_between(c, a, b)) {
        struct flow *f = flow_from(c, a);
        hit(l, HELD_CONNECTIONS, 1);
        for (struct chunk *k = f->head; k != NULL; k = k->next) {
            hit(l, HELD_BYTES, f->writing && k == f->head ? 0 : k->n);
        }
    }
}

static void run_cut(unsigned a, unsigned b, const uint64_t *n)
{
    (void)n;
    hold_link(a, b);
    hold_link(b, a);
}

static void run_cut_one_way(unsigned a, unsigned b, const uint64_t *n)
{
    (void)n;
    links[a][b].drop = true;
    for (struct conn *c = next_between(NULL, a, b); c != NULL;
         c = next_between(c, a, b)) {
        hit(&links[a][b], DROPPED_CONNECTIONS, 1);
    }
}

static void run_half_open(unsigned a, unsigned b, const uint64_t *n)
{
    for (struct conn *c = next_between(NULL, a, b); c != NULL;
         c = next_between(c, a, b)) {
        if (c->connected && !c->severed) {
            c->severed = c->lossy = true;
            hit(&links[a][b], HALF_OPEN_CONNECTIONS, 1);
            end_close(c, flow_from(c, a)->from, true);
        }
    }
    run_cut(a, b, n);
}

static void run_reset(unsigned a, unsigned b, const uint64_t *n)
{
    struct conn *next;

    (void)n;
    for (struct conn *c = next_between(NULL, a, b); c != NULL; c = next) {
        next = next_between(c, a, b);
        hit(&links[a][b], RESET_CONNECTIONS, 1);
        conn_close(c, true);
    }
}

static void run_refuse(unsigned a, unsigned b, const uint64_t *n)
{
    (void)n;
    links[a][b].refuse = links[b][a].refuse = true;
}

static void run_latency(unsigned a, unsigned b, const uint64_t *n)
{
    struct link *both[] = {&links[a][b], &links[b][a]};

    for (int i = 0; i < 2; i++) {
        both[i]->latency_us = n[0] * US_PER_MS;
        both[i]->jitter_us = (n[1] < n[0] ? n[1] : n[0]) * US_PER_MS;
    }
}

static void run_slow(unsigned a, unsigned b, const uint64_t *n)
{
    links[a][b].bytes_per_s = links[b][a].bytes_per_s = n[0];
}

static void heal_conn(struct conn *c)
{
    if (c->lossy) {
        hit(c->flow[0].link, RESET_BY_HEAL, 1);
        conn_close(c, true);
        return;
    }
    for (int i = 0; i < 2 && !c->closing; i++) {
        struct flow *f = &c->flow[i];
        f->last_due = 0;
        for (struct chunk *k = f->head; k != NULL; k = k->next) {
            k->due = 0;
        }
        pump(f);
    }
}

static void heal_link(struct link *l)
{
    l->hold = l->drop = l->refuse = false;
    l->latency_us = l->jitter_us = l->bytes_per_s = l->free_at = 0;
}

static void run_heal(unsigned a, unsigned b, const uint64_t *n)
{
    struct conn *next;

    (void)n;
    heal_link(&links[a][b]);
    heal_link(&links[b][a]);
    for (struct conn *c = next_between(NULL, a, b); c != NULL; c = next) {
        next = next_between(c, a, b);
        heal_conn(c);
    }
}

static void heal_all(void)
{
    for (unsigned a = 1; a <= NODES_MAX; a++) {
        for (unsigned b = a + 1; b <= NODES_MAX; b++) {
            run_heal(a, b, NULL);
        }
    }
}

static json_t *stats_of(const struct link *l)
{
    json_t *o = json_object();

    for (int i = 0; i < N_HITS; i++) {
        json_object_set_new(o, hit_names[i],
                            json_integer((json_int_t)l->hits[i]));
    }
    return o;
}

/* {"links": {"1>2": {"connections": 2, …}, …}, "open": …, …}; malloc'd. */
static char *stats(void)
{
    json_t *all = json_object();
    json_t *o = json_object();
    char name[32];
    char *text;

    for (unsigned a = 1; a <= NODES_MAX; a++) {
        for (unsigned b = 1; b <= NODES_MAX; b++) {
            if (a != b && nodes[a].used && nodes[b].used) {
                snprintf(name, sizeof name, "%u>%u", a, b);
                json_object_set_new(o, name, stats_of(&links[a][b]));
            }
        }
    }
    json_object_set_new(all, "links", o);
    json_object_set_new(all, "open", json_integer(n_conns));
    json_object_set_new(all, "strangers", json_integer((json_int_t)strangers));
    json_object_set_new(all, "turned_away",
                        json_integer((json_int_t)turned_away));
    text = json_dumps(all, JSON_COMPACT);
    json_decref(all);
    return text;
}

static const struct command
{
    const char *name;
    int least, most; /* numbers, the two nodes included */
    void (*run)(unsigned a, unsigned b, const uint64_t *n);
} commands[] = {
    {"cut", 2, 2, run_cut},
    {"cut-one-way", 2, 2, run_cut_one_way},
    {"half-open", 2, 2, run_half_open},
    {"reset", 2, 2, run_reset},
    {"refuse", 2, 2, run_refuse},
    {"latency", 3, 4, run_latency},
    {"slow", 3, 3, run_slow},
    {"heal", 2, 2, run_heal},
};
#define N_COMMANDS (sizeof commands / sizeof commands[0])

/* Decimal, at most ten million: more is a mistake for every command. */
static bool parse_number(const char *word, uint64_t *n)
{
    char *end;

    *n = strtoull(word, &end, 10);
    return word[0] >= '0' && word[0] <= '9' && *end == '\0' && *n <= 10000000;
}

static const char *run_words(char **word, int n_words)
{
    uint64_t n[WORDS_MAX] = {0};
    size_t i;

    for (i = 0; i < N_COMMANDS && strcmp(word[0], commands[i].name) != 0; i++) {
    }
    if (i == N_COMMANDS) {
        return "error: no such command; see the head of cli/attack/proxy/faultproxy.c";
    }
    if (n_words - 1 < commands[i].least || n_words - 1 > commands[i].most) {
        return "error: wrong number of arguments";
    }
    for (int k = 1; k < n_words; k++) {
        if (!parse_number(word[k], &n[k - 1])) {
            return "error: an argument is not a number up to 10000000";
        }
    }
    if (n[0] > NODES_MAX || n[1] > NODES_MAX || !nodes[n[0]].used ||
        !nodes[n[1]].used || n[0] == n[1]) {
        return "error: not two different nodes of this proxy";
    }
    commands[i].run((unsigned)n[0], (unsigned)n[1], n + 2);
    return "ok";
}

/* One line; its answer is malloc'd. */
static char *run_line(char *line)
{
    char *word[WORDS_MAX + 1];
    char *save = NULL;
    int n = 0;

    for (char *w = strtok_r(line, " ", &save); w != NULL && n <= WORDS_MAX;
         w = strtok_r(NULL, " ", &save)) {
        word[n++] = w;
    }
    if (n == 0 || n > WORDS_MAX) {
        return strdup("error: a command has one to five words");
    }
    if (n == 1 && strcmp(word[0], "stats") == 0) {
        return stats();
    }
    if (n == 1 && strcmp(word[0], "heal") == 0) {
        heal_all();
        return strdup("ok");
    }
    return strdup(run_words(word, n));
}

/* ---- The control socket -------------------------------------------------- */

static void on_answered(uv_write_t *req, int status)
{
    (void)status; /* who is gone needs no answer */
    free(req->data);
}

static void answer(struct control *ct, char *text)
{
    struct answer *a;
    uv_buf_t buf;
    size_t n;

    if (text == NULL) {
        must(UV_ENOMEM, "memory");
    }
    n = strlen(text);
    a = must_alloc(sizeof *a + n + 1);
    memcpy(a->text, text, n);
    a->text[n] = '\n';
    free(text);
    a->write.data = a;
    buf = uv_buf_init(a->text, (unsigned)n + 1);
    if (uv_write(&a->write, (uv_stream_t *)&ct->pipe, &buf, 1, on_answered) !=
        0) {
        free(a);
    }
}

void on_control_closed(uv_handle_t *handle)
{
    free(handle->data);
    n_controls--;
}

static void on_control_alloc(uv_handle_t *handle, size_t suggested,
                             uv_buf_t *buf)
{
    struct control *ct = handle->data;

    (void)suggested;
    *buf = uv_buf_init(ct->line + ct->n, (unsigned)(sizeof ct->line - ct->n));
}

static void on_control_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *buf)
{
    struct control *ct = stream->data;
    char *end;

    (void)buf;
    ct->n += n > 0 ? (size_t)n : 0;
    while ((end = memchr(ct->line, '\n', ct->n)) != NULL) {
        size_t used = (size_t)(end - ct->line) + 1;
        *end = '\0';
        answer(ct, run_line(ct->line));
        memmove(ct->line, ct->line + used, ct->n - used);
        ct->n -= used;
    }
    if (n < 0 || ct->n == sizeof ct->line) {
        uv_close((uv_handle_t *)stream, on_control_closed);
    }
}

void on_control(uv_stream_t *listener, int status)
{
    struct control *ct;

    if (status != 0) {
        return;
    }
    ct = must_alloc(sizeof *ct);
    must(uv_pipe_init(loop, &ct->pipe, 0), "control connection");
    ct->pipe.data = ct;
    n_controls++;
    if (uv_accept(listener, (uv_stream_t *)&ct->pipe) != 0 ||
        n_controls > CONTROLS_MAX) {
        uv_close((uv_handle_t *)&ct->pipe, on_control_closed);
        return;
    }
    uv_read_start((uv_stream_t *)&ct->pipe, on_control_alloc, on_control_read);
}
