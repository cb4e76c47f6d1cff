"""Checks that input beyond a limit ends only its own connection, and takes bounded memory."""
import contextlib
import pathlib
import time
from collections.abc import Callable

from protocol import AUTH, CREATE, EXISTS, Client, acl, buffer, create, exists, get_data, integer
from servers import Cluster, Instance

MAX_PACKET = 0xFFFFF
MAX_CONNECTIONS = 60
MAX_GROWTH_MIB = 300
HUGE = integer(2**31 - 1)
GET_CHILDREN, MULTI, SET_WATCHES, CREATE_CONTAINER, ADD_WATCH = 8, 14, 101, 19, 106
UNIMPLEMENTED, BAD_ARGUMENTS, NO_NODE, INVALID_ACL = -6, -8, -101, -114


def authenticate(client: Client, user: bytes) -> None:
    client.call((AUTH, integer(0) + buffer(b"digest") + buffer(user + b":password")))


def add_identities(client: Client) -> None:
    for number in range(1000):
        authenticate(client, b"user %d" % number)


def expand_acls(client: Client) -> None:
    authenticate(client, b"x" * 10_000)
    part = integer(CREATE) + b"\0" + integer(-1) + create(b"/expanded", entries=acl((b"auth", b"")))[1]
    client.send((MULTI, part * 20_000 + integer(-1) + b"\1" + integer(-1)))


def add_watches(client: Client) -> None:
    for number in range(100):
        client.call(exists(b"/%d" % number + b"x" * 1_000_000, watch=True))


def list_long_names(client: Client) -> None:
    client.call(create(b"/long"))
    for number in range(17):
        assert client.call(create(b"/long/%d" % number + b"x" * 1_000_000)).code == 0
    client.send((GET_CHILDREN, buffer(b"/long") + b"\0"))


def create_with_long_acl(client: Client) -> None:
    client.send(create(b"/acl", entries=acl(*[(b"digest", b"%d:hash" % number) for number in range(101)])))


EXCESSES: dict[str, Callable[[Client], None]] = {
    "a packet of 2 GiB": lambda client: client.socket.sendall(HUGE),
    "a packet of negative length": lambda client: client.socket.sendall(integer(-5)),
    "a packet one byte beyond the limit": lambda client: client.send(exists(b"/" * (MAX_PACKET - 12))),
    "a path beyond its packet": lambda client: client.send((EXISTS, HUGE + b"/path")),
    "a count of watches beyond their packet": lambda client: client.send((SET_WATCHES, bytes(8) + HUGE)),
    "a count of ACL entries beyond their packet": lambda client: client.send(create(b"/acl", entries=HUGE)),
    "a request that is cut short": lambda client: client.send((CREATE, buffer(b"/path"))),
    "101 ACL entries": create_with_long_acl,
    "too many identities": add_identities,
    "ACLs that expand to 200 MB": expand_acls,
    "100 MB of watches": add_watches,
    "a list of children of 17 MB": list_long_names,
}


def assert_closes(instance: Instance, name: str, excess: Callable[[Client], None]) -> None:
    client = Client(instance.address)
    with contextlib.suppress(ConnectionError):
        excess(client)
        client.call(exists(b"/"))
        raise AssertionError(f"{name}: the connection is still open")
    client.disconnect()
    print(f"closed for {name}")


def connections_are_limited(instance: Instance) -> None:
    """The bystander has the first connection."""
    clients = [Client(instance.address) for _ in range(MAX_CONNECTIONS - 1)]
    with contextlib.suppress(ConnectionError):
        Client(instance.address)
        raise AssertionError("a further connection was accepted")
    for client in clients:
        client.disconnect()
    time.sleep(1)
    Client(instance.address).disconnect()


def ordinary_refusals_keep_the_connection(client: Client) -> None:
    assert client.call(exists(b"/" + b"x" * (MAX_PACKET - 14))).code != 0, "the largest packet"
    assert client.call((ADD_WATCH, buffer(b"/") + integer(0))).code == UNIMPLEMENTED
    assert client.call((CREATE_CONTAINER, create(b"/container")[1])).code == UNIMPLEMENTED
    assert client.call(create(b"/zookeeper/quota/limit")).code == UNIMPLEMENTED
    assert client.call(create(b"/by-address", entries=acl((b"ip", b"127.0.0.1")))).code == INVALID_ACL
    for path in [b"relative", b"/trailing/", b"/..", b"/\xff", b"/\0"]:
        assert client.call(create(path)).code in [BAD_ARGUMENTS, NO_NODE], path


def check(cluster: Cluster, _directory: pathlib.Path) -> None:
    instance = cluster.instances[0]
    bystander = Client(instance.address)
    assert bystander.call(create(b"/large", bytes(1_000_000))).code == 0
    before = instance.mebibytes()
    connections_are_limited(instance)
    ordinary_refusals_keep_the_connection(bystander)
    for name, excess in EXCESSES.items():
        assert_closes(instance, name, excess)
        assert bystander.call(exists(b"/large")).code == 0
    never_reads = Client(instance.address)
    never_reads.send(*[get_data(b"/large")] * 2000)
    time.sleep(3)
    assert bystander.call(exists(b"/large")).code == 0
    growth = instance.mebibytes("VmHWM") - before
    print(f"with a client that leaves 2 GB unread, the peak of the memory has grown by {growth:.0f} MiB")
    assert growth < MAX_GROWTH_MIB
