"""A minimal client of the ZooKeeper protocol, and a writer that remembers what was acknowledged.

The client reconnects at once, so a pause in its writes is the service's, and not a library's backoff.
"""

import socket
import ssl
import struct
import threading
import time
from dataclasses import dataclass

from shell import Failure

CREATE = 1
GET_CHILDREN = 8
SYNC = 9
CLOSE_SESSION = -11
OK = 0

ALL_PERMISSIONS = 31
SESSION_TIMEOUT_MS = 30_000
CONNECT_SECONDS = 0.25
REPLY_SECONDS = 10
WRITE_INTERVAL_SECONDS = 0.02
PARENT = "/writes"


@dataclass(frozen=True)
class Tls:
    """The credentials of a client, and the name that it expects in the server's certificate."""

    context: ssl.SSLContext
    server_name: str


def buffer(data: bytes) -> bytes:
    """Encodes bytes with their length."""
    return struct.pack(">i", len(data)) + data


def ask(address: str, command: str) -> str:
    """Returns a server's response to a four-letter command."""
    with socket.create_connection((address, 2181), REPLY_SECONDS) as connection:
        connection.sendall(command.encode())
        return connection.makefile().read()


class Session:
    """A session on a single connection."""

    def __init__(self, address: str, tls: Tls | None = None) -> None:
        self.socket = socket.create_connection((address, 2281 if tls else 2181), CONNECT_SECONDS)
        self.socket.settimeout(REPLY_SECONDS)
        if tls:
            self.socket = tls.context.wrap_socket(self.socket, server_hostname=tls.server_name)
        self.input = self.socket.makefile("rb")
        self.socket.sendall(buffer(struct.pack(">iqiq", 0, 0, SESSION_TIMEOUT_MS, 0) + buffer(bytes(16))))
        self._receive()

    def create(self, paths: list[str], data: bytes = b"") -> list[int]:
        """Creates persistent znodes, all at once, and returns their error codes."""
        acl = struct.pack(">ii", 1, ALL_PERMISSIONS) + buffer(b"world") + buffer(b"anyone")
        rest = buffer(data) + acl + struct.pack(">i", 0)
        replies = self._call(CREATE, [buffer(path.encode()) + rest for path in paths])
        return [code for code, _ in replies]

    def children(self, path: str) -> set[str]:
        """Returns the children that a znode has after a sync."""
        self._call(SYNC, [buffer(path.encode())])
        [(code, reply)] = self._call(GET_CHILDREN, [buffer(path.encode()) + b"\0"])
        if code != OK:
            raise Failure(f"listing {path} failed with {code}")

        names = set()
        offset = 4
        while offset < len(reply):
            [length] = struct.unpack_from(">i", reply, offset)
            offset += 4 + length
            names.add(reply[offset - length : offset].decode())
        return names

    def close(self) -> None:
        """Ends the session."""
        self._call(CLOSE_SESSION, [b""])
        self.socket.close()

    def _call(self, opcode: int, records: list[bytes]) -> list[tuple[int, bytes]]:
        header = struct.pack(">ii", 1, opcode)
        self.socket.sendall(b"".join(buffer(header + record) for record in records))
        replies = [self._receive() for _ in records]
        return [(struct.unpack_from(">iqi", reply)[2], reply[16:]) for reply in replies]

    def _receive(self) -> bytes:
        [length] = struct.unpack(">i", self._read(4))
        return self._read(length)

    def _read(self, length: int) -> bytes:
        data = self.input.read(length)
        if len(data) < length:
            raise ConnectionError("the server has closed the connection")
        return data


class Writer:
    """Creates one znode after another in the background, through the clients' Service."""

    def __init__(self, address: str, tls: Tls | None, acknowledged: set[str]) -> None:
        self.acknowledged = acknowledged
        self.longest_pause = 0.0
        self._last_at = time.monotonic()
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, args=(address, tls), daemon=True)
        self._thread.start()

    def has_written_since(self, at: float) -> bool:
        """Returns whether a write was acknowledged after this monotonic time."""
        return self._last_at > at

    def stop(self) -> None:
        """Waits for the write in progress."""
        self._stopping.set()
        self._thread.join()

    def _run(self, address: str, tls: Tls | None) -> None:
        session = None
        while not self._stopping.wait(WRITE_INTERVAL_SECONDS):
            try:
                if session is None:
                    session = Session(address, tls)
                    session.create([PARENT])
                self._write(session)
            except OSError:
                session = None

    def _write(self, session: Session) -> None:
        name = f"{time.monotonic_ns():x}"
        if session.create([f"{PARENT}/{name}"]) == [OK]:
            now = time.monotonic()
            self.acknowledged.add(name)
            self.longest_pause = max(self.longest_pause, now - self._last_at)
            self._last_at = now
