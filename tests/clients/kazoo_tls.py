"""Connects with TLS. Usage: python kazoo_tls.py host:port directory name

Creates znodes using the named client certificate, then prints the results of accessing them as different clients.
"""

import sys

from kazoo import exceptions as errors
from kazoo.client import KazooClient
from kazoo.handlers.threading import KazooTimeoutError
from kazoo.security import make_acl

LIMIT = 60.0  # Timeout in seconds, long enough that only a hang reaches it.


def client(name: str | None, patience: float = LIMIT) -> KazooClient:
    """Returns a connected client that presents the named certificate, if any."""
    directory = sys.argv[2]
    own = {"certfile": f"{directory}/{name}.crt", "keyfile": f"{directory}/{name}.key"} if name else {}
    zk = KazooClient(hosts=sys.argv[1], timeout=10.0, use_ssl=True, ca=f"{directory}/ca.pem", **own)
    zk.start(timeout=patience)
    return zk


alice = client(sys.argv[3])
alice.create("/hers", b"x" * 100_000, acl=[make_acl("x509", "CN=alice,O=Example", all=True)])
alice.create("/mine", b"", acl=[make_acl("auth", "", all=True)])
print("mine", alice.get_acls("/mine")[0])
print("alice", len(alice.get("/hers")[0]))
alice.stop()
bob = client("bob")
try:
    bob.get("/hers")
except errors.NoAuthError as error:
    print("bob", type(error).__name__)
bob.stop()
try:
    client(None, patience=3.0)
except KazooTimeoutError as error:
    print("nobody", type(error).__name__)
