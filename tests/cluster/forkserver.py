"""Processes that are forked from one in which Python has its modules already. Tests start
thousands of clients, and a new Python costs 90 ms of a processor each time, 230 ms under a
sanitizer; a fork costs a few.

In the test:

    server = ForkServer(["python3", "program.py"], env)
    process = server.start()       # to be used like a subprocess.Popen with two pipes

In program.py, which gets the number of a socket as its last argument:

    forkserver.serve(int(sys.argv.pop()), main)
"""
import os
import select
import signal
import socket
import struct
import subprocess
import threading
import weakref

NUMBER = struct.Struct("<i")


# ---- In the test ------------------------------------------------------------------


class ForkServer:

    def __init__(self, command, env):
        self.control, its_end = socket.socketpair()
        with its_end:  # in a group of its own: Ctrl-C must not end it before it has ended its children
            self.process = subprocess.Popen([*command, str(its_end.fileno())], env=env, process_group=0,
                                            stdin=subprocess.DEVNULL, pass_fds=[its_end.fileno()])

    def start(self):
        stdin, to_it = os.pipe()
        from_it, stdout = os.pipe()
        news, its_news = os.pipe()
        try:
            socket.send_fds(self.control, [b"1"], [stdin, stdout, its_news])
        finally:
            for fd in (stdin, stdout, its_news):
                os.close(fd)
        return Forked(open(to_it, "wb", 0), open(from_it, "rb", 0), news)

    def poll(self):
        return self.process.poll()

    def wait(self, timeout=None):
        return self.process.wait(timeout)

    def kill(self):
        """And all that it forked."""
        self.control.close()


class Forked:
    """As much of subprocess.Popen as the tests use, also from several threads."""

    def __init__(self, stdin, stdout, news):
        self.stdin, self.stdout, self.news = stdin, stdout, news
        weakref.finalize(self, os.close, news)
        self.pid = self.next_number()
        self.returncode = None
        self.lock = threading.Lock()

    def next_number(self):
        data = os.read(self.news, NUMBER.size)
        if len(data) < NUMBER.size:
            raise RuntimeError("the fork server has ended")
        return NUMBER.unpack(data)[0]

    def wait(self, timeout=None):
        if self.returncode is None and not select.select([self.news], [], [], timeout)[0]:
            raise subprocess.TimeoutExpired("a forked process", timeout)
        with self.lock:
            if self.returncode is None:
                self.returncode = self.next_number()
        return self.returncode

    def poll(self):
        try:
            return self.wait(0)
        except subprocess.TimeoutExpired:
            return None

    def send_signal(self, sig):
        if self.poll() is None:
            try:
                os.kill(self.pid, sig)
            except ProcessLookupError:
                pass  # it has ended since

    def kill(self):
        self.send_signal(signal.SIGKILL)


# ---- In the program ---------------------------------------------------------------


def serve(control_fd, run):
    """Fork for each request, and call run() there; say the process's number, and its exit
    code when it has ended. Returns in the forked processes, and when the test has ended."""
    control = socket.socket(fileno=control_fd)
    child_ended = wake_at_sigchld()
    running = {}  # pid: where to say how it ended
    while True:
        ready, *_ = select.select([control, child_ended], [], [])
        if child_ended in ready:
            os.read(child_ended, 1 << 16)
            reap(running)
        if control not in ready:
            continue
        request, fds, *_ = socket.recv_fds(control, 1, 3)
        if not request:
            break
        stdin, stdout, news = fds
        pid = os.fork()
        if pid == 0:
            control.close()
            become_a_program(stdin, stdout)
            return run()
        running[pid] = news
        tell(news, pid)
        os.close(stdin)
        os.close(stdout)
    for pid in running:  # reaped by nobody yet, so the number is still its own
        os.kill(pid, signal.SIGKILL)


def wake_at_sigchld():
    """A descriptor that can be read when a child has ended. The signal alone could come
    just before a call that waits, which would then not see it."""
    wakened, wake = os.pipe()
    os.set_blocking(wake, False)
    signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    return wakened


def reap(running):
    while running:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == 0:
            return
        news = running.pop(pid)
        tell(news, os.waitstatus_to_exitcode(status))
        os.close(news)


def tell(news, number):
    try:
        os.write(news, NUMBER.pack(number))
    except BrokenPipeError:
        pass  # the test no longer wants to know


def become_a_program(stdin, stdout):
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    os.dup2(stdin, 0)
    os.dup2(stdout, 1)
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))
