"""How the applications in Python count: in two forked processes of two threads each."""
import os
import sys
import threading


def work(increment, times):
    for _ in range(times):
        try:
            increment()
            said = "ok"
        except Exception as error:
            said = f"failed: {error}".splitlines()[0]
        os.write(1, f"{said}\n".encode())


def count(increment):
    print("ready", flush=True)
    times = int(sys.stdin.readline())
    child = os.fork()
    threads = [threading.Thread(target=work, args=(increment, times)) for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if child:
        sys.exit(os.waitpid(child, 0)[1] != 0)
