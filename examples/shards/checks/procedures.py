#!/usr/bin/env python3
"""Follows the procedures of `docs/shards.md` with 16 shards, during continuous writes: `procedures.py [--built]`.

With `--built`, it uses the programs that are in `target/debug`.
"""
import json
import pathlib
import shutil
import sys
import tempfile

sys.dont_write_bytecode = True
from cluster import TARGET, Cluster, Instance, build, request
from processes import wait_until
from writer import Writer

COUNT = 16
ALL, KEPT, MOVED = "0-15", "0-7", "8-15"
MOVED_NAMES = [f"{number}-of-{COUNT}" for number in range(8, 16)]
ONE_SHARD = ["--via", "raft-store/redb#9-of-16"]


def restart_each(cluster: Cluster, group: list[Instance], shards: str | None) -> None:
    """Without shards, the instances stay stopped."""
    for instance in group:
        assert instance.stop() == 0, f"the stop has failed: see {instance.log}"
        if shards:
            instance.start(shards)
        cluster.wait_until_healthy()


def assert_init_creates_nothing(cluster: Cluster, exit_code: int) -> None:
    result = cluster.devts("init", "--json", check=False)
    assert result.returncode == exit_code and json.loads(result.stdout)["created"] == [], result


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
    assert_init_creates_nothing(cluster, exit_code=7)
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


def check_backup_without_a_shard(cluster: Cluster, directory: pathlib.Path) -> None:
    print("-- back up while no instance lists a shard", flush=True)
    file = directory / "nightly.backup"
    cluster.devts("backup", file)
    earlier = file.read_bytes()

    def assert_shard_is_missed() -> None:
        backup = cluster.devts("backup", file, check=False)
        assert backup.returncode != 0 and "#15-of-16" in backup.stderr, backup
        assert file.read_bytes() == earlier
        status = cluster.devts("store status", check=False)
        assert status.returncode == 8 and "#15-of-16" in status.stdout, status

    def restart_all(shards_of_b: str) -> None:
        for instance in cluster.instances:
            instance.kill()
        for instance in cluster.instances:
            instance.start(KEPT if instance in cluster.a else shards_of_b)
        for instance in cluster.instances:
            instance.wait_until_ready()

    for instance in cluster.b:
        instance.stop()
        instance.start("8-14")
        instance.wait_until_ready()
    assert_shard_is_missed()
    restart_all("8-14")
    assert_shard_is_missed()
    restart_all(MOVED)
    cluster.wait_until_healthy()


def check_backups(cluster: Cluster, writer: Writer, directory: pathlib.Path) -> None:
    print("-- back up and restore one shard, and all of them", flush=True)
    one, everything = directory / "one.backup", directory / "all.backup"
    cluster.devts("backup", one, *ONE_SHARD)
    assert cluster.devts("backup", everything).stderr.count("contains raft-store/") == COUNT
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
    cluster.start("12-15", "0-11")
    assert remaining_after_restore(everything) == 0
    assert_init_creates_nothing(cluster, exit_code=0)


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
        check_backup_without_a_shard(cluster, directory)
        check_backups(cluster, writer, directory)
        check_changed_count(cluster.a[0])
    shutil.rmtree(directory)


if __name__ == "__main__":
    main(sys.argv[1:])
