"""Runs kazoo recipe operations on request. Usage: python kazoo_recipes.py host:port

Each line of standard input is a request of space-separated words, and produces one line of output. A lock or
membership that a request acquires is held until the next request of the same kind, or until the input ends.
"""

import sys
import time
from collections.abc import Callable

from kazoo.client import KazooClient
from kazoo.exceptions import LockTimeout
from kazoo.recipe.barrier import Barrier, DoubleBarrier
from kazoo.recipe.election import Election
from kazoo.recipe.lock import Semaphore
from kazoo.recipe.party import Party, ShallowParty
from kazoo.recipe.queue import LockingQueue

LIMIT = 60.0  # Timeout in seconds, long enough that only a hang reaches it.
SOON = 0.3  # Timeout in seconds for attempts that are expected to fail.

ZK = KazooClient(hosts=sys.argv[1], timeout=10.0)
HELD: dict[str, object] = {}


def semaphore_take(path: str, leases: str) -> str:
    semaphore = Semaphore(ZK, path, "kazoo", max_leases=int(leases))
    HELD["semaphore"] = semaphore
    try:
        return str(semaphore.acquire(timeout=SOON))
    except LockTimeout:
        return "False"


def semaphore_release() -> str:
    semaphore = HELD.pop("semaphore")
    assert isinstance(semaphore, Semaphore)
    return str(semaphore.release())


def barrier_close(path: str) -> str:
    Barrier(ZK, path).create()
    return "closed"


def barrier_open(path: str) -> str:
    return str(Barrier(ZK, path).remove())


def barrier_wait(path: str) -> str:
    return str(Barrier(ZK, path).wait(SOON))


def double_enter(path: str, members: str) -> str:
    barrier = DoubleBarrier(ZK, path, int(members))
    HELD["double"] = barrier
    barrier.enter()
    return str(barrier.participating)


def double_leave() -> str:
    barrier = HELD.pop("double")
    assert isinstance(barrier, DoubleBarrier)
    began = time.monotonic()
    barrier.leave()
    return f"{barrier.participating} {time.monotonic() - began < LIMIT}"


def counter_add(path: str, number: str, curator: str) -> str:
    counter = ZK.Counter(path, support_curator=curator == "int")
    counter += int(number)
    return str(counter.value)


def queue_put(path: str, item: str, priority: str) -> str:
    LockingQueue(ZK, path).put(item.encode(), int(priority))
    return "put"


def queue_get(path: str) -> str:
    queue = LockingQueue(ZK, path)
    item = queue.get(SOON)
    return "None" if item is None else f"{item.decode()} {queue.consume()}"


def group_join(path: str, kind: str, name: str) -> str:
    party = (Party if kind == "party" else ShallowParty)(ZK, path, name)
    party.join()
    HELD[name] = party
    return "joined"


def group_list(path: str, kind: str) -> str:
    return " ".join(sorted((Party if kind == "party" else ShallowParty)(ZK, path)))


def elect(path: str) -> str:
    """Returns whether this client wins the election within SOON seconds."""
    election = Election(ZK, path, "kazoo")
    try:
        return str(election.lock.acquire(timeout=SOON) and election.lock.release())
    except LockTimeout:
        return "False"


REQUESTS: dict[str, Callable[..., str]] = {
    request.__name__.replace("_", "-"): request
    for request in (
        semaphore_take,
        semaphore_release,
        barrier_close,
        barrier_open,
        barrier_wait,
        double_enter,
        double_leave,
        counter_add,
        queue_put,
        queue_get,
        group_join,
        group_list,
        elect,
    )
}


def main() -> None:
    ZK.start(timeout=LIMIT)
    for line in sys.stdin:
        request, *words = line.split()
        print(REQUESTS[request](*words), flush=True)
    ZK.stop()
    ZK.close()


if __name__ == "__main__":
    main()
