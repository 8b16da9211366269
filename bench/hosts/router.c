/*
 * Creates a network namespace for each host, and routes IPv4 packets between them with a delay, a
 * loss and a bandwidth for each direction of each link. It needs no netem, which some kernels lack.
 *
 *   router HOSTS
 *
 * Host i has the device tun0, and needs an address that ends in i + 1. The first line of the output
 * has a path to each namespace. The namespaces have no names, so they end with their last process.
 *
 * A line "FROM TO DELAY_MS LOSS MBIT" on standard input changes one direction; MBIT 0 is unlimited.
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

/* A link drops packets that would wait longer than QUEUE_MS for its bandwidth, as a switch does. */
enum { MAX_HOSTS = 16, QUEUE_MS = 50, IP_HEADER_BYTES = 20, MAX_WAIT_MS = 999 };

struct packet {
  struct packet *next;
  double due_ms;
  size_t size;
  unsigned char bytes[];
};

struct link {
  double delay_ms, loss, mbit, busy_until_ms;
  struct packet *first, *last;
};

static struct link links[MAX_HOSTS][MAX_HOSTS];
/* The device of each host, then standard input. */
static struct pollfd inputs[MAX_HOSTS + 1];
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

static void create_host(int host) {
  if (unshare(CLONE_NEWNET)) fail("cannot create a network namespace");
  int namespace = open("/proc/self/ns/net", O_RDONLY);
  if (namespace < 0) fail("/proc/self/ns/net");
  int tun = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
  struct ifreq device = {.ifr_name = "tun0", .ifr_flags = IFF_TUN | IFF_NO_PI};
  if (tun < 0 || ioctl(tun, TUNSETIFF, &device)) fail("/dev/net/tun");
  inputs[host] = (struct pollfd){.fd = tun, .events = POLLIN};
  printf("/proc/%d/fd/%d%c", getpid(), namespace, host == hosts - 1 ? '\n' : ' ');
}

static void enqueue(struct link *link, const unsigned char *bytes, size_t size) {
  double now = now_ms();
  if (link->busy_until_ms < now) link->busy_until_ms = now;
  if (drand48() < link->loss || link->busy_until_ms > now + QUEUE_MS) return;
  if (link->mbit > 0) link->busy_until_ms += size * 8 / (link->mbit * 1e3);
  struct packet *packet = malloc(sizeof *packet + size);
  if (!packet) fail("malloc");
  *packet = (struct packet){.due_ms = link->busy_until_ms + link->delay_ms, .size = size};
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
  int from, to;
  double delay_ms, loss, mbit;
  int fields = sscanf(line, "%d %d %lf %lf %lf", &from, &to, &delay_ms, &loss, &mbit);
  if (fields != 5 || from < 0 || from >= hosts || to < 0 || to >= hosts) {
    fprintf(stderr, "not a link: %s", line);
    exit(1);
  }
  links[from][to].delay_ms = delay_ms;
  links[from][to].loss = loss;
  links[from][to].mbit = mbit;
}

int main(int argc, char **argv) {
  hosts = argc == 2 ? atoi(argv[1]) : 0;
  if (hosts < 1 || hosts > MAX_HOSTS) {
    fprintf(stderr, "usage: router HOSTS, from 1 to %d\n", MAX_HOSTS);
    return 2;
  }
  srand48(getpid());
  for (int host = 0; host < hosts; host++) create_host(host);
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
