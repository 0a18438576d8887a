"""Holds an ephemeral znode. Usage: python kazoo_holder.py host:port znode

For each line of its input, waits for a connection, and prints whether its session owns the znode.
"""

import sys

from kazoo.client import KazooClient

HOST, PATH = sys.argv[1:]
LIMIT = 100.0  # Timeout in seconds, long enough that only a hang reaches it.

retry = {"max_tries": -1, "max_delay": 0.5}
zk = KazooClient(hosts=HOST, timeout=LIMIT, connection_retry=retry, command_retry=retry)
zk.start(timeout=LIMIT)
zk.create(PATH, ephemeral=True)
for _ in sys.stdin:
    stat = zk.retry(zk.exists, PATH)
    print("owned" if stat and stat.ephemeralOwner == zk.client_id[0] else "lost")
zk.stop()
