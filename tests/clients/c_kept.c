/* Checks that the C client notices nothing of an election or a move. Usage: c_kept host:port znode
 *
 * tests/suite/clients/kept_clients/libraries.rs describes the rounds of requests, the input and the output. The first
 * state change or wrong result ends the program with exit code 1. The test ends a program that hangs.
 *
 * The library delivers replies and watch events on one thread, in the order in which they arrived. */

#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <zookeeper/zookeeper.h>

#define TIMEOUT_MS 120000
#define WINDOW 3 /* Rounds in flight. */
#define PATH_LEN 256
#define POLL_US 10000
#define CREDENTIALS "kept:secret"

#define EXPECT(found, expected) expect(__LINE__, #found, (found), (expected))

/* The requests of a round, in order. */
enum step { GET_BEFORE, SET_EARLY, SET, GET_AFTER, CREATE, CREATE_AGAIN, MULTI, DELETE_AGAIN, SYNC, STEPS };

struct round {
    int number;
    char value[16];
    char item[PATH_LEN + 16];
    int64_t mzxid;
    zoo_op_result_t results[2];
};

static zhandle_t *handle;
static char counter[PATH_LEN], items[PATH_LEN], item_prefix[PATH_LEN];
static struct round rounds[WINDOW];
static sem_t free_rounds;
static atomic_int is_connected, is_over, completed, replies, events;

static void expect(int line, const char *what, long long found, long long expected) {
    if (found == expected) return;
    fprintf(stderr, "line %d, round %d: %s is %lld, expected %lld\n", line, completed, what, found, expected);
    _exit(1);
}

static void on_session(zhandle_t *zh, int type, int state, const char *path, void *context) {
    (void)zh, (void)path, (void)context;
    EXPECT(type, ZOO_SESSION_EVENT);
    EXPECT(state, ZOO_CONNECTED_STATE);
    EXPECT(is_connected++, 0);
}

/* The event of a round must arrive after the reply to its failing set, and before the reply to its successful set. */
static void on_event(zhandle_t *zh, int type, int state, const char *path, void *context) {
    (void)zh, (void)context;
    EXPECT(state, ZOO_CONNECTED_STATE);
    EXPECT(type, ZOO_CHANGED_EVENT);
    EXPECT(strcmp(path, counter), 0);
    EXPECT(replies, events * STEPS + SET);
    events++;
}

/* Checks the error code of the next reply, and returns the step that it answers. */
static enum step next_reply(const struct round *round, int code) {
    static const int codes[STEPS] = {[SET_EARLY] = ZBADVERSION, [CREATE_AGAIN] = ZNODEEXISTS, [DELETE_AGAIN] = ZNONODE};
    enum step step = replies % STEPS;
    EXPECT(round->number, replies / STEPS);
    EXPECT(code, codes[step]);
    replies++;
    return step;
}

static void on_data(int code, const char *value, int len, const struct Stat *stat, const void *context) {
    const struct round *round = context;
    if (next_reply(round, code) == GET_BEFORE) {
        EXPECT(stat->version, round->number);
        return;
    }
    EXPECT(stat->mzxid, round->mzxid);
    EXPECT(len, strlen(round->value));
    EXPECT(memcmp(value, round->value, len), 0);
}

static void on_stat(int code, const struct Stat *stat, const void *context) {
    struct round *round = (struct round *)context;
    if (next_reply(round, code) != SET) return;
    EXPECT(stat->version, round->number + 1);
    EXPECT(events, round->number + 1);
    round->mzxid = stat->mzxid;
}

static void on_path(int code, const char *path, const void *context) {
    const struct round *round = context;
    enum step step = next_reply(round, code);
    if (step == CREATE) EXPECT(strcmp(path, round->item), 0);
    if (step == SYNC) {
        completed++;
        sem_post(&free_rounds);
    }
}

static void on_done(int code, const void *context) {
    next_reply(context, code);
}

static void send_round(int n) {
    struct round *round = &rounds[n % WINDOW];
    round->number = n;
    int len = snprintf(round->value, sizeof round->value, "%d", n);
    snprintf(round->item, sizeof round->item, "%s%010d", item_prefix, n);
    zoo_op_t multi[2];
    zoo_check_op_init(&multi[0], counter, n + 1);
    zoo_delete_op_init(&multi[1], round->item, 0);
    EXPECT(zoo_awget(handle, counter, on_event, NULL, on_data, round), ZOK);
    EXPECT(zoo_aset(handle, counter, "early", 5, n + 1, on_stat, round), ZOK);
    EXPECT(zoo_aset(handle, counter, round->value, len, n, on_stat, round), ZOK);
    EXPECT(zoo_aget(handle, counter, 0, on_data, round), ZOK);
    EXPECT(zoo_acreate(handle, item_prefix, "", 0, &ZOO_OPEN_ACL_UNSAFE, ZOO_SEQUENCE, on_path, round), ZOK);
    EXPECT(zoo_acreate(handle, round->item, "", 0, &ZOO_OPEN_ACL_UNSAFE, 0, on_path, round), ZOK);
    EXPECT(zoo_amulti(handle, 2, multi, round->results, on_done, round), ZOK);
    EXPECT(zoo_adelete(handle, round->item, -1, on_done, round), ZOK);
    EXPECT(zoo_async(handle, counter, on_path, round), ZOK);
}

static void *run_load(void *unused) {
    int sent = 0;
    while (!is_over) {
        EXPECT(sem_wait(&free_rounds), 0);
        send_round(sent++);
    }
    while (completed < sent) usleep(POLL_US);
    return unused;
}

static void on_marker_synced(int code, const char *path, const void *context) {
    (void)path, (void)context;
    EXPECT(code, ZOK);
}

static void expect_progress(const char *marker) {
    struct Stat stat;
    EXPECT(zoo_async(handle, marker, on_marker_synced, NULL), ZOK);
    EXPECT(zoo_exists(handle, marker, 0, &stat), ZOK);
    int goal = completed + 2 * WINDOW;
    while (completed < goal) usleep(POLL_US);
}

int main(int count, char **arguments) {
    EXPECT(count, 3);
    const char *home = arguments[2];
    snprintf(counter, sizeof counter, "%s/counter", home);
    snprintf(items, sizeof items, "%s/items", home);
    snprintf(item_prefix, sizeof item_prefix, "%s/items/item-", home);
    setvbuf(stdout, NULL, _IOLBF, 0);
    zoo_set_debug_level(ZOO_LOG_LEVEL_WARN);
    handle = zookeeper_init(arguments[1], on_session, TIMEOUT_MS, NULL, NULL, 0);
    EXPECT(handle != NULL, 1);
    while (!is_connected) usleep(POLL_US);
    EXPECT(zoo_add_auth(handle, "digest", CREDENTIALS, strlen(CREDENTIALS), NULL, NULL), ZOK);
    const char *paths[] = {home, counter, items};
    for (int i = 0; i < 3; i++) EXPECT(zoo_create(handle, paths[i], "", 0, &ZOO_CREATOR_ALL_ACL, 0, NULL, 0), ZOK);

    pthread_t load;
    EXPECT(sem_init(&free_rounds, 0, WINDOW), 0);
    EXPECT(pthread_create(&load, NULL, run_load, NULL), 0);
    char marker[PATH_LEN];
    while (scanf("%255s", marker) == 1) {
        expect_progress(marker);
        puts("ok");
    }
    is_over = 1;
    EXPECT(pthread_join(load, NULL), 0);

    struct Stat stat;
    EXPECT(zoo_exists(handle, counter, 0, &stat), ZOK);
    EXPECT(stat.version, completed);
    EXPECT(zoo_exists(handle, items, 0, &stat), ZOK);
    EXPECT(stat.cversion, 2 * completed);
    zookeeper_close(handle);
    printf("checked %d rounds\n", completed);
    return 0;
}
