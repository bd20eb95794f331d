/* Running the node's daemon: as systemd's service, or with --dir as a process in the background. */
#include <errno.h>
#include <grp.h>
#include <pwd.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/base/fetch.h"
#include "cli/base/files.h"
#include "cli/base/process.h"
#include "cli/setup/setup.h"
#include "cli/setup/unit.h" /* made from doc/flotillad.service, see cli/local.mk */
#include "cli/base/trusted.h"
#include "lib/base/dirfile.h"

#define USER "flotilla"
#define UNIT "flotillad.service"
#define OWN_UNIT "/etc/systemd/system/" UNIT
#define UNIT_PROGRAM "/usr/bin/env flotillad"
#define TOOL_MS 120000 /* longer than systemd waits for a start or a stop */
#define NEW_NODE_MS 30000 /* a node without data starts at once */
#define WAIT_MS 20

/* ---- systemd ----------------------------------------------------------------------------- */

#define RUN(...) process_run((const char *const[]){__VA_ARGS__, NULL}, now_ms() + TOOL_MS)

static bool has_unit(void)
{
    return access(OWN_UNIT, F_OK) == 0 || access("/usr/local/lib/systemd/system/" UNIT, F_OK) == 0 ||
           access("/usr/lib/systemd/system/" UNIT, F_OK) == 0 || access("/lib/systemd/system/" UNIT, F_OK) == 0;
}

/* The unit's sandbox hides some directories, and a unit file gives some characters a meaning. */
static bool unit_can_run(const char *program)
{
    static const char *const hidden[] = {"/home/", "/root/", "/run/user/", "/tmp/", "/var/tmp/"};

    for (size_t i = 0; i < sizeof hidden / sizeof hidden[0]; i++) {
        if (strncmp(program, hidden[i], strlen(hidden[i])) == 0) {
            return false;
        }
    }
    return strpbrk(program, "\"'\\%$\n") == NULL;
}

static int write_unit(const struct setup *s)
{
    const char *at = must(strstr(unit_text, UNIT_PROGRAM));
    char *text = format("%.*s\"%s\"%s", (int)(at - unit_text), unit_text, s->flotillad, at + strlen(UNIT_PROGRAM));
    int rc = file_replace(OWN_UNIT, text, 0644, &(struct stat){0});

    free(text);
    return rc;
}

/* A directory that is root's was made by an interrupted run, or is a new mount point. */
static int make_directories(uid_t user, gid_t group)
{
    mode_t mask = umask(022);
    struct stat st;
    bool ok = (mkdir(SETTINGS_DIR, 0755) == 0 || errno == EEXIST) &&
              (mkdir(INSTALLED_DIR, 0750) == 0 || errno == EEXIST) && stat(INSTALLED_DIR, &st) == 0;

    umask(mask);
    if (ok && st.st_uid == 0 && access(INSTALLED_DIR "/" IDENTITY_FILE, F_OK) != 0) {
        ok = chmod(INSTALLED_DIR, 02750) == 0 && chown(INSTALLED_DIR, user, group) == 0;
    }
    if (!ok) {
        complain("cannot create " SETTINGS_DIR " and " INSTALLED_DIR ": %s", strerror(errno));
    }
    return ok ? CLI_OK : CLI_USAGE;
}

int service_prepare(const struct setup *s)
{
    const struct passwd *user;
    const struct group *group;

    if (access("/run/systemd/system", F_OK) != 0) {
        complain("systemd does not run on this machine: give --dir DIRECTORY to start the daemon without it");
        return CLI_USAGE;
    }
    if (geteuid() != 0) {
        complain("only root can set up the service: use sudo, or give --dir DIRECTORY to run the node as yourself");
        return CLI_USAGE;
    }
    if (!has_unit() && !unit_can_run(s->flotillad)) {
        complain("the service cannot run %s from that place: install Flotilla (see install.md), for example in "
                 "/opt/flotilla, or give --dir DIRECTORY", s->flotillad);
        return CLI_USAGE;
    }
    if (getpwnam(USER) == NULL || getgrnam(USER) == NULL) {
        (void)RUN("systemd-sysusers", "--inline", ("u " USER " - \"Flotilla, a replicated SQLite\" " INSTALLED_DIR));
    }
    user = getpwnam(USER);
    group = getgrnam(USER);
    if (user == NULL || group == NULL) {
        complain("cannot create the user and group " USER ": run 'useradd --system --user-group " USER "'");
        return CLI_USAGE;
    }
    return make_directories(user->pw_uid, group->gr_gid);
}

static int unit_failed(void)
{
    complain("the service flotillad is not running; fix the cause, and repeat this command. Its log ends with:");
    (void)RUN("journalctl", "--sync");
    (void)RUN("journalctl", "--no-pager", "--output=cat", "--lines=8", "--unit", UNIT);
    return CLI_REFUSED;
}

static int start_unit(const struct setup *s)
{
    if (!has_unit() && write_unit(s) != CLI_OK) {
        return CLI_USAGE;
    }
    return RUN("systemctl", "enable", "--quiet", UNIT) && RUN("systemctl", "start", UNIT) ? CLI_OK : unit_failed();
}

/* ---- A plain process --------------------------------------------------------------------- */

static int start_process(struct setup *s)
{
    char *const args[] = {s->flotillad, (char *)"--config", s->settings_file, (char *)"--dir", s->dir, NULL};
    struct stat st;

    if (daemon_process(s->dir, s->flotillad) != 0) {
        return CLI_OK;
    }
    s->log_from = fstatat(s->lock, "flotillad.log", &st, 0) == 0 ? st.st_size : 0;
    s->child = daemon_spawn(s->dir, args);
    return s->child > 0 ? CLI_OK : CLI_USAGE;
}

static int stop_process(struct setup *s)
{
    pid_t pid = daemon_process(s->dir, s->flotillad);
    char pid_file[DIRFILE_PATH_BYTES];

    if (pid != 0 && kill(pid, s->args->force ? SIGKILL : SIGTERM) != 0 && errno != ESRCH) {
        complain("cannot stop the daemon, process %d: %s; use sudo", (int)pid, strerror(errno));
        return CLI_REFUSED;
    }
    while (pid != 0 && (daemon_process(s->dir, s->flotillad) != 0 || process_is_exiting(pid))) {
        if (now_ms() > s->deadline) {
            complain("the daemon, process %d, has not stopped in time; it is safe to kill it", (int)pid);
            return CLI_TIMEOUT;
        }
        sleep_ms(WAIT_MS);
    }
    s->child = 0;
    dirfile_path(s->dir, "flotillad.pid", pid_file);
    (void)unlink(pid_file);
    return CLI_OK;
}

/* ---- Either ------------------------------------------------------------------------------ */

int service_check(struct setup *s)
{
    if (s->is_service) {
        return RUN("systemctl", "is-active", "--quiet", UNIT) ? CLI_OK : unit_failed();
    }
    /* The daemon of an interrupted run may have been about to exit, or about to start. */
    if (s->child == 0) {
        return start_process(s);
    }
    if (waitpid(s->child, NULL, WNOHANG) == 0 || daemon_process(s->dir, s->flotillad) != 0) {
        return CLI_OK;
    }
    complain("the daemon has exited; fix the cause, and repeat this command. Its log ends with:");
    daemon_show_log(s->dir, s->log_from);
    return CLI_REFUSED;
}

int service_start(struct setup *s)
{
    char *http = address_own_http(s);
    int rc = s->is_service ? start_unit(s) : start_process(s);
    uint64_t until = s->identity.joined ? s->deadline : now_ms() + NEW_NODE_MS;
    bool answers = false;

    while (rc == CLI_OK && !answers) {
        struct fetch f;

        sleep_ms(WAIT_MS);
        fetch_init(&f, http, "/_raft/members");
        fetch_all(&f, 1);
        answers = json_number(f.json, "node_id", 0) == s->settings.id;
        rc = service_check(s);
        if (rc == CLI_OK && !answers) {
            char *why = format("the daemon runs, but does not answer at %s: %s%s", http,
                               json_text(f.json, "error.message", f.error),
                               f.timed_out ? "; a firewall must allow this port and the one below" : "");

            if (now_ms() > s->deadline || now_ms() > until) {
                complain("%s", why);
                rc = CLI_TIMEOUT;
            } else {
                setup_progress(f.timed_out ? "the daemon does not answer; is its port closed by a firewall?" : why);
            }
            free(why);
        }
        fetch_close(&f);
    }
    free(http);
    return rc;
}

int service_stop(struct setup *s)
{
    if (!s->is_service) {
        return stop_process(s);
    }
    /* Without settings of ours, a service that runs is not this command's to stop. */
    return s->stored.id == 0 || !has_unit() || RUN("systemctl", "stop", UNIT) ? CLI_OK : CLI_REFUSED;
}

int service_end(struct setup *s)
{
    if (s->is_service && has_unit() && !RUN("systemctl", "disable", "--now", "--quiet", UNIT)) {
        return CLI_REFUSED;
    }
    return stop_process(s); /* somebody may have started it by hand */
}
