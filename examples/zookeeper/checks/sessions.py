"""Checks when sessions expire, and when an instance that is cut off stops answering."""
import pathlib
import signal
import time

from protocol import Client, create, exists
from servers import Cluster, Instance, wait_until

# The shortest that a client can get.
TIMEOUT = 4
# What a session may last beyond its timeout: the interval of its renewals, a tick, and some slack.
EXTRA = 4


def own_znode(instance: Instance, path: bytes) -> Client:
    owner = Client(instance.address, TIMEOUT)
    assert owner.call(create(path, is_ephemeral=True)).code == 0
    return owner


def wait_for_expiry(instance: Instance, path: bytes) -> float:
    observer = Client(instance.address)
    wait_until("the session has expired", lambda: observer.call(exists(path)).code != 0)
    return time.monotonic()


def silent_client_gets_its_timeout(cluster: Cluster) -> None:
    owner = own_znode(cluster.instances[0], b"/silent")
    # Reads keep the session alive. The last one comes shortly before the next renewal is due.
    end = time.monotonic() + 2 * TIMEOUT - 0.3
    while time.monotonic() < end:
        assert owner.call(exists(b"/silent")).code == 0
        time.sleep(0.01)
    lasted = wait_for_expiry(cluster.instances[1], b"/silent") - end
    print(f"a session with a timeout of {TIMEOUT} s has expired {lasted:.1f} s after its last request")
    assert TIMEOUT <= lasted < TIMEOUT + EXTRA
    assert owner.input.read() == b"", "its connection is closed"


def timeout_starts_again_after_an_outage(cluster: Cluster) -> None:
    own_znode(cluster.instances[0], b"/outage")
    time.sleep(TIMEOUT - 1)
    cluster.kill()
    time.sleep(2 * TIMEOUT)
    for instance in cluster.instances:
        instance.start()
    leader = cluster.leader()
    started = time.monotonic()
    lasted = wait_for_expiry(leader, b"/outage") - started
    print(f"after an outage, it has lasted for another {lasted:.1f} s")
    assert TIMEOUT <= lasted < TIMEOUT + EXTRA


def cut_off_instance_falls_silent(cluster: Cluster, instance: Instance) -> None:
    """Freezing its peers cuts off an instance. Had they kept running, the session would have lasted `TIMEOUT`."""
    client = own_znode(instance, b"/cut-off-" + instance.address.encode())
    peers = [peer.process for peer in cluster.instances if peer is not instance]
    for peer in peers:
        peer.send_signal(signal.SIGSTOP)
    cut = answered = time.monotonic()
    try:
        while answered < cut + 30:
            client.call(exists(b"/"))
            answered = time.monotonic()
    except ConnectionError:
        pass
    finally:
        for peer in peers:
            peer.send_signal(signal.SIGCONT)
    print(f"an instance that is cut off has answered for {answered - cut:.1f} s")
    assert answered - cut < TIMEOUT * 2 / 3


def check(cluster: Cluster, _directory: pathlib.Path) -> None:
    silent_client_gets_its_timeout(cluster)
    timeout_starts_again_after_an_outage(cluster)
    cut_off_instance_falls_silent(cluster, cluster.followers()[0])
    time.sleep(2)
    cut_off_instance_falls_silent(cluster, cluster.leader())
