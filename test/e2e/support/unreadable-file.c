// Preloaded into a node. Positional reads of the file $UNREADABLE_FILE fail as on a bad sector.
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pread64(int fd, void *buffer, size_t length, off64_t offset) {
  char link[32], path[4096] = {0};
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  if (readlink(link, path, sizeof path - 1) > 0 && strcmp(path, getenv("UNREADABLE_FILE")) == 0) {
    errno = EIO;
    return -1;
  }
  return syscall(SYS_pread64, fd, buffer, length, offset);
}

ssize_t pread(int fd, void *buffer, size_t length, off_t offset) { return pread64(fd, buffer, length, offset); }
