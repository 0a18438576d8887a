"""Registers as a worker, watches a greeting, and writes a number twice a second."""

import itertools
import os
import time

from kazoo.client import KazooClient
from kazoo.retry import KazooRetry

# Without randomize_hosts, kazoo tries the members in order, so it connects to member 1.
client = KazooClient(os.environ["RINGKEEPER_CONNECT"], randomize_hosts=False)
client.add_listener(lambda state: print("session is", state))
client.start()

# An ephemeral znode exists for as long as this client's session.
client.create("/workers/worker-", ephemeral=True, sequence=True, makepath=True)


@client.DataWatch("/greeting")
def print_greeting(data: bytes | None, _stat: object) -> None:
    print("greeting is", data.decode() if data else "missing")


client.ensure_path("/count")
retry = KazooRetry(max_tries=-1)
try:
    for count in itertools.count(1):
        # Writing the same number twice does no harm, so it is safe to retry.
        retry(client.set, "/count", str(count).encode())
        print("wrote", count)
        time.sleep(0.5)
except KeyboardInterrupt:
    client.stop()
