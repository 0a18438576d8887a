"""Checks that kazoo notices nothing of an election or a move. Usage: python kazoo_kept.py host:port znode

tests/suite/clients/kept_clients/libraries.rs describes the rounds of requests, the input and the output. The first
state change or wrong result ends the program with exit code 1.
"""

import os
import sys
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable
from typing import NoReturn

from kazoo.client import KazooClient
from kazoo.exceptions import BadVersionError, NodeExistsError, NoNodeError
from kazoo.interfaces import IAsyncResult
from kazoo.protocol.states import EventType, WatchedEvent
from kazoo.security import CREATOR_ALL_ACL

HOST, HOME = sys.argv[1:]
COUNTER, ITEM = f"{HOME}/counter", f"{HOME}/items/item-"
LIMIT = 100.0  # Timeout in seconds, long enough that only a hang reaches it.
WINDOW = 3  # Rounds in flight.


def fail(problem: str) -> NoReturn:
    """Ends the program, from any thread."""
    print(problem, file=sys.stderr, flush=True)
    os._exit(1)


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        fail(f"{what}: found {found!r}, expected {expected!r}")


def expect_error(what: str, result: IAsyncResult, error: type[Exception]) -> None:
    result.wait(LIMIT)
    expect(what, type(result.exception), error)


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + LIMIT
    while not condition():
        if time.monotonic() > deadline:
            fail(f"timed out waiting for {what}")
        time.sleep(0.01)


class Load(threading.Thread):
    """Keeps WINDOW rounds in flight until `is_over` is set."""

    def __init__(self, zk: KazooClient) -> None:
        super().__init__(daemon=True)
        self.zk = zk
        self.is_over = False
        self.completed = 0
        self.events = 0

    def run(self) -> None:
        checks: deque[Callable[[], None]] = deque()
        try:
            while checks or not self.is_over:
                while len(checks) < WINDOW and not self.is_over:
                    checks.append(self.send_round(self.completed + len(checks)))
                if checks:
                    checks.popleft()()
                    self.completed += 1
        except BaseException:  # noqa: BLE001 - any failure of this thread must end the program
            fail(f"round {self.completed}: {traceback.format_exc()}")

    def send_round(self, n: int) -> Callable[[], None]:
        """Sends round `n`, and returns a function that waits for its replies and checks them."""
        zk, value, item = self.zk, str(n).encode(), f"{ITEM}{n:010}"

        def on_event(event: WatchedEvent) -> None:
            expect("watch event", (event.type, event.path, self.events), (EventType.CHANGED, COUNTER, n))
            self.events += 1

        before = zk.get_async(COUNTER, watch=on_event)
        early = zk.set_async(COUNTER, b"early", version=n + 1)
        written = zk.set_async(COUNTER, value, version=n)
        after = zk.get_async(COUNTER)
        created = zk.create_async(ITEM, value, sequence=True)
        duplicate = zk.create_async(item)
        transaction = zk.transaction()
        transaction.check(COUNTER, n + 1)
        transaction.delete(item, 0)
        committed = transaction.commit_async()
        missing = zk.delete_async(item)
        synced = zk.sync_async(HOME)

        def check() -> None:
            expect("version before the set", before.get(timeout=LIMIT)[1].version, n)
            expect_error("early set", early, BadVersionError)
            stat = written.get(timeout=LIMIT)
            expect("version after the set", stat.version, n + 1)
            expect("get after the set", after.get(timeout=LIMIT), (value, stat))
            expect("sequential create", created.get(timeout=LIMIT), item)
            expect_error("second create", duplicate, NodeExistsError)
            expect("multi", committed.get(timeout=LIMIT), [True, True])
            expect_error("second delete", missing, NoNodeError)
            expect("sync", synced.get(timeout=LIMIT), HOME)

        return check


def main() -> None:
    zk = KazooClient(hosts=HOST, timeout=120.0, auth_data=[("digest", "kept:secret")])
    zk.start(timeout=LIMIT)

    def on_state(state: str) -> None:
        fail(f"the state changed to {state}")

    # start() can return before kazoo has reported the connection to its listeners, but a reply cannot.
    zk.exists("/")
    zk.add_listener(on_state)
    for path in (HOME, COUNTER, f"{HOME}/items"):
        zk.create(path, acl=CREATOR_ALL_ACL)
    load = Load(zk)
    load.start()
    for line in sys.stdin:
        marker = line.strip()
        zk.sync(marker)
        expect(f"{marker} exists after a sync", zk.exists(marker) is not None, True)
        goal = load.completed + 2 * WINDOW
        wait_until("new rounds", lambda goal=goal: load.completed >= goal)
        print("ok")
    load.is_over = True
    load.join()
    wait_until("the last watch event", lambda: load.events == load.completed)
    expect("final version", zk.exists(COUNTER).version, load.completed)
    expect("items created and deleted", zk.exists(f"{HOME}/items").cversion, 2 * load.completed)
    zk.remove_listener(on_state)
    zk.stop()
    print("checked", load.completed, "rounds")


main()
