"""Writes to a cluster during a procedure, and checks afterwards that it has every acknowledged write."""
import random
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from cluster import Cluster, Response, request


class Writer:
    """Writes a new key about every 50 ms, through any instance that is in service, and never retries."""

    def __init__(self, cluster: Cluster, write_timeout: float = 30) -> None:
        self.cluster = cluster
        self.write_timeout = write_timeout
        self.sent = 0
        self.acknowledged: list[str] = []

    def call(self, method: str, key: str, value: str | None = None, timeout: float = 30) -> Response:
        instances = [instance for instance in self.cluster.instances if instance.is_in_service]
        if not instances:
            return Response(0, "no instance is in service")
        return request(method, f"{random.choice(instances).url}/keys/{key}", value, timeout)

    def during(self, procedure: Callable[[Cluster], None]) -> list[Response]:
        """Returns the failures, after it has checked that no acknowledged write is lost."""
        print(f"-- {procedure.__name__.replace('_', ' ')}", flush=True)
        is_done = threading.Event()
        before, started = self.sent, time.monotonic()
        with ThreadPoolExecutor() as pool:
            writing = pool.submit(self.write_until, is_done)
            try:
                procedure(self.cluster)
            finally:
                is_done.set()
        failures = writing.result()
        print(f"{len(failures)} of {self.sent - before} writes failed in {time.monotonic() - started:.0f} s", flush=True)
        assert self.sent - before > len(failures)
        self.check()
        return failures

    def write(self) -> Response:
        self.sent += 1
        key = f"key-{self.sent}"
        response = self.call("PUT", key, f"value of {key}", self.write_timeout)
        if response.status == 204:
            self.acknowledged.append(key)
        return response

    def write_until(self, is_done: threading.Event) -> list[Response]:
        failures = []
        while not is_done.wait(0.05):
            response = self.write()
            if response.status != 204:
                failures.append(response)
        return failures

    def check(self) -> None:
        for key in self.acknowledged:
            response = self.call("GET", key)
            assert response == (200, f"value of {key}"), f"{key}: {response}"
