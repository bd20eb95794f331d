/* wire: a network with a delay between network namespaces. It needs no netem in the kernel.
 *
 *   wire ONE_WAY_US NAMESPACE_FILE…
 *
 * Makes the device "wire" in each namespace, and prints "ready". After the delay, an IPv4 packet
 * goes to the namespace whose number, from 1, is the last byte of its destination. */
#include <err.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

#define HOSTS_MAX 9
#define QUEUE 8192
#define MTU 9000
#define HOST_BYTE 19 /* the last of an IPv4 header */
#define SECOND_NS INT64_C(1000000000)

static struct packet
{
    int64_t due_ns;
    ssize_t size;
    uint8_t bytes[MTU];
} queue[QUEUE];
static uint64_t head, tail;
static struct pollfd hosts[HOSTS_MAX];
static unsigned n_hosts;

static int64_t now_ns(void)
{
    struct timespec t;

    clock_gettime(CLOCK_MONOTONIC, &t);
    return t.tv_sec * SECOND_NS + t.tv_nsec;
}

static int device_in(const char *namespace)
{
    struct ifreq request = {.ifr_name = "wire", .ifr_flags = IFF_TUN | IFF_NO_PI};
    int fd = open(namespace, O_RDONLY);

    if (fd < 0 || setns(fd, CLONE_NEWNET) != 0) {
        err(1, "%s", namespace);
    }
    close(fd);
    fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (fd < 0 || ioctl(fd, TUNSETIFF, &request) != 0) {
        err(1, "/dev/net/tun");
    }
    return fd;
}

/* Returns the time until the next packet is due. */
static int64_t deliver(void)
{
    for (; head < tail; head++) {
        const struct packet *p = &queue[head % QUEUE];
        int64_t left_ns = p->due_ns - now_ns();

        if (left_ns > 0) {
            return left_ns;
        }
        if (write(hosts[p->bytes[HOST_BYTE] - 1].fd, p->bytes, (size_t)p->size) < 0) {
            warn("a packet is lost");
        }
    }
    return SECOND_NS;
}

static void receive(int fd, int64_t delay_ns)
{
    while (tail - head < QUEUE) {
        struct packet *p = &queue[tail % QUEUE];

        p->size = read(fd, p->bytes, MTU);
        if (p->size <= HOST_BYTE) {
            return;
        }
        p->due_ns = now_ns() + delay_ns;
        tail += p->bytes[0] >> 4 == 4 && p->bytes[HOST_BYTE] >= 1 && p->bytes[HOST_BYTE] <= n_hosts;
    }
}

int main(int argc, char **argv)
{
    int64_t delay_ns = argc > 1 ? strtol(argv[1], NULL, 10) * 1000 : 0;

    if (argc < 4 || argc - 2 > HOSTS_MAX || delay_ns <= 0) {
        errx(2, "usage: wire ONE_WAY_US NAMESPACE_FILE...");
    }
    for (int i = 2; i < argc; i++) {
        hosts[n_hosts++] = (struct pollfd){.fd = device_in(argv[i]), .events = POLLIN};
    }
    prctl(PR_SET_TIMERSLACK, 1);
    puts("ready");
    fflush(stdout);
    for (;;) {
        int64_t wait_ns = deliver();

        ppoll(hosts, n_hosts, &(struct timespec){wait_ns / SECOND_NS, wait_ns % SECOND_NS}, NULL);
        for (unsigned i = 0; i < n_hosts; i++) {
            if (hosts[i].revents != 0) {
                receive(hosts[i].fd, delay_ns);
            }
        }
    }
}
