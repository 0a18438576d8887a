"""Does some work while it holds a lock."""

import os
import sys
import threading

from kazoo.client import KazooClient

client = KazooClient(os.environ["RINGKEEPER_CONNECT"], timeout=10)
client.start()

lock = client.Lock("/billing/lock", "billing on host-1")
with lock:
    # Any change of state means that the connection was lost, and perhaps the lock too.
    at_risk = threading.Event()
    client.add_listener(lambda _state: at_risk.set())
    _data, stat = client.get(f"{lock.path}/{lock.node}")

    for customer in ["amy", "bob"]:
        if at_risk.is_set():
            sys.exit("the lock may be lost")
        print(f"billing {customer} with fencing token {stat.czxid}")

client.stop()
