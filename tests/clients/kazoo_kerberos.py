"""Authenticates with Kerberos. Usage: python kazoo_kerberos.py host:port

Reads a znode that only alice may read, and prints its data or the name of the error.
"""

import sys

from kazoo import exceptions as errors
from kazoo.client import KazooClient
from kazoo.security import make_acl

zk = KazooClient(hosts=sys.argv[1], timeout=10.0, sasl_options={"mechanism": "GSSAPI", "service": "zookeeper"})
zk.start(timeout=60.0)
try:
    if not zk.exists("/hers"):
        zk.create("/hers", b"read", acl=[make_acl("sasl", "alice", all=True)])
    print(zk.get("/hers")[0].decode())
except errors.NoAuthError as error:
    print(type(error).__name__)
zk.stop()
