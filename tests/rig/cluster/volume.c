// A file in memory that answers like a cloud's network disk: requests run in parallel, each takes a fixed latency,
// and all share a limit on operations and on bytes per second. volume.py puts a file system on it.
// Usage: volume FILE GIB LATENCY_US IOPS MIB_PER_S IS_POPULATED
#define _GNU_SOURCE
#define FUSE_USE_VERSION 35
#include <fuse_lowlevel.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <time.h>

enum { QUEUE = 4096 };
static const double BURST = 0.1;  // seconds of unused allowance that may be spent at once

static struct reply { fuse_req_t request; double due; size_t length; const char *bytes; } queue[QUEUE];
static sem_t queued;
static char *memory;
static size_t size, tail;
static double latency, iops, bandwidth, operations_paid, bytes_paid;

static double later(double a, double b) { return a > b ? a : b; }

static double now(void) {
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return t.tv_sec + t.tv_nsec / 1e9;
}

static void schedule(fuse_req_t request, size_t length, const char *bytes) {
    double t = now();
    operations_paid = later(operations_paid, t - BURST) + 1 / iops;
    bytes_paid = later(bytes_paid, t - BURST) + length / bandwidth;
    queue[tail++ % QUEUE] = (struct reply){request, later(t, later(operations_paid, bytes_paid)) + latency, length, bytes};
    sem_post(&queued);
}

static void *answer(void *unused) {
    prctl(PR_SET_TIMERSLACK, 1);
    for (size_t head = 0;; head++) {
        while (sem_wait(&queued)) {}
        struct reply r = queue[head % QUEUE];
        struct timespec due = {r.due, (r.due - (long)r.due) * 1e9};
        clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &due, NULL);
        if (r.bytes) fuse_reply_buf(r.request, r.bytes, r.length);
        else fuse_reply_write(r.request, r.length);
    }
}

static void on_init(void *unused, struct fuse_conn_info *connection) { connection->max_background = connection->congestion_threshold = 1024; }

static void on_getattr(fuse_req_t request, fuse_ino_t inode, struct fuse_file_info *file) {
    fuse_reply_attr(request, &(struct stat){.st_ino = inode, .st_mode = S_IFREG | 0600, .st_nlink = 1, .st_size = size}, 1e9);
}

static void on_read(fuse_req_t request, fuse_ino_t inode, size_t length, off_t at, struct fuse_file_info *file) { schedule(request, length, memory + at); }

static void on_write(fuse_req_t request, fuse_ino_t inode, const char *bytes, size_t length, off_t at, struct fuse_file_info *file) {
    memcpy(memory + at, bytes, length);
    schedule(request, length, NULL);
}

int main(int count, char **arguments) {
    if (count != 7) return 2;
    size = atol(arguments[2]) << 30;
    latency = atof(arguments[3]) / 1e6;
    iops = atof(arguments[4]);
    bandwidth = atof(arguments[5]) * 1048576;
    struct fuse_lowlevel_ops operations = {.init = on_init, .getattr = on_getattr, .read = on_read, .write = on_write};
    struct fuse_args none = FUSE_ARGS_INIT(1, arguments);
    struct fuse_session *fuse = fuse_session_new(&none, &operations, sizeof operations, NULL);
    memory = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (memory == MAP_FAILED || !fuse || fuse_session_mount(fuse, arguments[1])) return 1;
    madvise(memory, size, MADV_HUGEPAGE);
    if (atoi(arguments[6])) memset(memory, 0, size);
    prctl(PR_SET_IO_FLUSHER, 1, 0, 0, 0);
    sem_init(&queued, 0, 0);
    pthread_t thread;
    pthread_create(&thread, NULL, answer, NULL);
    return fuse_session_loop(fuse);
}
