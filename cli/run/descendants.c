/* See descendants.h. A lease leaves little time for this, so it reads only the entries of /proc that are
 * about descendants. Going through all of /proc takes seconds on an overloaded machine. */
#include "cli/run/descendants.h"

#include <dirent.h>
#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "lib/base/process_state.h"

#define STEPS_MAX 1024

struct pids
{
    pid_t *of; /* owned */
    size_t n;
};

static void add(struct pids *list, pid_t pid)
{
    list->of = must(reallocarray(list->of, list->n + 1, sizeof pid));
    list->of[list->n++] = pid;
}

static void add_children_of_thread(struct pids *list, pid_t parent, pid_t thread)
{
    char *path = format("/proc/%d/task/%d/children", (int)parent, (int)thread), *word = NULL;
    FILE *file = fopen(path, "re");
    size_t size = 0;

    while (file != NULL && getdelim(&word, &size, ' ', file) > 0) {
        pid_t child = (pid_t)strtol(word, NULL, 10);

        if (child > 0) {
            add(list, child);
        }
    }
    if (file != NULL) {
        fclose(file);
    }
    free(word);
    free(path);
}

/* Some kernels are built without lists of children. */
static void add_children(struct pids *list, pid_t parent)
{
    bool has_lists = access("/proc/thread-self/children", R_OK) == 0;
    char *path = has_lists ? format("/proc/%d/task", (int)parent) : format("/proc");
    DIR *dir = opendir(path);

    for (struct dirent *e; dir != NULL && (e = readdir(dir)) != NULL;) {
        pid_t id = (pid_t)strtol(e->d_name, NULL, 10);

        if (id > 0 && has_lists) {
            add_children_of_thread(list, parent, id);
        } else if (id > 0 && process_parent(id) == parent) {
            add(list, id);
        }
    }
    if (dir != NULL) {
        closedir(dir);
    }
    free(path);
}

/* If an ancestor ends during the walk, the process has other ancestors, so the walk begins again. */
bool descendants_include(int pid)
{
    for (int i = 0, at = pid; i < STEPS_MAX && at > 0; i++) {
        int parent = process_parent(at);

        if (parent == getpid()) {
            return true;
        }
        at = parent == 0 && at != pid && process_state(at) == 'X' ? pid : parent;
    }
    return false;
}

/* A process's children are noted first, because they get another parent when it ends. */
int descendants_signal(int signal)
{
    struct pids list = {0};
    pid_t forbidden = 0;

    add_children(&list, getpid());
    for (size_t i = 0; i < list.n; i++) {
        add_children(&list, list.of[i]);
        if (kill(list.of[i], signal) != 0 && errno == EPERM && process_state(list.of[i]) != 'Z') {
            forbidden = list.of[i];
        }
    }
    free(list.of);
    return forbidden;
}

/* Orphans become children of this process, so it has descendants for as long as it has children. */
void descendants_kill(void)
{
    for (pid_t ended; (ended = waitpid(-1, NULL, WNOHANG)) >= 0;) {
        if (ended == 0) {
            descendants_signal(SIGKILL);
            sleep_ms(5);
        }
    }
}
