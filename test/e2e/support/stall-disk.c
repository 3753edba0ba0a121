// Preloaded into a node. While the file $STALL_FILE exists, calls hang on the paths that contain its text.
// With $STALL_MS, they are delayed by that long instead.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static int is_stalled(const char *path) {
  char text[256] = {0};
  int fd = open(getenv("STALL_FILE"), O_RDONLY);
  if (fd < 0) return 0;
  ssize_t length = read(fd, text, sizeof text - 1);
  close(fd);
  return length > 0 && strstr(path, text) != NULL;
}

static void stall_path(const char *path) {
  const char *delay_ms = getenv("STALL_MS");
  if (delay_ms == NULL) while (is_stalled(path)) usleep(20000);
  else if (is_stalled(path)) usleep(1000 * atoi(delay_ms));
}

static void stall_fd(int fd) {
  char link[32], path[4096] = {0};
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  if (readlink(link, path, sizeof path - 1) > 0) stall_path(path);
}

#define NEXT(name, ...) ((int (*)(__VA_ARGS__))dlsym(RTLD_NEXT, name))

int fsync(int fd) { stall_fd(fd); return NEXT("fsync", int)(fd); }
int fdatasync(int fd) { stall_fd(fd); return NEXT("fdatasync", int)(fd); }
int statfs64(const char *path, void *result) { stall_path(path); return NEXT("statfs64", const char *, void *)(path, result); }
