"""Checks ZooKeeper's promises of order, with one client for each, while a znode changes all the time."""
import itertools
import pathlib
import time
from concurrent.futures import ThreadPoolExecutor

from protocol import Client, create, get_data, set_data
from servers import Cluster

SECONDS = 10
PATH = b"/order"


def pipeline(address: str, end: float) -> str:
    """Each write expects the version of the one before it, and each read must see exactly that write."""
    client = Client(address)
    version = 0
    while time.monotonic() < end:
        versions = range(version, version + 20)
        for expected in versions:
            client.send(set_data(PATH, expected), *([get_data(PATH)] if expected % 5 == 0 else []))
        for expected in versions:
            assert client.receive().code == 0, "a write is out of order"
            assert expected % 5 != 0 or client.receive().version == expected + 1, "a read is out of order"
        version = versions.stop
    return f"{version} pipelined writes"


def watch(address: str, end: float) -> str:
    """Exactly one notification comes between two reads that show different versions, and otherwise none."""
    client = Client(address)
    last = client.call(get_data(PATH, watch=True)).version
    while time.monotonic() < end:
        before = client.notifications
        version = client.call(get_data(PATH, watch=True)).version
        fired = client.notifications - before
        assert fired == int(version > last), f"{fired} notifications between the versions {last} and {version}"
        last = version
    assert client.notifications > 100
    return f"{client.notifications} notifications"


def move(addresses: list[str], end: float) -> str:
    """A session that moves to another instance never sees an earlier state."""
    client = Client(addresses[0])
    last = 0
    moves = 0
    for address in itertools.takewhile(lambda _: time.monotonic() < end, itertools.cycle(addresses)):
        try:
            moved = Client(address, resumes=client)
            version = moved.call(get_data(PATH)).version
        except ConnectionError:
            continue  # ZooKeeper refuses a client that is ahead of it
        client.disconnect()
        assert version >= last, f"back from version {last} to {version}"
        client = moved
        last = version
        moves += 1
    assert moves > 10
    return f"{moves} moves of a session"


def check(cluster: Cluster, _directory: pathlib.Path) -> None:
    addresses = cluster.hosts.split(",")
    assert Client(addresses[0]).call(create(PATH)).code == 0
    end = time.monotonic() + SECONDS
    with ThreadPoolExecutor(5) as threads:
        runs = [threads.submit(pipeline, addresses[0], end), threads.submit(move, addresses, end)]
        runs += [threads.submit(watch, address, end) for address in addresses]
    print(", ".join(run.result() for run in runs))
