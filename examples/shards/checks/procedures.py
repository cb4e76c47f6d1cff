#!/usr/bin/env python3
"""Follows the procedures of `docs/shards.md` with 16 shards, during continuous writes: `procedures.py [--built]`.

With `--built`, it uses the programs that are in `target/debug`.
"""
import pathlib
import random
import shutil
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

sys.dont_write_bytecode = True
from cluster import TARGET, Cluster, Instance, Response, build, request
from processes import wait_until

COUNT = 16
ALL, KEPT, MOVED = "0-15", "0-7", "8-15"
MOVED_NAMES = [f"{number}-of-{COUNT}" for number in range(8, 16)]
ONE_SHARD = ["--via", "raft-store/redb#9-of-16"]


class Writer:
    """Writes a new key about every 50 ms, through any instance that is in service, and never retries."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.sent = 0
        self.acknowledged: list[str] = []

    def call(self, method: str, key: str, value: str | None = None) -> Response:
        instances = [instance for instance in self.cluster.instances if instance.is_in_service]
        if not instances:
            return Response(0, "no instance is in service")
        return request(method, f"{random.choice(instances).url}/keys/{key}", value)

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

    def write_until(self, is_done: threading.Event) -> list[Response]:
        failures = []
        while not is_done.wait(0.05):
            self.sent += 1
            key = f"key-{self.sent}"
            response = self.call("PUT", key, f"value of {key}")
            if response.status == 204:
                self.acknowledged.append(key)
            else:
                failures.append(response)
        return failures

    def check(self) -> None:
        for key in self.acknowledged:
            response = self.call("GET", key)
            assert response == (200, f"value of {key}"), f"{key}: {response}"


def restart_each(cluster: Cluster, group: list[Instance], shards: str | None) -> None:
    """Without shards, the instances stay stopped."""
    for instance in group:
        assert instance.stop() == 0, f"the stop has failed: see {instance.log}"
        if shards:
            instance.start(shards)
        cluster.wait_until_healthy()


def grow(cluster: Cluster) -> None:
    for instance in cluster.b:
        instance.start(MOVED)
    cluster.wait_until_healthy()
    restart_each(cluster, cluster.a, KEPT)
    expected = [{instance.url for instance in group} for group in [cluster.a, cluster.b] for _ in range(COUNT // 2)]

    def serving() -> list[set[str]]:
        return [set(line.split()[1:]) for line in request("GET", f"{cluster.a[0].url}/shards").text.splitlines()]

    wait_until("each group serves its half", lambda: serving() == expected)


def go_back(cluster: Cluster) -> None:
    restart_each(cluster, cluster.a, ALL)
    restart_each(cluster, cluster.b, None)


def remove_the_old_directories_and_go_back(cluster: Cluster) -> None:
    for instance in cluster.a:
        for name in MOVED_NAMES:
            shutil.rmtree(instance.data / name)
    go_back(cluster)


def grow_in_the_wrong_order(cluster: Cluster) -> None:
    for instance in cluster.a:
        instance.stop()
        instance.start(KEPT)
        instance.wait_until_ready()
    for instance in cluster.b:
        shutil.rmtree(instance.data)
        instance.start(MOVED)
    for instance in cluster.b:
        instance.wait_for("/ready", 503)
    assert request("POST", f"{cluster.b[0].url}/create").status == 409
    shards = request("GET", f"{cluster.a[0].url}/shards")
    assert shards.status == 503 and shards.text.splitlines()[8:] == [f"{name} unavailable" for name in MOVED_NAMES]
    assert cluster.devts("store status", check=False).returncode == 8

    # The moved shards are not healthy before two instances list them again.
    for instance in cluster.a:
        instance.stop()
        instance.start(ALL)
        instance.wait_until_ready()
    cluster.wait_until_healthy()
    restart_each(cluster, cluster.a, KEPT)


def check_backups(cluster: Cluster, writer: Writer, directory: pathlib.Path) -> None:
    print("-- back up and restore one shard, and all of them", flush=True)
    one, everything = directory / "one.backup", directory / "all.backup"
    cluster.devts("backup", one, *ONE_SHARD)
    assert cluster.devts("backup", everything, "--strict").stderr.count("contains raft-store/") == COUNT
    later = [f"later-{number}" for number in range(100)]

    def remaining_after_restore(*arguments: object) -> int:
        if "--replace" in arguments:
            assert all(writer.call("PUT", key, "value").status == 204 for key in later)
        cluster.devts("restore", *arguments)
        cluster.wait_until_healthy()
        writer.check()
        statuses = [writer.call("GET", key).status for key in later]
        assert set(statuses) <= {200, 404}, statuses
        return statuses.count(200)

    remaining = remaining_after_restore(one, "--replace")
    assert 80 < remaining < 100, remaining
    assert remaining_after_restore(everything, "--replace", *ONE_SHARD) == remaining
    assert remaining_after_restore(everything, "--replace") == 0

    print("-- restore on new machines, with the shards divided differently", flush=True)
    for instance in cluster.instances:
        instance.kill()
        shutil.rmtree(instance.data)
    for instance in cluster.instances:
        instance.start("12-15" if instance in cluster.a else "0-11")
    for instance in cluster.instances:
        instance.wait_for("/ready", 503)
    assert remaining_after_restore(everything) == 0
    assert request("POST", f"{cluster.b[0].url}/create").status == 409


def check_changed_count(instance: Instance) -> None:
    print("-- change the number of shards", flush=True)
    instance.stop()
    instance.start(KEPT, SHARD_COUNT="32")
    assert instance.process.wait(timeout=60) != 0
    assert "The number of shards cannot change" in instance.log.read_text()


def main(arguments: list[str]) -> None:
    if arguments not in ([], ["--built"]):
        sys.exit(__doc__)
    if not arguments:
        build()
    directory = pathlib.Path(tempfile.mkdtemp(prefix="devts-shards-"))
    print(f"the logs are in {directory} until all checks have passed", flush=True)
    with Cluster(TARGET / "debug", directory, COUNT) as cluster:
        cluster.create(ALL)
        writer = Writer(cluster)
        # The second growth finds the directories of the first on the receivers.
        for procedure in [grow, go_back, grow, remove_the_old_directories_and_go_back]:
            failures = writer.during(procedure)
            assert not failures, failures
        assert writer.during(grow_in_the_wrong_order)
        print(cluster.devts("store status").stdout, flush=True)
        check_backups(cluster, writer, directory)
        check_changed_count(cluster.a[0])
    shutil.rmtree(directory)


if __name__ == "__main__":
    main(sys.argv[1:])
