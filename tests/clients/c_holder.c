/* Holds an ephemeral znode. Usage: c_holder host:port znode
 *
 * For each line of its input, waits for a connection, and prints whether its session owns the znode. */

#include <stdio.h>
#include <unistd.h>
#include <zookeeper/zookeeper.h>

#define TIMEOUT_MS 120000
#define POLL_US 10000

/* Waits for a connection, and returns the result of an exists request. */
static int exists(zhandle_t *handle, const char *path, struct Stat *stat) {
    int code;
    while ((code = zoo_exists(handle, path, 0, stat)) == ZCONNECTIONLOSS) usleep(POLL_US);
    return code;
}

int main(int count, char **arguments) {
    if (count != 3) return 2;
    const char *path = arguments[2];
    setvbuf(stdout, NULL, _IOLBF, 0);
    zhandle_t *handle = zookeeper_init(arguments[1], NULL, TIMEOUT_MS, NULL, NULL, 0);
    struct Stat stat;
    if (handle == NULL || exists(handle, "/", &stat) != ZOK) return 1;
    if (zoo_create(handle, path, "", 0, &ZOO_OPEN_ACL_UNSAFE, ZOO_EPHEMERAL, NULL, 0) != ZOK) return 1;

    while (getchar() == '\n') {
        int is_owned = exists(handle, path, &stat) == ZOK && stat.ephemeralOwner == zoo_client_id(handle)->client_id;
        puts(is_owned ? "owned" : "lost");
    }
    return zookeeper_close(handle);
}
