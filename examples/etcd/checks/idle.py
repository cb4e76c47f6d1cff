"""Checks that idle and stalled clients take bounded memory and descriptors, and do not lock out other clients."""
import contextlib
import pathlib
import resource
import socket

from servers import Cluster, etcdctl, wait_until

DATA, HEADERS, SETTINGS = 0, 1, 4
END_STREAM, END_HEADERS = 1, 4
# The clients of each scenario ask for or send more than 490 MiB.
MAX_GROWTH_MIB = 400


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload


def connect(endpoint: str) -> socket.socket:
    host, port = endpoint.split(":")
    return socket.create_connection((host, int(port)), timeout=60)


def start_call(endpoint: str, method: bytes) -> socket.socket:
    """Speaks just enough HTTP/2 to start one call. It never opens its window, and never responds to a ping."""
    fields = [(b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/etcdserverpb.KV/" + method)]
    block = b"".join(b"\0%c%s%c%s" % (len(name), name, len(value), value) for name, value in fields)
    connection = connect(endpoint)
    preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0, b"")
    connection.sendall(preface + frame(HEADERS, END_HEADERS, 1, block))
    return connection


def wait_for_frame(connection: socket.socket, kind: int) -> None:
    while True:
        head = connection.recv(9, socket.MSG_WAITALL)
        connection.recv(int.from_bytes(head[:3], "big"), socket.MSG_WAITALL)
        if head[3] == kind:
            return


def never_read(endpoint: str) -> list[socket.socket]:
    request = b"\n\x06large/\x12\x06large0"
    connections = [start_call(endpoint, b"Range") for _ in range(58)]
    for connection in connections:
        connection.sendall(frame(DATA, END_STREAM, 1, len(request).to_bytes(5, "big") + request))
        wait_for_frame(connection, HEADERS)
    return connections


def stop_within_a_request(endpoint: str) -> list[socket.socket]:
    """The part that is sent fits into the server's first window."""
    connections = [start_call(endpoint, b"Put") for _ in range(500)]
    part = frame(DATA, 0, 1, (1_200_000).to_bytes(5, "big")) + frame(DATA, 0, 1, bytes(16_000)) * 65
    for connection in connections:
        wait_for_frame(connection, SETTINGS)
        connection.sendall(frame(SETTINGS, 1, 0, b"") + part)
    return connections


def restart_with_few_descriptors(cluster: Cluster) -> None:
    cluster.instances[0].kill()
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, most))
    cluster.instances[0].start()
    resource.setrlimit(resource.RLIMIT_NOFILE, (4096, most))
    cluster.wait_until_healthy()


def mebibytes(cluster: Cluster, field: str) -> float:
    lines = pathlib.Path(f"/proc/{cluster.instances[0].process.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(field)) / 1024


def silent_connections(cluster: Cluster) -> None:
    restart_with_few_descriptors(cluster)
    silent = [connect(cluster.endpoints[0]) for _ in range(1064)]
    written = etcdctl(cluster.endpoints[0], "--dial-timeout=30s", "--command-timeout=30s", "put", "newcomer", "1")
    count = len(list(pathlib.Path(f"/proc/{cluster.instances[0].process.pid}/fd").iterdir()))
    print(f"with 1 064 silent connections, {count} of 1 024 descriptors are open")
    assert written.returncode == 0 and count < 700, written.stderr
    for connection in silent:
        with connection, contextlib.suppress(ConnectionResetError):
            while connection.recv(1024):
                pass


def check(cluster: Cluster, _directory: pathlib.Path) -> None:
    endpoint = cluster.endpoints[0]
    silent_connections(cluster)
    for number in range(10):
        assert etcdctl(endpoint, "put", f"large/{number}", stdin="x" * 1_000_000).returncode == 0

    def large_calls_succeed() -> bool:
        written = etcdctl(endpoint, "put", "large/0", stdin="x" * 1_000_000)
        return written.returncode == 0 and len(etcdctl(endpoint, "get", "--prefix", "large/").stdout) > 10_000_000

    for scenario in [never_read, stop_within_a_request]:
        restart_with_few_descriptors(cluster)
        assert large_calls_succeed()
        before = mebibytes(cluster, "VmRSS")
        connections = scenario(endpoint)
        assert etcdctl(endpoint, "put", "small", "1").returncode == 0
        growth = mebibytes(cluster, "VmHWM") - before
        print(f"{scenario.__name__}: {len(connections)} clients have raised the peak by {growth:.0f} MiB")
        assert growth < MAX_GROWTH_MIB
        wait_until("large calls succeed again", large_calls_succeed)
        for connection in connections:
            connection.close()
