"""Reads and writes large values at the same time. Usage: python kazoo_large_values.py host:port

kazoo reads nothing while it sends. A lost connection or a wrong result ends the program with exit code 1.
"""

import sys
from concurrent.futures import ThreadPoolExecutor

from kazoo.client import KazooClient

PATH = "/large-values"
ROUNDS = 2
PAIRS = 100
BURST = 20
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


def write_after_reads(client: KazooClient) -> None:
    """The first write delays all replies, so they pile up while the later writes are sent."""
    value = b"w" * 900_000
    first = client.set_async(PATH, value)
    reads = [client.get_async(PATH) for _ in range(BURST)]
    writes = [client.set_async(PATH, value) for _ in range(BURST)]
    version = first.get(timeout=LIMIT).version
    assert all(read.get(timeout=LIMIT)[1].version == version for read in reads)
    assert writes[-1].get(timeout=LIMIT).version == version + BURST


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
        write_after_reads(client)
    with ThreadPoolExecutor(THREADS) as pool:
        calls = [pool.submit(call_in_turn, client, f"{PATH}/{number}") for number in range(THREADS)]
        for call in calls:
            call.result()

    assert not states, states
    client.stop()


main()
