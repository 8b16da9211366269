/*
 * Runs a command whose syncs, and writes with O_DSYNC, take as many more milliseconds as FILE says
 * at the time. The command keeps the process id.
 *
 *   slow-disk FILE COMMAND…
 *
 * It uses seccomp, because programs in Go bypass libc, and with it the shim of the fault tests.
 * It cannot replace that shim: seccomp delays a write before it begins, whereas a test of power loss
 * needs the time between a write and its sync.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

static int listener;
static const char *delay_file;

static void fail(const char *what) {
  perror(what);
  exit(1);
}

/* Returns 0 if the file is missing, or does not match the format. */
static unsigned read_number(const char *path, const char *format) {
  FILE *file = fopen(path, "r");
  if (!file) return 0;
  unsigned number;
  if (fscanf(file, format, &number) != 1) number = 0;
  fclose(file);
  return number;
}

static int is_synced(const struct seccomp_notif *call) {
  if (call->data.nr == SYS_fsync || call->data.nr == SYS_fdatasync) return 1;
  char info[64];
  snprintf(info, sizeof info, "/proc/%u/fdinfo/%d", call->pid, (int)call->data.args[0]);
  return read_number(info, "pos: %*d flags: %o") & O_DSYNC;
}

static void *delay(void *argument) {
  struct seccomp_notif *call = argument;
  if (is_synced(call)) usleep(read_number(delay_file, "%u") * 1000);
  struct seccomp_notif_resp response = {.id = call->id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
  /* ENOENT: a signal has interrupted the call. */
  if (ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response) && errno != ENOENT) fail("seccomp");
  free(call);
  return NULL;
}

/* Each call gets a thread, so that concurrent syncs wait side by side. */
static void serve(void) {
  for (;;) {
    struct seccomp_notif *call = calloc(1, sizeof *call);
    if (!call) fail("calloc");
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, call)) {
      if (errno != ENOENT && errno != EINTR) fail("seccomp");
      free(call);
      continue;
    }
    pthread_t thread;
    if ((errno = pthread_create(&thread, NULL, delay, call))) fail("pthread_create");
    pthread_detach(thread);
  }
}

int main(int argc, char **argv) {
  if (argc < 3) {
    fputs("usage: slow-disk FILE COMMAND...\n", stderr);
    return 2;
  }
  delay_file = argv[1];
  struct sock_filter filter[] = {
    BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
    BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_pwritev, 4, 0),
    BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_pwrite64, 3, 0),
    BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fsync, 2, 0),
    BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fdatasync, 1, 0),
    BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
    BPF_STMT(BPF_RET, SECCOMP_RET_USER_NOTIF),
  };
  struct sock_fprog program = {.len = sizeof filter / sizeof *filter, .filter = filter};
  listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &program);
  if (listener < 0) fail("seccomp");
  pid_t command = getpid();
  pid_t child = fork();
  if (child < 0) fail("fork");
  if (child > 0) {
    execvp(argv[2], argv + 2);
    fail(argv[2]);
  }
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  if (getppid() == command) serve();
  return 0;
}
