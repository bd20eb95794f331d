#include "cli/run/supervisor/handlers.h"

#include <dirent.h>
#include <elf.h>
#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/user.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "lib/base/process_state.h"
#include "cli/run/supervisor/session.h"

#define AGAIN_MS 100 /* a program can install a handler at any time */
#define REMEMBERED 251
#define BIT(signal) (1ull << ((signal) - 1))

/* Faults do not arrive during a call, and the C library restarts after its own two signals. */
#define HARMLESS \
    (BIT(SIGILL) | BIT(SIGTRAP) | BIT(SIGABRT) | BIT(SIGBUS) | BIT(SIGFPE) | BIT(SIGSEGV) | BIT(32) | BIT(33))

#ifdef __x86_64__
#define CAN_REPEAT 1
#else
#define CAN_REPEAT 0 /* arm64 keeps the call's result where no tracer can change it */
#endif
#define CODE_64 0x33       /* the segment of a 64-bit process */
#define ERESTARTSYS 512    /* the kernel repeats the call if the handler has SA_RESTART */
#define ERESTARTNOINTR 513 /* it does in any case */

static bool is_needed;
static _Atomic bool warns;
static _Atomic pid_t wanted; /* the main thread is to trace this process, and to post `attached` */
static sem_t attached;

static bool is_static(unsigned pid)
{
    Elf64_auxv_t vector[64] = {0};

    process_read((int)pid, "auxv", (char *)vector, sizeof vector);
    for (size_t i = 0; i < sizeof vector / sizeof *vector && vector[i].a_type != AT_NULL; i++) {
        if (vector[i].a_type == AT_BASE) { /* the dynamic linker's address */
            return vector[i].a_un.a_val == 0;
        }
    }
    return false;
}

static unsigned long long field(const char *status, const char *key, int base)
{
    const char *found = strstr(status, key);

    return found != NULL ? strtoull(found + strlen(key), NULL, base) : 0;
}

/* Go always sets SA_RESTART. The ELF note with its build id is in the first page. */
static bool is_go(unsigned pid)
{
    static const char note[] = "\4\0\0\0Go\0";
    char head[4096] = "";

    process_read((int)pid, "exe", head, sizeof head);
    return memmem(head, sizeof head, note, sizeof note) != NULL;
}

void handlers_init(bool warns_of_failure)
{
    is_needed = sem_init(&attached, 0, 0) == 0;
    warns = warns_of_failure;
}

bool handlers_guard(struct call *c)
{
    static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
    char status[8192];
    pid_t pid;

    if (!is_needed) {
        return true;
    }
    process_read((int)c->n.pid, "status", status, sizeof status);
    pid = (pid_t)field(status, "\nTgid:", 10);
    if ((field(status, "\nSigCgt:", 16) & ~HARMLESS) == 0 || !call_is_waiting(c)) {
        return false;
    }
    if (pid == getpid() || (pid_t)field(status, "\nTracerPid:", 10) == getpid() || is_go(c->n.pid)) {
        return true;
    }
    call_may_wait(c);
    pthread_mutex_lock(&mutex);
    wanted = pid;
    kill(getpid(), SIGCHLD);
    (void)TEMP_FAILURE_RETRY(sem_wait(&attached));
    pthread_mutex_unlock(&mutex);
    if (call_number(c, "status", "\nTracerPid:") != getpid() && call_is_waiting(c) &&
        atomic_exchange(&warns, false)) {
        complain("process %d handles signals, but cannot be traced. Before Linux 7.4, a signal can then make its "
                 "SQLite fail unless the handler has SA_RESTART; see programs.md (--quiet hides this)", (int)pid);
    }
    return true;
}

void handlers_check(struct call *c)
{
    static _Atomic uint64_t due_at[REMEMBERED];
    unsigned pid = c->n.pid;

    if (is_needed && now_ms() >= due_at[pid % REMEMBERED]) {
        due_at[pid % REMEMBERED] = now_ms() + AGAIN_MS;
        if (is_static(pid)) {
            (void)handlers_guard(c);
        }
    }
}

/* A request fails if the thread is gone, which waitpid() then reports. */
static bool trace(int request, pid_t thread, uintptr_t data)
{
    return syscall(SYS_ptrace, request, thread, NULL, data) == 0;
}

void handlers_attach(void)
{
    pid_t pid = atomic_exchange(&wanted, 0);
    char path[32];
    DIR *threads;

    if (pid == 0) {
        return;
    }
    snprintf(path, sizeof path, "/proc/%d/task", (int)pid);
    if (CAN_REPEAT && (threads = opendir(path)) != NULL) {
        for (struct dirent *e; (e = readdir(threads)) != NULL;) {
            (void)trace(PTRACE_SEIZE, (pid_t)strtol(e->d_name, NULL, 10), PTRACE_O_TRACECLONE | PTRACE_O_TRACEEXEC);
        }
        closedir(threads);
    }
    sem_post(&attached);
}

static void repeat_if_interrupted(__attribute__((unused)) pid_t thread)
{
#if CAN_REPEAT
    struct user_regs_struct r;
    struct call c = {.n.pid = (unsigned)thread, .is_stopped = true};

    if (trace(PTRACE_GETREGS, thread, (uintptr_t)&r) && r.cs == CODE_64 && (int64_t)r.rax == -ERESTARTSYS) {
        c.n.data = (struct seccomp_data){.nr = (int)r.orig_rax, .args = {r.rdi, r.rsi, r.rdx, r.r10, r.r8}};
        r.rax = (uint64_t)-ERESTARTNOINTR;
        (void)(paths_is_uninterruptible(&c) && trace(PTRACE_SETREGS, thread, (uintptr_t)&r));
    }
#endif
}

void handlers_resume(pid_t thread, int status)
{
    int event = status >> 16, signal = WSTOPSIG(status);

    if (event == 0) {
        repeat_if_interrupted(thread);
        (void)trace(PTRACE_CONT, thread, (uintptr_t)signal);
    } else if (event == PTRACE_EVENT_STOP && signal != SIGTRAP) {
        (void)trace(PTRACE_LISTEN, thread, 0); /* it stays stopped until SIGCONT */
    } else {
        (void)trace(event == PTRACE_EVENT_EXEC ? PTRACE_DETACH : PTRACE_CONT, thread, 0);
    }
}
