#!/usr/bin/env python3
"""Compares three instances of the example with three of ZooKeeper: `checks/compare.py [ROUNDS [PROGRAM]]`.

With PROGRAM, the other side is that build of the example. It needs root, and Debian's packages `zookeeper`,
`linux-perf` and `iproute2`. Each of the three rounds takes about five minutes.
"""
import functools
import json
import math
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable

import costs
from servers import PROGRAMS, Cluster, Example, ZooKeeper, build

Figures = dict[str, float]
Start = Callable[[pathlib.Path], Cluster]

ZNODES = 200_000
# The example compacts every 215 000 writes with all znodes, and every 4 000 without any, so these counts span two
# compactions. ZooKeeper takes a snapshot at least every 100 000 writes.
WRITES = 450_000
WRITES_OF_ONE_CLIENT = 10_000
READS = 200_000
# Now and then, ZooKeeper closes the connection of a client.
ZOOKEEPER_ATTEMPTS = 3
# The JVM is warm once its compiler takes less than this share of its CPU time.
COMPILER_SHARE = 0.02


def load_command(cluster: Cluster, *arguments: object) -> list[str]:
    hosts = ",".join(instance.address for instance in [*cluster.followers(), cluster.leader()])
    return [str(PROGRAMS / "examples/load"), hosts, *map(str, arguments)]


def load(cluster: Cluster, *arguments: object) -> Figures:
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


def warm_up(cluster: Cluster) -> None:
    for _ in range(40):
        before = costs.cpu_seconds(cluster)
        for arguments in [("get", 30_000, 64, 1), ("set", 20_000, 64, 1), ("set", 20_000, 64, 16), ("set", 500, 1, 1)]:
            load(cluster, *arguments)
        used = costs.cpu_seconds(cluster) - before
        if sum(seconds for name, seconds in used.items() if "Compiler" in name) < COMPILER_SHARE * used.total():
            return
    raise TimeoutError("the compiler of the JVM does not come to rest")


def timed(cluster: Cluster, name: str, mode: str, requests: int, clients: int, in_flight: int = 1) -> Figures:
    costs.wait_until_idle(cluster)
    before, threads_before = costs.total_cpu_seconds(cluster), costs.cpu_seconds(cluster)
    result = load(cluster, mode, requests, clients, in_flight)
    costs.wait_until_idle(cluster)
    micros = (costs.total_cpu_seconds(cluster) - before) * 1e6 / requests
    figures = {"per second": result["rate"], "p99 in ms": result["p99_ms"], "µs of CPU each": micros}
    # The example compacts a large state on this thread.
    if isinstance(cluster, Example) and requests == WRITES:
        compacting = (costs.cpu_seconds(cluster) - threads_before)["devts-state"]
        figures["of which compaction"] = compacting * 1e6 / requests
    return {f"{name}: {what}": figure for what, figure in figures.items()}


def counted(cluster: Cluster, name: str, writes: int, clients: int) -> Figures:
    counts = costs.count(cluster, lambda: load(cluster, "set", writes, clients, 1))
    return {f"{name}: {what} each": number / writes for what, number in counts.items()}


def measure(cluster: Cluster) -> Figures:
    """A single client uses a follower."""
    warm_up(cluster)
    figures = timed(cluster, "writes of one client", "set", WRITES_OF_ONE_CLIENT, 1)
    figures |= counted(cluster, "writes of one client", 1_500, 1)
    load(cluster, "fill", ZNODES)
    costs.wait_until_idle(cluster)
    assert int(cluster.leader().status()["Node count"]) > ZNODES
    figures["resident MiB after creating the znodes"] = mean_mebibytes(cluster)
    figures |= timed(cluster, "writes of 64 clients", "set", WRITES, 64)
    figures |= counted(cluster, "writes of 64 clients", 20_000, 64)
    figures |= timed(cluster, "writes with 16 in flight each", "set", WRITES, 64, 16)
    figures |= timed(cluster, "reads of 64 clients", "get", READS, 64)
    figures["resident MiB after the load"] = mean_mebibytes(cluster)
    figures["ms to the next write after the leader is killed"] = failover_millis(cluster)
    return figures


def measure_new(start: Start, attempts: int) -> Figures:
    try:
        with tempfile.TemporaryDirectory(prefix="devts-zookeeper-") as name, start(pathlib.Path(name)) as cluster:
            return measure(cluster)
    except subprocess.CalledProcessError:
        if attempts == 1:
            raise
        print("a client has failed, so this round is repeated", flush=True)
        return measure_new(start, attempts - 1)


def report(ours: list[Figures], theirs: list[Figures]) -> None:
    print(f"\n{'medians of the rounds':52}{'example':>10}{'other':>11}{'ratio':>7}  range of the ratio")
    for name in ours[0]:
        example, other = (statistics.median(figures.get(name, math.nan) for figures in rounds) for rounds in [ours, theirs])
        ratios = [our[name] / their[name] for our, their in zip(ours, theirs) if their.get(name)]
        spread = f"{statistics.median(ratios):7.2f}  {min(ratios):.2f} to {max(ratios):.2f}" if ratios else ""
        print(f"{name:52}{example:10.2f}{other:11.2f}{spread}")


def main(arguments: list[str]) -> None:
    rounds, *program = arguments or ["3"]
    if len(program) > 1 or not rounds.isdigit() or int(rounds) == 0:
        sys.exit(__doc__)
    build()
    other: Start = functools.partial(Example, program=pathlib.Path(program[0])) if program else ZooKeeper
    sides: dict[str, Start] = {"example": Example, "other": other}
    results: dict[str, list[Figures]] = {name: [] for name in sides}
    for number in range(int(rounds)):
        for name, start in list(sides.items())[:: -1 if number % 2 else 1]:
            print(f"round {number + 1}: {name}", flush=True)
            results[name].append(measure_new(start, ZOOKEEPER_ATTEMPTS if start is ZooKeeper else 1))
    report(results["example"], results["other"])


if __name__ == "__main__":
    main(sys.argv[1:])
