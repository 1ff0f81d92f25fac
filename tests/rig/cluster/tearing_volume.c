// A slow disk in memory whose writes complete out of order, and whose power cut tears the writes in flight.
// volume.py puts a file system on it.
// Usage: tearing_volume FILE GIB CACHE. With CACHE=1, a completed write is volatile until a flush.
// Each line on standard input is a command, and is answered with the number of requests in flight:
//   l MICROSECONDS  sets the mean latency
//   c BYTES         cuts the power, tears the writes in units of BYTES, and holds all requests
//   e 0             fails the held requests and all later writes
//   r 0             restores the power
#define _GNU_SOURCE
#define FUSE_USE_VERSION 35
#include <errno.h>
#include <fuse_lowlevel.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { MOST = 8192, BLOCK = 4096 };
static struct request { fuse_req_t request; double due; size_t length; off_t at; char *bytes; } flying[MOST];
static enum { ON, HELD, FAILING } state;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;
static char *memory, **before;
static size_t size, count, *dirty, dirties;
static double latency;
static int has_cache;

static double now(void) { struct timespec t; clock_gettime(CLOCK_REALTIME, &t); return t.tv_sec + t.tv_nsec / 1e9; }

static void settle(int loses) {
    while (dirties) {
        size_t block = dirty[--dirties];
        if (loses && drand48() < 0.5) memcpy(memory + block * BLOCK, before[block], BLOCK);
        free(before[block]); before[block] = NULL;
    }
}

static void complete(struct request r) {
    if (state == FAILING) fuse_reply_err(r.request, EIO);
    else if (!r.bytes) { settle(0); fuse_reply_err(r.request, 0); }
    else {
        for (size_t block = r.at / BLOCK; has_cache && block * BLOCK < r.at + r.length; block++)
            if (!before[block]) { before[block] = memcpy(malloc(BLOCK), memory + block * BLOCK, BLOCK); dirty[dirties++] = block; }
        memcpy(memory + r.at, r.bytes, r.length);
        fuse_reply_write(r.request, r.length);
    }
    free(r.bytes);
}

static void *answer(void *unused) {
    pthread_mutex_lock(&lock);
    for (;;) {
        if (!count || state == HELD) { pthread_cond_wait(&changed, &lock); continue; }
        size_t first = 0;
        for (size_t i = 1; i < count; i++) if (flying[i].due < flying[first].due) first = i;
        struct request r = flying[first];
        if (state == ON && r.due > now()) { pthread_cond_timedwait(&changed, &lock, &(struct timespec){r.due, (r.due - (long)r.due) * 1e9}); continue; }
        flying[first] = flying[--count];
        complete(r);
    }
}

static void *obey(void *unused) {
    char verb; long number;
    while (scanf(" %c %ld", &verb, &number) == 2) {
        pthread_mutex_lock(&lock);
        if (verb == 'l') latency = number / 1e6;
        if (verb == 'c') {
            settle(1);
            for (size_t i = 0; i < count; i++) {
                double share = (double[]){0, 0.7, 1}[lrand48() % 3];
                for (size_t at = 0; flying[i].bytes && at < flying[i].length; at += number)
                    if (drand48() < share) memcpy(memory + flying[i].at + at, flying[i].bytes + at, flying[i].length - at < number ? flying[i].length - at : number);
            }
            state = HELD;
        }
        if (verb == 'e') state = FAILING;
        if (verb == 'r') state = ON;
        printf("%zu\n", count); fflush(stdout);
        pthread_cond_signal(&changed); pthread_mutex_unlock(&lock);
    }
    _exit(0);
}

static void begin(struct request r, double share) {
    pthread_mutex_lock(&lock);
    r.due = now() + share * latency * (0.3 + 1.4 * drand48());
    flying[count++] = r;
    pthread_cond_signal(&changed); pthread_mutex_unlock(&lock);
}

static void on_init(void *unused, struct fuse_conn_info *connection) { connection->max_background = connection->congestion_threshold = 1024; }
static void on_getattr(fuse_req_t request, fuse_ino_t inode, struct fuse_file_info *file) {
    fuse_reply_attr(request, &(struct stat){.st_ino = inode, .st_mode = S_IFREG | 0600, .st_nlink = 1, .st_size = size}, 1e9);
}
static void on_read(fuse_req_t request, fuse_ino_t inode, size_t length, off_t at, struct fuse_file_info *file) { fuse_reply_buf(request, memory + at, length); }
static void on_write(fuse_req_t request, fuse_ino_t inode, const char *bytes, size_t length, off_t at, struct fuse_file_info *file) {
    begin((struct request){request, 0, length, at, memcpy(malloc(length), bytes, length)}, has_cache ? 0.3 : 1);
}
static void on_fsync(fuse_req_t request, fuse_ino_t inode, int data, struct fuse_file_info *file) { begin((struct request){request}, has_cache); }

int main(int words, char **word) {
    size = atol(word[2]) << 30; has_cache = atoi(word[3]); srand48(getpid());
    struct fuse_lowlevel_ops operations = {.init = on_init, .getattr = on_getattr, .read = on_read, .write = on_write, .fsync = on_fsync};
    struct fuse_args none = FUSE_ARGS_INIT(1, word);
    struct fuse_session *fuse = fuse_session_new(&none, &operations, sizeof operations, NULL);
    memory = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    before = calloc(size / BLOCK, sizeof *before); dirty = calloc(size / BLOCK, sizeof *dirty);
    if (memory == MAP_FAILED || !fuse || fuse_session_mount(fuse, word[1])) return 1;
    prctl(PR_SET_IO_FLUSHER, 1, 0, 0, 0);
    pthread_t thread;
    pthread_create(&thread, NULL, answer, NULL); pthread_create(&thread, NULL, obey, NULL);
    return fuse_session_loop(fuse);
}
