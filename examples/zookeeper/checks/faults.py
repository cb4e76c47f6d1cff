"""Runs kazoo's locks and counters while leaders are killed, frozen and wiped, and while all instances are down."""
import logging
import pathlib
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from kazoo.client import KazooClient, KazooState
from kazoo.retry import KazooRetry

from servers import Cluster, wait_until

CLIENTS = 6
# Half of the longest outage.
SESSION_TIMEOUT = 10


def start_client(hosts: str) -> KazooClient:
    retry = KazooRetry(max_tries=-1, max_delay=0.5)
    client = KazooClient(hosts, timeout=SESSION_TIMEOUT, connection_retry=retry, command_retry=retry)
    client.start()
    return client


class Worker:
    """Increments `/guarded` under a lock, without checking its version, and `/counter` with kazoo's `Counter`."""

    def __init__(self, hosts: str, holder: threading.Lock) -> None:
        self.client = start_client(hosts)
        self.holder = holder
        self.rounds = 0
        self.states: list[KazooState] = []
        self.client.add_listener(self.states.append)

    def run(self, is_over: threading.Event) -> None:
        lock = self.client.Lock("/lock")
        counter = self.client.Counter("/counter")
        while not is_over.is_set():
            with lock:
                assert self.holder.acquire(blocking=False), "the lock has two holders"
                value = int(self.client.retry(self.client.get, "/guarded")[0])
                self.client.retry(self.client.set, "/guarded", str(value + 1).encode())
                self.holder.release()
            counter += 1
            self.rounds += 1


def kill_leader(cluster: Cluster) -> None:
    leader = cluster.leader()
    leader.kill()
    time.sleep(2)
    leader.start()


def freeze_leader(cluster: Cluster) -> None:
    cluster.leader().freeze(1.5 * SESSION_TIMEOUT)


def wipe_leader(cluster: Cluster) -> None:
    leader = cluster.leader()
    leader.kill()
    leader.erase()
    leader.start()
    time.sleep(20)  # until the new disk has a vote, which the next fault needs


def stop_all(cluster: Cluster) -> None:
    cluster.kill()
    time.sleep(2 * SESSION_TIMEOUT)
    for instance in cluster.instances:
        instance.start()


FAULTS: list[Callable[[Cluster], None]] = [kill_leader, freeze_leader, wipe_leader, stop_all] * 2


def check(cluster: Cluster, _directory: pathlib.Path) -> None:
    logging.getLogger("kazoo").setLevel(logging.ERROR)
    holder = threading.Lock()
    workers = [Worker(cluster.hosts, holder) for _ in range(CLIENTS)]
    client = workers[0].client
    client.create("/guarded", b"0")
    is_over = threading.Event()
    with ThreadPoolExecutor(CLIENTS) as threads:
        runs = [threads.submit(worker.run, is_over) for worker in workers]
        try:
            for fault in FAULTS:
                fault(cluster)
                before = {worker: worker.rounds for worker in workers}
                has_failed = lambda: any(run.done() and run.result() for run in runs)  # raises the error
                wait_until("all work again", lambda: has_failed() or all(w.rounds > before[w] + 10 for w in workers))
                print(f"{fault.__name__}: {sum(worker.rounds for worker in workers)} rounds so far", flush=True)
        except BaseException:
            for worker in workers:
                worker.client.stop()
            raise
        finally:
            is_over.set()
    for run in runs:
        run.result()
    verify(client, workers)
    for worker in workers:
        worker.client.stop()


def verify(client: KazooClient, workers: list[Worker]) -> None:
    states = [state for worker in workers for state in worker.states]
    assert KazooState.LOST not in states, "a live session has expired"
    rounds = sum(worker.rounds for worker in workers)
    reconnects = states.count(KazooState.SUSPENDED)
    client.sync("/")
    guarded = int(client.get("/guarded")[0])
    counted = client.Counter("/counter").value
    assert guarded == rounds, f"{guarded} increments under the lock in {rounds} rounds"
    # `Counter` repeats an increment whose response was lost.
    assert rounds <= counted <= rounds + reconnects, f"the counter is at {counted} after {rounds} rounds"
    print(f"{rounds} rounds and {reconnects} reconnects. The counter is at {counted}, and no session has expired")
