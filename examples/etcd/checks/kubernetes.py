"""Runs `kube-apiserver` on the example through faults, and checks that it loses no object and no watch event.

Config maps are watched through the API server's cache, which relies on etcd's progress notifications. For secrets the
cache is off, so each of their watches reaches the example.
"""
import base64
import http.client
import itertools
import json
import pathlib
import secrets
import ssl
import subprocess
import threading
import time
from collections.abc import Callable
from typing import Any

from servers import Cluster, Server, free_address, wait_until

RESOURCES = ["configmaps", "secrets"]
Object = dict[str, Any]


class Api:
    def __init__(self, directory: pathlib.Path) -> None:
        self.address = free_address()
        self.token = secrets.token_hex()
        self.directory = directory

    def start(self, cluster: Cluster) -> Server:
        key = self.directory / "accounts.key"
        subprocess.run(["openssl", "genrsa", "-out", key], check=True, capture_output=True)
        tokens = self.directory / "tokens.csv"
        tokens.write_text(f"{self.token},check,check,system:masters\n")
        flags = {
            "etcd-servers": ",".join(f"http://{endpoint}" for endpoint in cluster.endpoints),
            "etcd-compaction-interval": "45s",
            "watch-cache-sizes": "secrets#0",
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "secure-port": self.address.split(":")[1],
            "endpoint-reconciler-type": "none",
            "cert-dir": self.directory,
            "token-auth-file": tokens,
            "service-account-issuer": "check",
            "service-account-key-file": key,
            "service-account-signing-key-file": key,
            "service-cluster-ip-range": "10.0.0.0/24",
        }
        command = ["kube-apiserver", *(f"--{name}={value}" for name, value in flags.items())]
        return Server(command, self.directory / "kube-apiserver.log")

    def open(self, method: str, path: str, body: Object | None = None) -> http.client.HTTPResponse:
        context = ssl.create_default_context(cafile=self.directory / "apiserver.crt")
        connection = http.client.HTTPSConnection(self.address, context=context, timeout=70)
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        connection.request(method, f"/api/v1/namespaces/default/{path}", body and json.dumps(body), headers)
        return connection.getresponse()

    def call(self, method: str, path: str, body: Object | None = None) -> Object | None:
        """Returns `None` if the call has failed, or its outcome is unknown."""
        try:
            with self.open(method, path, body) as response:
                return json.load(response) if response.status < 300 else None
        except (OSError, http.client.HTTPException):
            return None

    def list(self, resource: str) -> tuple[int, dict[str, int]]:
        """Returns the revision, and the version of each object. It reads in pages, which use earlier revisions."""
        versions: dict[str, int] = {}
        token = ""
        while True:
            page = self.call("GET", f"{resource}?limit=50&continue={token}")
            assert page, f"cannot list the {resource}"
            versions |= {item["metadata"]["name"]: version(item) for item in page["items"]}
            if not (token := page["metadata"].get("continue")):
                return version(page), versions


def version(item: Object) -> int:
    return int(item["metadata"]["resourceVersion"])


class Workload:
    """Creates, changes and deletes the objects of one resource, and watches them."""

    def __init__(self, api: Api, resource: str) -> None:
        self.api = api
        self.resource = resource
        self.is_writing = True
        self.is_watching = True
        self.acknowledged: list[tuple[str, int]] = []
        self.deleted: set[str] = set()
        self.perhaps_deleted: set[str] = set()
        self.events: list[tuple[str, str, int]] = []
        self.revision, self.initial = api.list(resource)
        self.writers = [threading.Thread(target=self.write, args=[writer], daemon=True) for writer in range(2)]
        for thread in [*self.writers, threading.Thread(target=self.watch, daemon=True)]:
            thread.start()

    def write(self, writer: int) -> None:
        for number in itertools.takewhile(lambda _: self.is_writing, itertools.count()):
            name = f"object-{writer}-{number}"
            for method, path in [("POST", self.resource), ("PUT", f"{self.resource}/{name}")]:
                body = {"metadata": {"name": name}, "data": {"text": base64.b64encode(method.encode()).decode()}}
                if written := self.api.call(method, path, body):
                    self.acknowledged.append((name, version(written)))
            if number % 2:
                self.perhaps_deleted.add(name)
                if self.api.call("DELETE", f"{self.resource}/{name}"):
                    self.deleted.add(name)
            time.sleep(0.1)

    def watch(self) -> None:
        """Resumes after the last event, and never lists again. So an expired revision counts as a loss too."""
        while self.is_watching:
            try:
                path = f"{self.resource}?watch=true&timeoutSeconds=20&resourceVersion={self.revision}"
                with self.api.open("GET", path) as response:
                    for event in map(json.loads, response if response.status == 200 else []):
                        if event["type"] == "ERROR":
                            print(f"the watch of the {self.resource} resumes after: {event['object']['message']}")
                            break
                        self.revision = version(event["object"])
                        self.events.append((event["type"], event["object"]["metadata"]["name"], self.revision))
            except (OSError, http.client.HTTPException):
                pass
            time.sleep(0.5)

    def watched_objects(self) -> dict[str, int]:
        objects = dict(self.initial)
        for kind, name, revision in list(self.events):
            assert (kind == "ADDED") != (name in objects), f"the event {kind} of {name} is out of place"
            objects[name] = revision
            if kind == "DELETED":
                del objects[name]
        return objects

    def finish(self) -> None:
        self.is_writing = False
        for writer in self.writers:
            writer.join()
        wait_until("the watch has caught up", lambda: self.watched_objects() == self.api.list(self.resource)[1], 60)
        self.is_watching = False
        stored = self.watched_objects()
        revisions = [revision for _, _, revision in self.events]
        assert revisions == sorted(set(revisions)), "an event was repeated or is out of order"
        missing = set(self.acknowledged) - {(name, revision) for _, name, revision in self.events}
        assert not missing, f"these writes have no event: {sorted(missing)}"
        lost = [name for name, revision in self.acknowledged if stored.get(name, 0) < revision]
        assert set(lost) <= self.perhaps_deleted, f"these writes were lost: {set(lost) - self.perhaps_deleted}"
        assert not self.deleted & set(stored), f"these objects have returned: {self.deleted & set(stored)}"
        writes = len(self.acknowledged) + len(self.deleted)
        print(f"{self.resource}: {writes} acknowledged writes and {len(self.events)} events, none lost or repeated")


def restart(cluster: Cluster, indexes: list[int], erases: bool = False) -> None:
    for index in indexes:
        cluster.instances[index].kill()
    time.sleep(3)
    for index in indexes:
        if erases:
            cluster.erase(index)
        cluster.instances[index].start()


FAULTS: dict[str, Callable[[Cluster, int], None]] = {
    "killing": lambda cluster, index: restart(cluster, [index]),
    "freezing": lambda cluster, index: cluster.instances[index].freeze(8),
    "replacing": lambda cluster, index: restart(cluster, [index], erases=True),
}


def recover(cluster: Cluster, workloads: list[Workload]) -> None:
    cluster.wait_until_healthy()
    for workload in workloads:
        count = len(workload.acknowledged) + 20
        wait_until(f"{workload.resource} are written again", lambda: len(workload.acknowledged) > count)


def check(cluster: Cluster, directory: pathlib.Path) -> None:
    api = Api(directory)
    with api.start(cluster):
        wait_until("kube-apiserver serves", lambda: api.call("GET", "") is not None, 240)
        workloads = [Workload(api, resource) for resource in RESOURCES]
        recover(cluster, workloads)
        for (fault, inject), offset in itertools.product(FAULTS.items(), range(3)):
            print(f"{fault} {'a follower' if offset else 'the leader'}")
            inject(cluster, (cluster.leader() + offset) % 3)
            recover(cluster, workloads)
        print("killing all instances")
        restart(cluster, [0, 1, 2])
        recover(cluster, workloads)
        for workload in workloads:
            workload.finish()
