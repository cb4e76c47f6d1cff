"""A bare client, for the checks that need to control each packet."""
import struct
from typing import NamedTuple

from servers import connect

CREATE, GET_DATA, SET_DATA, EXISTS, PING, AUTH = 1, 4, 5, 3, 11, 100
NOTIFICATION = -1

Request = tuple[int, bytes]


def integer(value: int) -> bytes:
    return struct.pack(">i", value)


def buffer(value: bytes) -> bytes:
    return integer(len(value)) + value


def acl(*entries: tuple[bytes, bytes]) -> bytes:
    return integer(len(entries)) + b"".join(integer(31) + buffer(scheme) + buffer(name) for scheme, name in entries)


def create(path: bytes, data: bytes = b"", is_ephemeral: bool = False, entries: bytes | None = None) -> Request:
    return CREATE, buffer(path) + buffer(data) + (entries or acl((b"world", b"anyone"))) + integer(is_ephemeral)


def get_data(path: bytes, watch: bool = False) -> Request:
    return GET_DATA, buffer(path) + bytes([watch])


def exists(path: bytes, watch: bool = False) -> Request:
    return EXISTS, buffer(path) + bytes([watch])


def set_data(path: bytes, version: int) -> Request:
    return SET_DATA, buffer(path) + buffer(b"") + integer(version)


class Response(NamedTuple):
    xid: int
    code: int
    body: bytes

    @property
    def version(self) -> int:
        """Reads the `Stat` at the end of the body."""
        return int.from_bytes(self.body[-36:-32], "big")


class Client:
    """Its methods raise `ConnectionError` if the server has closed the connection."""

    def __init__(self, address: str, timeout: int = 30, resumes: "Client | None" = None) -> None:
        self.socket = connect(address)
        self.input = self.socket.makefile("rb")
        self.sent = 0
        self.received = 0
        self.notifications = 0
        self.zxid: int = resumes.zxid if resumes else 0
        credentials = resumes.credentials if resumes else bytes(8) + buffer(bytes(16))
        self.socket.sendall(buffer(struct.pack(">iqi", 0, self.zxid, 1000 * timeout) + credentials + b"\0"))
        packet = self.read_packet()
        assert packet[4:8] != integer(0), "the session has expired"
        self.credentials: bytes = packet[8:36]

    def read_packet(self) -> bytes:
        length = self.input.read(4)
        if len(length) < 4:
            raise ConnectionError("the server has closed the connection")
        return self.input.read(int.from_bytes(length, "big"))

    def send(self, *requests: Request) -> None:
        packets = []
        for opcode, body in requests:
            self.sent += 1
            packets.append(buffer(integer(self.sent) + integer(opcode) + body))
        self.socket.sendall(b"".join(packets))

    def receive(self) -> Response:
        """Returns the next response, and counts the notifications before it."""
        while True:
            packet = self.read_packet()
            xid, zxid, code = struct.unpack_from(">iqi", packet)
            if xid == NOTIFICATION:
                self.notifications += 1
                continue
            self.received += 1
            assert xid == self.received, f"response {xid} came in the place of {self.received}"
            self.zxid = max(self.zxid, zxid)
            return Response(xid, code, packet[16:])

    def call(self, request: Request) -> Response:
        self.send(request)
        return self.receive()

    def disconnect(self) -> None:
        self.input.close()
        self.socket.close()
