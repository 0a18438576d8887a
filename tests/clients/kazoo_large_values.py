"""Reads and writes large values at the same time. Usage: python kazoo_large_values.py host:port

kazoo reads nothing while it sends. A lost connection or a wrong result ends the program with exit code 1.
"""

import sys
from concurrent.futures import ThreadPoolExecutor

from kazoo.client import KazooClient

PATH = "/large-values"
ROUNDS = 5
PAIRS = 300
THREADS = 16
LIMIT = 100.0  # Timeout in seconds, long enough that only a hang reaches it.


def pipeline_pairs(client: KazooClient) -> None:
    value = b"p" * 100_000
    client.set(PATH, value)
    pairs = [(client.get_async(PATH), client.set_async(PATH, value)) for _ in range(PAIRS)]
    for read, write in pairs:
        data, stat = read.get(timeout=LIMIT)
        assert data == value
        assert write.get(timeout=LIMIT).version == stat.version + 1


def call_in_turn(client: KazooClient, path: str) -> None:
    value = b"t" * 500_000
    client.ensure_path(path)
    for _ in range(ROUNDS):
        client.set(path, value)
        assert client.get(path)[0] == value


def main() -> None:
    client = KazooClient(hosts=sys.argv[1], timeout=30.0)
    client.start(timeout=LIMIT)
    states: list[str] = []
    client.add_listener(states.append)
    client.ensure_path(PATH)

    for _ in range(ROUNDS):
        pipeline_pairs(client)
    with ThreadPoolExecutor(THREADS) as pool:
        calls = [pool.submit(call_in_turn, client, f"{PATH}/{number}") for number in range(THREADS)]
        for call in calls:
            call.result()

    assert not states, states
    client.stop()


main()
