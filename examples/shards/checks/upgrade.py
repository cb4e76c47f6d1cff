#!/usr/bin/env python3
"""Upgrades two groups from the last release, with a key and during continuous writes: `upgrade.py OLD_BINARY`.

OLD_BINARY is the `devts-shards` of that release. The current programs must be in `target/debug`.
"""
import json
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable

sys.dont_write_bytecode = True
from cluster import TARGET, Cluster, Instance, request
from processes import wait_until
from writer import Writer

PROGRAMS = TARGET / "debug"
COUNT = 4
SHARDS_OF_A, SHARDS_OF_B = "0-1", "2-3"
# Longer than the 10 s after which members agree on a provisional id.
AGREEMENT_SECONDS = 12
# A write to a suspended instance gets no response.
WRITE_TIMEOUT = 2
# The start of a file `devts.cluster` of format 1 whose id is agreed. The number of the id follows.
AGREED_RECORD = b"devts cluster\n\x01\x02"


def create_with_old_binary(cluster: Cluster, old_binary: pathlib.Path, key: pathlib.Path) -> None:
    cluster.variables["DEVTS_KEY_FILE"] = str(key)
    # Each group must be able to restart while the other is unreachable.
    seeds = ",".join(instance.address for instance in cluster.instances)
    for instance in cluster.instances:
        instance.program = old_binary
        instance.variables |= cluster.variables | {"DEVTS_SEEDS": seeds}
    cluster.start(SHARDS_OF_A, SHARDS_OF_B)
    for group in [cluster.a, cluster.b]:
        # This is how the example of 0.1.6 creates its shards. It responds with 409 if an earlier attempt has succeeded.
        wait_until("the shards exist", lambda: request("POST", f"{group[0].url}/create").status in (200, 409))
    cluster.wait_until_healthy()


def upgrade(cluster: Cluster, instance: Instance, keeps_data: bool = True) -> None:
    assert instance.stop() == 0, f"the stop has failed: see {instance.log}"
    if not keeps_data:
        shutil.rmtree(instance.data)
        instance.data.mkdir()
    instance.program = PROGRAMS / "devts-shards"
    instance.start(SHARDS_OF_A if instance in cluster.a else SHARDS_OF_B)
    instance.wait_until_ready()


def restart_in_place(cluster: Cluster) -> None:
    for instance in cluster.instances:
        upgrade(cluster, instance)
        cluster.wait_until_healthy()


def replace_with_empty_instances(cluster: Cluster) -> None:
    for instance in cluster.instances:
        upgrade(cluster, instance, keeps_data=False)
        cluster.wait_until_healthy()


def suspend(group: list[Instance]) -> None:
    for instance in group:
        instance.is_in_service = False
        instance.process.send_signal(signal.SIGSTOP)


def resume(group: list[Instance]) -> None:
    for instance in group:
        instance.process.send_signal(signal.SIGCONT)
    for instance in group:
        instance.wait_until_ready()


def wait_until_only_group_serves(group: list[Instance]) -> None:
    def listed_urls(instance: Instance) -> list[str]:
        return sorted(re.findall(r"http://\S+", request("GET", f"{instance.url}/shards").text))

    expected = sorted([instance.url for instance in group] * (COUNT // 2))
    wait_until("only one group serves", lambda: all(listed_urls(instance) == expected for instance in group))


def upgrade_each_side_of_a_partition(cluster: Cluster) -> None:
    """The groups take turns in being suspended, so each chooses a provisional id without knowing the other's."""

    def upgrade_alone(group: list[Instance], instances: list[Instance]) -> None:
        wait_until_only_group_serves(group)
        for instance in instances:
            upgrade(cluster, instance)
            wait_until_only_group_serves(group)
        time.sleep(AGREEMENT_SECONDS)
        assert not any(map(agreed_id, group)), "one side of the partition has agreed on an id"

    upgrade(cluster, cluster.a[0])
    cluster.wait_until_healthy()
    suspend(cluster.a)
    upgrade_alone(cluster.b, cluster.b)
    suspend(cluster.b)
    resume(cluster.a)
    upgrade_alone(cluster.a, cluster.a[1:])
    resume(cluster.b)
    cluster.wait_until_healthy()


def agreed_id(instance: Instance) -> str | None:
    """Reads the instance's record, because `devts init` does not show whether an id is still provisional."""
    record = (instance.data / "id/devts.cluster").read_bytes()
    number = record.removeprefix(AGREED_RECORD)[:8]
    return f"{int.from_bytes(number, 'little'):016x}" if record.startswith(AGREED_RECORD) else None


def check_id(cluster: Cluster) -> None:
    wait_until("all instances have an agreed id", lambda: all(map(agreed_id, cluster.instances)))
    report = json.loads(cluster.devts("init", "--json").stdout)
    assert not report["is_new"] and not report["created"], report
    ids = set(map(agreed_id, cluster.instances))
    assert ids == {report["id"]}, (ids, report)


def check_backup(cluster: Cluster, file: pathlib.Path) -> None:
    """The `catalog` nodes of 0.1.6 keep data, so a backup insists on that kind until it is retired."""
    refused = cluster.devts("backup", file, check=False)
    assert refused.returncode != 0 and "devts retire" in refused.stderr, refused
    cluster.devts("retire", "catalog")
    assert cluster.devts("backup", file).stderr.count("contains raft-store/") == COUNT
    cluster.wait_until_healthy()


def check(procedure: Callable[[Cluster], None], old_binary: pathlib.Path, directory: pathlib.Path) -> None:
    directory.mkdir()
    key = directory / "cluster.keys"
    subprocess.run([PROGRAMS / "devts", "keygen", key], check=True, capture_output=True)
    with Cluster(PROGRAMS, directory, COUNT) as cluster:
        create_with_old_binary(cluster, old_binary, key)
        writer = Writer(cluster, WRITE_TIMEOUT)
        # Every shard has keys before the first instance stops.
        for _ in range(10 * COUNT):
            writer.write()
        writer.during(procedure)
        check_id(cluster)
        check_backup(cluster, directory / "all.backup")
        writer.check()


def main(arguments: list[str]) -> None:
    if len(arguments) != 1 or not pathlib.Path(arguments[0]).is_file():
        sys.exit(__doc__)
    directory = pathlib.Path(tempfile.mkdtemp(prefix="devts-shards-"))
    print(f"the logs are in {directory} until all checks have passed", flush=True)
    for procedure in [restart_in_place, replace_with_empty_instances, upgrade_each_side_of_a_partition]:
        check(procedure, pathlib.Path(arguments[0]).resolve(), directory / procedure.__name__)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main(sys.argv[1:])
