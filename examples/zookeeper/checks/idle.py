"""Checks that idle and stalled clients take bounded memory and descriptors, and do not delay small requests."""
import concurrent.futures
import contextlib
import pathlib
import resource
import socket

from protocol import SET_DATA, Client, buffer, create, exists, get_data, integer
from servers import Cluster, Instance, connect, wait_until

GET_CHILDREN = 8
LIST = GET_CHILDREN, buffer(b"/list") + b"\0"
LARGE_WRITE = SET_DATA, buffer(b"/large") + buffer(bytes(1_000_000)) + integer(-1)
# Without limits, the idle and the stalled clients take more than 550 MiB.
MAX_GROWTH_MIB = 400


def restart(cluster: Cluster, descriptors: int) -> Instance:
    """Restarts a follower without a limit per host, so that one host can stand in for many."""
    instance = cluster.followers()[0]
    instance.kill()
    instance.variables["MAX_CLIENT_CNXNS"] = "0"
    with descriptor_limit(descriptors):
        instance.start()
    cluster.leader()
    return instance


@contextlib.contextmanager
def descriptor_limit(count: int):
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (count, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)


def silent_connections(cluster: Cluster) -> None:
    instance = restart(cluster, 1024)
    bystander = Client(instance.address)
    silent = [connect(instance.address) for _ in range(1064)]
    assert Client(instance.address).call(create(b"/newcomer")).code == 0
    count = len(list(pathlib.Path(f"/proc/{instance.process.pid}/fd").iterdir()))
    print(f"with 1 064 silent connections, {count} of 1 024 descriptors are open")
    assert bystander.call(exists(b"/newcomer")).code == 0
    assert all(connection.recv(1) == b"" for connection in silent), "they are closed"
    assert "Too many open files" not in instance.log.read_text()


def read_once(instance: Instance) -> list[Client]:
    clients = [Client(instance.address, 40) for _ in range(58)]
    for client in clients:
        assert len(client.call(LIST).body) > 10_000_000
    return clients


def never_read(instance: Instance) -> list[Client]:
    clients = [Client(instance.address, 40) for _ in range(58)]
    for client in clients:
        client.send(LIST)
    return clients


def stop_within_a_packet(instance: Instance) -> list[Client]:
    clients = connect_many(instance, 900)
    for client in clients:
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
        client.socket.setblocking(False)
        client.socket.send(integer(1_000_000) + bytes(999_000))
    return clients


def write_at_once(instance: Instance) -> list[Client]:
    """Together they exceed the budget of requests. Each also asks for a large response, and none may deadlock."""
    clients: list[Client] = []

    def write_and_read() -> bool:
        # A store that is overloaded closes the connection, and a real client then retries too.
        with contextlib.suppress(OSError):
            client = Client(instance.address, 40)
            client.socket.settimeout(60)
            client.send(LARGE_WRITE, get_data(b"/large"))
            assert [client.receive().code, client.receive().code] == [0, 0]
            clients.append(client)
            return True
        return False

    with concurrent.futures.ThreadPoolExecutor(40) as threads:
        list(threads.map(lambda _: wait_until("a large write succeeds", write_and_read), range(40)))
    return clients


def connect_many(instance: Instance, count: int) -> list[Client]:
    with concurrent.futures.ThreadPoolExecutor(50) as threads:
        return list(threads.map(lambda _: Client(instance.address, 40), range(count)))


def large_requests_succeed(instance: Instance) -> bool:
    with contextlib.suppress(OSError):
        client = Client(instance.address)
        return client.call(LARGE_WRITE).code == client.call(LIST).code == 0
    return False


def check(cluster: Cluster, _directory: pathlib.Path) -> None:
    with descriptor_limit(4096):
        silent_connections(cluster)
        writer = Client(cluster.leader().address)
        for path in [b"/large", b"/list", *[b"/list/%d" % number + b"x" * 1_000_000 for number in range(10)]]:
            assert writer.call(create(path)).code == 0
        for scenario in [read_once, never_read, stop_within_a_packet, write_at_once]:
            instance = restart(cluster, 4096)
            assert large_requests_succeed(instance)
            before = instance.mebibytes()
            clients = scenario(instance)
            # These complete although the stalled clients keep the budgets exhausted.
            bystander = Client(instance.address)
            for number in range(200):
                assert bystander.call(create(b"/%s-%d" % (scenario.__name__.encode(), number))).code == 0
                assert bystander.call(exists(b"/large")).code == 0
            growth = instance.mebibytes("VmHWM") - before
            print(f"{scenario.__name__}: {len(clients)} clients have raised the peak by {growth:.0f} MiB")
            assert growth < MAX_GROWTH_MIB
            wait_until("large requests succeed again", lambda: large_requests_succeed(instance))
            for client in clients:
                client.disconnect()
