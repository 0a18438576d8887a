"""Checks that an authenticated session survives failures. Usage: python kazoo_witness.py host:port,... user password

Until its input ends, writes to a znode that only its user may access. Then checks that the session and the ACL are
unchanged.
"""

import sys
import threading

from kazoo import exceptions as errors
from kazoo.client import KazooClient
from kazoo.security import make_acl

HOSTS, USER, PASSWORD = sys.argv[1:]
LIMIT = 60.0  # Timeout in seconds, long enough that only a hang reaches it.


def client(**options: object) -> KazooClient:
    zk = KazooClient(hosts=HOSTS, timeout=30.0, connection_retry={"max_tries": -1}, **options)
    zk.start(timeout=LIMIT)
    return zk


zk = client(sasl_options={"mechanism": "DIGEST-MD5", "username": USER, "password": PASSWORD})
session = zk.client_id
mine = [make_acl("sasl", USER, all=True)]
zk.create("/witness", b"0", acl=mine, ephemeral=True)
is_over = threading.Event()
threading.Thread(target=lambda: (sys.stdin.read(), is_over.set()), daemon=True).start()
print("ready", flush=True)
writes = 0
while not is_over.wait(0.05):
    try:
        zk.set("/witness", str(writes).encode())
        writes += 1
    except errors.ConnectionLoss:
        pass  # The write may or may not have been applied. Continue with the next one.
assert zk.client_id == session, "the session is another one"
assert zk.retry(zk.get_acls, "/witness")[0] == mine, "the ACL is another one"
assert zk.retry(zk.get, "/witness")[1].ephemeralOwner == session[0]
nobody = client()
try:
    nobody.retry(nobody.get, "/witness")
    sys.exit("anybody may read it")
except errors.NoAuthError:
    pass
print("the same after", writes, "writes")
nobody.stop()
zk.stop()
