"""Authenticates with SASL as several users. Usage: python kazoo_sasl.py host:port

Prints the result of each attempt.
"""

import sys

from kazoo import exceptions as errors
from kazoo.client import KazooClient
from kazoo.security import make_acl

from kazoo_ordering import delay_sasl_until_first_request

LIMIT = 60.0  # Timeout in seconds, long enough that only a hang reaches it.


def client(user: str | None, password: str = "") -> KazooClient:
    """Returns a connected client. Without a user, the client does not authenticate."""
    options = {"mechanism": "DIGEST-MD5", "username": user, "password": password} if user else None
    zk = KazooClient(hosts=sys.argv[1], timeout=10.0, sasl_options=options)
    zk.start(timeout=LIMIT)
    return zk


def attempt(name: str, user: str | None, password: str = "") -> None:
    """Tries to read a znode that only bob may read, and prints the result."""
    try:
        zk = client(user, password)
        print(name, zk.get("/bobs")[0].decode())
        zk.stop()
    except (errors.NoAuthError, errors.AuthFailedError) as error:
        print(name, type(error).__name__)


delay_sasl_until_first_request()
bob = client("bob", "bobsecret")
bob.create("/bobs", b"read", acl=[make_acl("sasl", "bob", all=True)])
bob.stop()
attempt("bob", "bob", "bobsecret")
attempt("nobody", None)
attempt("wrong", "bob", "wrong")
attempt("unknown", "eve", "bobsecret")
attempt("carol", "carol", "carolsecret")
attempt("super", "super", "supersecret")
attempt("operator", "operator", "o")
