"""Records what the members exchange with other pods and with the node, on the sandbox's own network."""

import socket
import threading
from collections.abc import Generator
from contextlib import contextmanager

ALL_PROTOCOLS = 3
FRAME_LEN_MAX = 1 << 17
# In an Ethernet frame with an IPv4 packet.
SOURCE = slice(26, 30)
DESTINATION = slice(30, 34)
END_MARK = b"the recording ends here"


@contextmanager
def recording(members: list[str]) -> Generator[bytearray]:
    """Collects the frames that have one of these addresses at exactly one end. They are complete after the block."""
    addresses = {socket.inet_aton(member) for member in members}
    frames = bytearray()

    def collect(tap: socket.socket) -> None:
        # Frames arrive in order, so all earlier ones precede the mark.
        while END_MARK not in (frame := tap.recv(FRAME_LEN_MAX)):
            if (frame[SOURCE] in addresses) != (frame[DESTINATION] in addresses):
                frames.extend(frame)

    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ALL_PROTOCOLS)) as tap:
        thread = threading.Thread(target=collect, args=(tap,))
        thread.start()
        try:
            yield frames
        finally:
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
                sender.bind(("127.0.0.1", 0))
                while thread.is_alive():
                    sender.sendto(END_MARK, sender.getsockname())
                    thread.join(0.1)
