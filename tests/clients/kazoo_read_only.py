"""Tests a read-only connection. Usage: python kazoo_read_only.py host:port,...

One of the servers must be in read-only mode. Prints "reads" after reading from it, then waits until a write succeeds.
"""

import sys
import time

from kazoo import exceptions as errors
from kazoo.client import KazooClient
from kazoo.protocol.states import KeeperState

LIMIT = 60.0  # Timeout in seconds, long enough that only a hang reaches it.

zk = KazooClient(hosts=sys.argv[1], timeout=10.0, read_only=True)
zk.start(timeout=LIMIT)
assert zk.client_state == KeeperState.CONNECTED_RO, zk.client_state
assert zk.get("/a")[0] == b"here"
try:
    zk.set("/a", b"x")
    raise AssertionError("written without a quorum")
except errors.NotReadOnlyCallError:
    pass
print("reads", flush=True)
deadline = time.monotonic() + LIMIT
while zk.client_state != KeeperState.CONNECTED:
    assert time.monotonic() < deadline, zk.client_state
    time.sleep(0.01)
zk.retry(zk.set, "/a", b"written")
zk.stop()
zk.close()
