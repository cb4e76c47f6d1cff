#!/usr/bin/env python3
"""Measures what an instance pays with one group and with two, and with 1, 4 and 16 shards: `measure.py [ROUNDS]`.

It needs Linux and `wrk`. Each of the three rounds takes about two minutes.
"""
import os
import pathlib
import random
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

sys.dont_write_bytecode = True
from cluster import TARGET, Cluster, Instance, build, request

Figures = dict[str, float]

MIB = 1 << 20
GROUPS = {"one group": ["0-11"], "two groups": ["0-5", "6-11"]}
FILL_VALUES, FILL_BYTES = 2400, 100_000
FIXED_RATE, FIXED_SECONDS, FIXED_BYTES = 200, 20, 1000
IDLE_SECONDS = 5
BUSY_SECONDS = 5
CONNECTIONS_PER_INSTANCE = 21
WRK_SCRIPT = """request = function()
  return wrk.format("PUT", "/keys/" .. math.random(100000), nil, string.rep("v", 100))
end
response = function(status)
  if status ~= 204 then print("unexpected status " .. status) end
end"""


def process_file(instance: Instance, name: str) -> pathlib.Path:
    return pathlib.Path(f"/proc/{instance.process.pid}/{name}")


def field(instance: Instance, file: str, name: str) -> int:
    return int(process_file(instance, file).read_text().split(f"\n{name}:")[1].split()[0])


def cpu_millis(instance: Instance) -> float:
    user, system = process_file(instance, "stat").read_text().rsplit(")", 1)[1].split()[11:13]
    return (int(user) + int(system)) * 1000 / os.sysconf("SC_CLK_TCK")


def written_mebibytes(instance: Instance) -> float:
    return field(instance, "io", "write_bytes") / MIB


def resident_mebibytes(instance: Instance) -> float:
    return field(instance, "status", "VmRSS") / 1024


def file_mebibytes(instance: Instance) -> float:
    return sum(path.stat().st_blocks for path in instance.data.rglob("*")) * 512 / MIB


def sockets(instance: Instance) -> float:
    return sum(os.readlink(path).startswith("socket:") for path in process_file(instance, "fd").iterdir())


def mean(cluster: Cluster, of: Callable[[Instance], float]) -> float:
    return statistics.mean(map(of, cluster.running()))


def write(cluster: Cluster, count: int, size: int, interval: float) -> None:
    """Sends each write to a random instance, so with two groups half of them are redirected."""
    value = random.randbytes(size // 2).hex()
    started = time.monotonic()

    def put(number: int) -> None:
        time.sleep(max(0, started + number * interval - time.monotonic()))
        response = request("PUT", f"{random.choice(cluster.running()).url}/keys/{size}-{number}", value)
        assert response.status == 204, response

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(put, range(count)))


def under_fixed_load(directory: pathlib.Path, layout: str) -> Figures:
    with Cluster(TARGET / "release", directory, 12) as cluster:
        cluster.create(*GROUPS[layout])
        write(cluster, FILL_VALUES, FILL_BYTES, 0)
        time.sleep(5)
        cpu, written, started = mean(cluster, cpu_millis), mean(cluster, written_mebibytes), time.monotonic()
        write(cluster, FIXED_RATE * FIXED_SECONDS, FIXED_BYTES, 1 / FIXED_RATE)
        seconds = time.monotonic() - started
        assert seconds < FIXED_SECONDS + 1, "the cluster has not kept up with the load"
        return {
            "CPU time, ms/s": (mean(cluster, cpu_millis) - cpu) / seconds,
            "writes to disk, MiB/s": (mean(cluster, written_mebibytes) - written) / seconds,
            "files, MiB": mean(cluster, file_mebibytes),
        }


def writes_per_second(cluster: Cluster, script: pathlib.Path) -> float:
    script.write_text(WRK_SCRIPT)
    command = ["wrk", "-t1", f"-c{CONNECTIONS_PER_INSTANCE}", f"-d{BUSY_SECONDS}s", "-s", str(script)]
    with ThreadPoolExecutor() as pool:
        reports = list(pool.map(lambda instance: subprocess.check_output([*command, instance.url], text=True), cluster.a))
    assert not any("unexpected status" in report or "Socket errors" in report for report in reports), reports
    return sum(float(rate) for report in reports for rate in re.findall(r"Requests/sec: +(\S+)", report))


def on_one_group(directory: pathlib.Path, count: str) -> Figures:
    with Cluster(TARGET / "release", directory, int(count)) as cluster:
        cluster.create(f"0-{int(count) - 1}")
        cpu = mean(cluster, cpu_millis)
        time.sleep(IDLE_SECONDS)
        return {
            "idle CPU time, ms/s": (mean(cluster, cpu_millis) - cpu) / IDLE_SECONDS,
            "sockets": mean(cluster, sockets),
            "resident MiB, idle": mean(cluster, resident_mebibytes),
            "writes per second of the group": writes_per_second(cluster, directory / "put.lua"),
            "resident MiB after the writes": mean(cluster, resident_mebibytes),
        }


def compare(title: str, measure: Callable[[pathlib.Path, str], Figures], columns: list[str], rounds: int) -> None:
    results: dict[str, list[Figures]] = {column: [] for column in columns}
    for number in range(rounds):
        for column in columns[:: -1 if number % 2 else 1]:
            print(f"round {number + 1}: {title}: {column}", flush=True)
            with tempfile.TemporaryDirectory(prefix="devts-shards-") as name:
                results[column].append(measure(pathlib.Path(name), column))
    first, last = results[columns[0]], results[columns[-1]]
    print(f"\n{title:34}{''.join(f'{column:>12}' for column in columns)}  last / first")
    for name in first[0]:
        medians = [statistics.median(figures[name] for figures in results[column]) for column in columns]
        ratios = [after[name] / before[name] for before, after in zip(first, last)]
        spread = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        print(f"{name:34}{''.join(f'{median:12.1f}' for median in medians)}  {spread}", flush=True)
    print()


def main(arguments: list[str]) -> None:
    if len(arguments) > 1 or not all(argument.isdigit() and int(argument) > 0 for argument in arguments):
        sys.exit(__doc__)
    build("--release")
    rounds = int(arguments[0]) if arguments else 3
    compare("groups", under_fixed_load, list(GROUPS), rounds)
    compare("shards", on_one_group, ["1", "4", "16"], rounds)


if __name__ == "__main__":
    main(sys.argv[1:])
