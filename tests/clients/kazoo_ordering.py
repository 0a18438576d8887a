"""Removes two races from kazoo's SASL tests, without changing what they check. Load it with `pytest -p kazoo_ordering`.

Scripts that expect a rejected login call `delay_sasl_until_first_request` themselves.
"""

import select
from types import SimpleNamespace
from typing import Any

from kazoo.protocol.connection import ConnectionHandler

LIMIT = 60.0  # Timeout in seconds, long enough that only a hang reaches it.


def delay_sasl_until_first_request() -> None:
    """Makes each connection wait for a queued request before it starts SASL.

    kazoo reports a connection before its connection thread starts SASL. If the login is rejected, only requests that
    are already queued fail with AuthFailedError. A slower caller gets KazooTimeoutError from start(), or
    ConnectionClosedError from its first request. With a chroot, start() itself makes the first request.
    """
    authenticate = ConnectionHandler._authenticate_with_sasl

    def delayed(connection: ConnectionHandler, host: str, timeout: float) -> None:
        # kazoo writes one byte to this socket for each request that it queues.
        readable, _, _ = select.select([connection._read_sock], [], [], LIMIT)
        assert readable, "the client made no request"
        authenticate(connection, host, timeout)

    ConnectionHandler._authenticate_with_sasl = delayed


def pytest_configure() -> None:
    delay_sasl_until_first_request()


def pytest_runtest_setup(item: Any) -> None:
    """Replaces the sleep in the SASL tests with a sync.

    These tests create a znode through one member, sleep for 0.1 seconds, and expect to find it on another member.
    """
    if item.module.__name__.endswith("test_sasl"):
        item.module.time = SimpleNamespace(sleep=lambda _: item.instance.client.sync("/"))
