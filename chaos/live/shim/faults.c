/* Injects disk and network faults into a node that preloads this library. Tests request them by files in the directory FAULTS:

   flush-PID      The next fdatasync or fsync of a file of PID's log fails with EIO, and removes the request. The bytes are
                  not flushed, and later flushes succeed, as after a failed write-back of the kernel.
   stop-PID-disk  While the file exists, each fdatasync and fsync of PID hangs.
   dead-PID       While the file exists, PID can neither read, write nor flush the files below the directory that it names.
   clock-PID      While the file exists, PID's wall clock is ahead by the number of seconds in it. Otherwise it is ahead by
                  $FAULTS_AHEAD seconds, so that a process can also start with a wrong clock.
   cut-PID-PORT   While the file exists, PID is cut off from the listener on PORT: sent bytes are lost, nothing is received,
                  and new connections are refused. A connection that lost bytes is reset after the file is removed.

   A node sends its requests to a peer over connections that it opened itself. Cuts at both ends therefore separate two
   nodes, while all others still reach both. */
#include "shim.h"
#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <time.h>

#define DESCRIPTORS 65536

/* Marks the descriptors of connections that lost bytes. */
static atomic_char lossy[DESCRIPTORS];

static void name_of(char *to, const char *kind, int port) {
    const char *directory = getenv("FAULTS");
    if (port < 0)
        snprintf(to, PATH_MAX, "%s/%s-%d", directory ? directory : "", kind, (int)getpid());
    else
        snprintf(to, PATH_MAX, "%s/%s-%d-%d", directory ? directory : "", kind, (int)getpid(), port);
}

/* Writes the text of a request to `text`, which has PATH_MAX bytes. Returns its length, or 0 if there is no such request. */
static size_t requested(const char *kind, char *text) {
    int kept = errno;
    name_of(text, kind, -1);
    int fd = open(text, O_RDONLY | O_CLOEXEC);
    ssize_t length = fd < 0 ? 0 : REAL(read)(fd, text, PATH_MAX - 1);
    if (fd >= 0)
        REAL(close)(fd);
    errno = kept;
    text[length < 0 ? 0 : length] = 0;
    return strlen(text);
}

/* Whether a file lies on a dead disk. Sets errno if so. */
static int is_dead(int fd) {
    char directory[PATH_MAX], path[PATH_MAX + 1];
    size_t length = requested("dead", directory);
    if (length == 0)
        return 0;
    path_of(fd, path);
    if (strncmp(path, directory, length) != 0)
        return 0;
    errno = EIO;
    return 1;
}

static int flush_fails(int fd) {
    char path[PATH_MAX + 1], asked[PATH_MAX];
    const char *directory = getenv("FAULTS");
    snprintf(asked, PATH_MAX, "%s/stop-%d-disk", directory ? directory : "", (int)getpid());
    while (access(asked, F_OK) == 0)
        usleep(100000);
    path_of(fd, path);
    name_of(asked, "flush", -1);
    return strstr(path, "/log/segments/") != NULL && unlink(asked) == 0;
}

static int is_cut_to(const struct sockaddr *peer) {
    if (peer->sa_family != AF_INET)
        return 0;
    char asked[PATH_MAX];
    name_of(asked, "cut", ntohs(((const struct sockaddr_in *)peer)->sin_port));
    return access(asked, F_OK) == 0;
}

enum state { WHOLE, CUT, BROKEN };

static enum state state_of(int fd) {
    if (fd < 0 || fd >= DESCRIPTORS)
        return WHOLE;
    int kept = errno;
    struct sockaddr_storage peer;
    socklen_t length = sizeof peer;
    int cut = getpeername(fd, (struct sockaddr *)&peer, &length) == 0 && is_cut_to((struct sockaddr *)&peer);
    errno = kept;
    if (cut) {
        lossy[fd] = 1;
        return CUT;
    }
    return lossy[fd] ? BROKEN : WHOLE;
}

/* Whether a receiving call must fail instead of being executed. Sets errno if so. */
static int hears_nothing(int fd) {
    enum state state = state_of(fd);
    if (state != WHOLE)
        errno = state == CUT ? EAGAIN : ECONNRESET;
    return state != WHOLE;
}

static int vanishes(int fd, ssize_t length, ssize_t *answer) {
    enum state state = state_of(fd);
    if (state == BROKEN)
        errno = ECONNRESET;
    *answer = state == CUT ? length : -1;
    return state != WHOLE;
}

int fdatasync(int fd) {
    if (flush_fails(fd) || is_dead(fd)) {
        errno = EIO;
        return -1;
    }
    return REAL(fdatasync)(fd);
}

int fsync(int fd) {
    if (flush_fails(fd) || is_dead(fd)) {
        errno = EIO;
        return -1;
    }
    return REAL(fsync)(fd);
}

int connect(int fd, const struct sockaddr *peer, socklen_t length) {
    if (is_cut_to(peer)) {
        errno = EHOSTUNREACH;
        return -1;
    }
    return REAL(connect)(fd, peer, length);
}

int close(int fd) {
    if (fd >= 0 && fd < DESCRIPTORS)
        lossy[fd] = 0;
    return REAL(close)(fd);
}

ssize_t send(int fd, const void *bytes, size_t length, int flags) {
    ssize_t answer;
    return vanishes(fd, (ssize_t)length, &answer) ? answer : REAL(send)(fd, bytes, length, flags);
}

ssize_t writev(int fd, const struct iovec *parts, int count) {
    ssize_t length = 0, answer;
    if (is_dead(fd))
        return -1;
    for (int at = 0; at < count; at++)
        length += (ssize_t)parts[at].iov_len;
    return vanishes(fd, length, &answer) ? answer : REAL(writev)(fd, parts, count);
}

ssize_t recv(int fd, void *bytes, size_t length, int flags) {
    return hears_nothing(fd) ? -1 : REAL(recv)(fd, bytes, length, flags);
}

ssize_t readv(int fd, const struct iovec *parts, int count) {
    return hears_nothing(fd) ? -1 : REAL(readv)(fd, parts, count);
}

ssize_t write(int fd, const void *bytes, size_t length) {
    return is_dead(fd) ? -1 : REAL(write)(fd, bytes, length);
}

ssize_t pwrite64(int fd, const void *bytes, size_t length, off64_t offset) {
    return is_dead(fd) ? -1 : REAL(pwrite64)(fd, bytes, length, offset);
}

ssize_t pread64(int fd, void *bytes, size_t length, off64_t offset) {
    return is_dead(fd) ? -1 : REAL(pread64)(fd, bytes, length, offset);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    static typeof(&clock_gettime) real;
    char seconds[PATH_MAX];
    if (!real)
        real = REAL(clock_gettime);
    int failed = real(clock, now);
    if (!failed && clock == CLOCK_REALTIME && requested("clock", seconds))
        now->tv_sec += atol(seconds);
    else if (!failed && clock == CLOCK_REALTIME && getenv("FAULTS_AHEAD"))
        now->tv_sec += atol(getenv("FAULTS_AHEAD"));
    return failed;
}
