#!/usr/bin/env python3
"""Compares three instances of the example with three of ZooKeeper: `checks/compare.py [ROUNDS]`.

It needs Debian's package `zookeeper`. Each of the five rounds takes about two minutes.
"""
import json
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time

from servers import PROGRAMS, Cluster, Example, ZooKeeper, build

ZNODES = 200_000
SECONDS = 3
# Now and then, ZooKeeper closes the connection of a client.
ZOOKEEPER_ATTEMPTS = 3
# For the just-in-time compiler of the JVM.
WARM_UP = [("get", 5), ("set", 15)]
# The first follows the writes of the warm-up. A single client uses a follower.
WORKLOADS = {
    "writes of one client, after a burst": ("set", 1, 1),
    "writes of 64 clients": ("set", 64, 1),
    "writes of 64 clients with 16 in flight": ("set", 64, 16),
    "reads of one client": ("get", 1, 1),
    "reads of 64 clients": ("get", 64, 1),
}


def load_command(cluster: Cluster, *arguments: object) -> list[str]:
    hosts = ",".join(instance.address for instance in [*cluster.followers(), cluster.leader()])
    return [str(PROGRAMS / "examples/load"), hosts, *map(str, arguments)]


def load(cluster: Cluster, *arguments: object) -> dict[str, float]:
    return json.loads(subprocess.check_output(load_command(cluster, *arguments), timeout=300))


def failover_millis(cluster: Cluster) -> float:
    leader = cluster.leader()
    with subprocess.Popen(load_command(cluster, "gap", 2), stdout=subprocess.PIPE, stderr=subprocess.PIPE) as writer:
        assert writer.stderr and writer.stderr.readline() == b"writing\n"
        time.sleep(0.5)
        leader.kill()
        return json.loads(writer.communicate(timeout=60)[0])["gap_ms"]


def mean_mebibytes(cluster: Cluster) -> float:
    return statistics.mean(instance.mebibytes() for instance in cluster.instances)


def measure(cluster: Cluster) -> dict[str, float]:
    load(cluster, "fill", ZNODES)
    time.sleep(1)
    assert int(cluster.leader().status()["Node count"]) > ZNODES
    figures = {"resident MiB after creating the znodes": mean_mebibytes(cluster)}
    for mode, seconds in WARM_UP:
        load(cluster, mode, seconds, 64, 8)
    for name, (mode, clients, in_flight) in WORKLOADS.items():
        result = load(cluster, mode, SECONDS, clients, in_flight)
        figures[f"{name}, per second"] = result["rate"]
        figures[f"{name}, p99 in ms"] = result["p99_ms"]
    figures["resident MiB after the load"] = mean_mebibytes(cluster)
    figures["ms to the next write after the leader is killed"] = failover_millis(cluster)
    return figures


def measure_new(start: type[Example | ZooKeeper], attempts: int) -> dict[str, float]:
    try:
        with tempfile.TemporaryDirectory(prefix="devts-zookeeper-") as name, start(pathlib.Path(name)) as cluster:
            return measure(cluster)
    except subprocess.CalledProcessError:
        if attempts == 1:
            raise
        print("a client has failed, so this round is repeated", flush=True)
        return measure_new(start, attempts - 1)


def report(ours: list[dict[str, float]], theirs: list[dict[str, float]]) -> None:
    print(f"\n{'medians of the rounds':52}{'example':>10}{'ZooKeeper':>11}{'ratio':>7}  range of the ratio")
    for name in ours[0]:
        example, zookeeper = (statistics.median(figures[name] for figures in rounds) for rounds in [ours, theirs])
        ratios = [our[name] / their[name] for our, their in zip(ours, theirs)]
        spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
        print(f"{name:52}{example:10.1f}{zookeeper:11.1f}{statistics.median(ratios):7.2f}  {spread}")


def main(arguments: list[str]) -> None:
    if len(arguments) > 1 or not all(argument.isdigit() and int(argument) > 0 for argument in arguments):
        sys.exit(__doc__)
    build()
    results: dict[type[Example | ZooKeeper], list[dict[str, float]]] = {Example: [], ZooKeeper: []}
    for number in range(int(arguments[0]) if arguments else 5):
        for start in list(results)[:: -1 if number % 2 else 1]:
            print(f"round {number + 1}: {start.__name__}", flush=True)
            results[start].append(measure_new(start, ZOOKEEPER_ATTEMPTS if start is ZooKeeper else 1))
    report(results[Example], results[ZooKeeper])


if __name__ == "__main__":
    main(sys.argv[1:])
