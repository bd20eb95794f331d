/* Compares a survivor with the archive; see survivor.h. The daemon cannot read archives, so it asks
 * flotilla-survey (workers/archiver/main.c) where each line ends. */
#include <inttypes.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "lib/base/plain_text.h"
#include "daemon/history/archiver.h"
#include "daemon/history/memo.h"
#include "daemon/survivor.h"

#define SILENCE_S 120
#define LINE_BYTES 2048

/* A survivor with a higher txid may still have another history: a deposed leader's uncommitted one. */
static bool includes(const struct salvage *p, struct position end)
{
    bool is_same = true;
    struct record rec;

    for (size_t i = 0; chain_record(p->chain, i, &rec); i++) {
        is_same = rec.txid == end.txid && record_is_last(&rec) ? rec.after == end.checksum : is_same;
    }
    return p->kind <= SALVAGE_SOME && (end.txid < p->to.txid ? is_same : position_equal(end, p->to));
}

/* True if the text is about a line with commits that the survivor lacks. */
static bool report_line(const struct survivor *s, char *text, const char *from, FILE *out)
{
    char db[DB_ARGUMENT_BYTES], word[SHELL_BYTES(LINE_BYTES)], *folder = strsep(&text, "/"), *name = strsep(&text, "\n");
    bool is_dropped = strtoull(folder, &folder, 10) != 0;
    struct life life;
    struct position end;

    life.index = strtoull(folder, &folder, 10);
    life.term = strtoull(folder, &folder, 10);
    end.txid = strtoull(folder, &folder, 10);
    end.checksum = strtoull(folder, &folder, 10);
    const struct chain *c = name_list_find(&s->chains, name);

    if (c != nullptr && (life.index == 0 || life_allows(c->life, life))
            ? includes(&s->plans[name_list_seek(&s->chains, name)], end)
            : is_dropped) {
        return false;
    }
    fprintf(out, "  %s: the archive has commits up to txid %" PRIu64 " that are MISSING here. After the start, or now with "
                 "--to FILE:\n    flotilla restore %s %s --folder %s --at %" PRIu64 "\n",
            db_label(name), end.txid, db_argument(name, db), from, shell_quote(folder + 1, word), end.txid);
    return true;
}

/* Its lines, or nullptr. It ends with this process, and is not waited for: it may hang on a dead mount. */
static FILE *start_survey(struct settings *set, uint64_t cluster)
{
    char program[PATH_MAX], id[24], pid[24], name[] = "flotilla-survey";
    char *argv[] = {name, set->dir, set->archive, set->archive_keys, set->archive_keys_command,
                    set->archive_recipients, name, id, pid, nullptr};
    posix_spawn_file_actions_t actions;
    int fds[2];

    archiver_locate(program);
    snprintf(id, sizeof id, "%" PRIu64, cluster);
    snprintf(pid, sizeof pid, "%d", (int)getpid());
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds) != 0 || posix_spawn_file_actions_init(&actions) != 0) {
        return nullptr;
    }
    setsockopt(fds[0], SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){.tv_sec = SILENCE_S}, sizeof(struct timeval));
    if (posix_spawn_file_actions_adddup2(&actions, fds[1], STDIN_FILENO) == 0) {
        (void)posix_spawn(nullptr, program, &actions, nullptr, argv, environ); /* a failure reads as silence */
    }
    posix_spawn_file_actions_destroy(&actions);
    close(fds[1]);
    return fdopen(fds[0], "r");
}

const char *survivor_survey(const struct survivor *s, FILE *out)
{
    struct settings *set = &s->node->settings;
    char url[SHELL_BYTES(sizeof set->archive)], keys[SHELL_BYTES(sizeof set->archive_keys)], from[2 * sizeof url + 64];
    char line[LINE_BYTES] = "";
    bool has_url = set->archive[0] != '\0', has_keys = set->archive_keys[0] != '\0', is_ahead = false;
    struct memo memo;

    memo_read(&memo, set->dir, s->node->identity);
    if (!has_url && (memo.cluster == 0 || set->archive_is_off)) {
        return "";
    }
    snprintf(from, sizeof from, "--from %s%s%s%s", has_url ? shell_quote(set->archive, url) : "URL",
             has_keys ? " --archive-keys " : "", has_keys ? shell_quote(set->archive_keys, keys) : "",
             settings_encrypt(set) ? " --identity KEY-FILE" : "");
    FILE *f = has_url ? start_survey(set, memo.cluster) : nullptr;

    while (f != nullptr && fgets(line, sizeof line, f) != nullptr && strncmp(line, "line ", 5) == 0 && strchr(line, '/')) {
        is_ahead |= report_line(s, line + 5, from, out);
    }
    if (f != nullptr) {
        fclose(f);
    }
    if (strcmp(line, "error \n") == 0) {
        fputs(is_ahead ? "" : "The archive has no commits that this node lacks.\n", out);
        return is_ahead ? "-behind-archive" : "";
    }
    fprintf(out, "The archive cannot be read, so commits of any database may be MISSING here: %s"
                 "Once it can, look for later folders, and get them back with 'flotilla restore --folder':\n"
                 "    flotilla history %s\n",
            !has_url                          ? "the cluster had one, but this command lacks --archive URL\n"
            : strncmp(line, "error ", 6) == 0 ? line + 6 : "flotilla-archiver is missing, or does not answer\n", from);
    return "-archive-unread";
}
