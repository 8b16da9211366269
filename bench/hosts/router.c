/*
 * Creates a network namespace for each host, and routes IPv4 packets between them with a delay, a
 * loss and a bandwidth for each direction of each link. It needs no netem, which some kernels lack.
 *
 *   router HOSTS [DEVICE]
 *
 * Host i has the device tun0, and needs an address that ends in i + 1. With DEVICE, the namespace of
 * the caller is one more host, with a device of this name. The first line of the output has a path
 * to each namespace. Namespaces and devices have no owner but their processes, and end with them.
 *
 * A line "FROM TO DELAY_MS JITTER_MS LOSS MBIT QUEUE_MS" on standard input changes one direction;
 * MBIT 0 is unlimited. The router echoes an empty line, which shows that earlier lines are in force.
 * The end of the input ends the router.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <poll.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { MAX_HOSTS = 16, IP_HEADER_BYTES = 20, MAX_WAIT_MS = 999 };

struct packet {
  struct packet *next;
  double due_ms;
  size_t size;
  unsigned char bytes[];
};

/* A link drops packets that would wait longer than queue_ms for its bandwidth, as a switch does. */
struct link {
  double delay_ms, jitter_ms, loss, mbit, queue_ms, busy_until_ms;
  struct packet *first, *last;
};

static struct link links[MAX_HOSTS][MAX_HOSTS];
/* The device of each host, then standard input. */
static struct pollfd inputs[MAX_HOSTS + 1];
static int namespaces[MAX_HOSTS];
static int hosts;

static void fail(const char *what) {
  perror(what);
  exit(1);
}

static double now_ms(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec * 1e3 + time.tv_nsec / 1e6;
}

/* Makes the present namespace a host. */
static void add_host(int host, const char *name) {
  namespaces[host] = open("/proc/self/ns/net", O_RDONLY);
  if (namespaces[host] < 0) fail("/proc/self/ns/net");
  int tun = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
  struct ifreq device = {.ifr_flags = IFF_TUN | IFF_NO_PI};
  snprintf(device.ifr_name, sizeof device.ifr_name, "%s", name);
  if (tun < 0 || ioctl(tun, TUNSETIFF, &device)) fail("/dev/net/tun");
  inputs[host] = (struct pollfd){.fd = tun, .events = POLLIN};
}

static void enqueue(struct link *link, const unsigned char *bytes, size_t size) {
  double now = now_ms();
  if (link->busy_until_ms < now) link->busy_until_ms = now;
  if (drand48() < link->loss || link->busy_until_ms > now + link->queue_ms) return;
  if (link->mbit > 0) link->busy_until_ms += size * 8 / (link->mbit * 1e3);
  struct packet *packet = malloc(sizeof *packet + size);
  if (!packet) fail("malloc");
  double delay_ms = link->delay_ms + (2 * drand48() - 1) * link->jitter_ms;
  *packet = (struct packet){.due_ms = link->busy_until_ms + delay_ms, .size = size};
  memcpy(packet->bytes, bytes, size);
  if (link->first) link->last->next = packet;
  else link->first = packet;
  link->last = packet;
}

static void receive(int from) {
  static unsigned char bytes[65536];
  for (ssize_t size; (size = read(inputs[from].fd, bytes, sizeof bytes)) >= IP_HEADER_BYTES;) {
    int to = bytes[IP_HEADER_BYTES - 1] - 1;
    if (bytes[0] >> 4 == 4 && to >= 0 && to < hosts) enqueue(&links[from][to], bytes, size);
  }
}

/* Delivers the packets that are due. Returns the time until the next one. */
static double deliver(struct link *link, int to) {
  while (link->first) {
    struct packet *packet = link->first;
    double left_ms = packet->due_ms - now_ms();
    if (left_ms > 0) return left_ms;
    if (write(inputs[to].fd, packet->bytes, packet->size) < 0) fail("cannot deliver a packet");
    link->first = packet->next;
    free(packet);
  }
  return MAX_WAIT_MS;
}

static void change_link(void) {
  char line[128];
  if (!fgets(line, sizeof line, stdin)) exit(0);
  if (line[0] == '\n') {
    putchar('\n');
    fflush(stdout);
    return;
  }
  int from, to, at;
  if (sscanf(line, "%d %d%n", &from, &to, &at) == 2 && from >= 0 && from < hosts && to >= 0 && to < hosts) {
    struct link *l = &links[from][to];
    if (sscanf(line + at, "%lf %lf %lf %lf %lf", &l->delay_ms, &l->jitter_ms, &l->loss, &l->mbit, &l->queue_ms) == 5) return;
  }
  fprintf(stderr, "not a link: %s", line);
  exit(1);
}

int main(int argc, char **argv) {
  int created = argc == 2 || argc == 3 ? atoi(argv[1]) : 0;
  if (created < 1 || created >= MAX_HOSTS) {
    fprintf(stderr, "usage: router HOSTS [DEVICE], with 1 to %d hosts\n", MAX_HOSTS - 1);
    return 2;
  }
  srand48(getpid());
  hosts = created;
  if (argc == 3) add_host(hosts++, argv[2]);
  for (int host = 0; host < created; host++) {
    if (unshare(CLONE_NEWNET)) fail("cannot create a network namespace");
    add_host(host, "tun0");
  }
  for (int host = 0; host < hosts; host++) {
    printf("/proc/%d/fd/%d%c", getpid(), namespaces[host], host == hosts - 1 ? '\n' : ' ');
  }
  fflush(stdout);
  /* poll() cannot see lines that wait in a buffer. */
  setbuf(stdin, NULL);
  inputs[hosts] = (struct pollfd){.fd = STDIN_FILENO, .events = POLLIN};
  for (;;) {
    double wait_ms = MAX_WAIT_MS;
    for (int from = 0; from < hosts; from++) {
      for (int to = 0; to < hosts; to++) {
        double left_ms = deliver(&links[from][to], to);
        if (left_ms < wait_ms) wait_ms = left_ms;
      }
    }
    if (ppoll(inputs, hosts + 1, &(struct timespec){.tv_nsec = wait_ms * 1e6}, NULL) <= 0) continue;
    for (int from = 0; from < hosts; from++) {
      if (inputs[from].revents) receive(from);
    }
    if (inputs[hosts].revents) change_link();
  }
}
