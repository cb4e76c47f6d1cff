#!/usr/bin/env python3
"""Measures memory, restarts and catching up, with three processes of this example. Needs Linux and `ss`.

The data is in a temporary directory (see TMPDIR), and needs up to eight times the largest size.
"""
import argparse
import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor

ROOT = pathlib.Path(__file__).resolve().parents[2]
INSTANCES = range(3)
ROW_BYTES = 1000
ROWS_PER_REQUEST = 250
TIMEOUT = 1800
FAILURES = (OSError, http.client.HTTPException)
# Settings for a real cluster must not reach the processes of the benchmark.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("DEVTS_")}

missed_bars = []


def report(what, value, unit, bar):
    print(f"{'ok' if value <= bar else 'MISSED':6} {what}: {round(value, 2):g}{unit} (at most {bar:g})", flush=True)
    if value > bar:
        missed_bars.append(what)


@contextlib.contextmanager
def repeating(seconds, action):
    """Calls `action` in the background, with this pause before each call."""
    done = threading.Event()

    def repeat():
        while not done.wait(seconds):
            action()

    with ThreadPoolExecutor() as pool:
        task = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
        task.result()


class Cluster:
    def __init__(self, programs, port):
        self.programs = programs
        self.port = port
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="devts-sqlite-"))
        self.seeds = [f"127.0.0.1:{port + 3 + index}" for index in INSTANCES]
        self.processes = {}
        self.rows = 0
        self.peak = 0

    def start(self, index, **variables):
        variables |= ENVIRONMENT | {
            "DEVTS_BIND": self.seeds[index],
            "DEVTS_SEEDS": ",".join(self.seeds),
            "DEVTS_EXPECT": "3",
            "DEVTS_DATA": self.directory / str(index),
        }
        command = [self.programs / "devts-sqlite", "serve", f"127.0.0.1:{self.port + index}"]
        with open(self.directory / f"{index}.log", "a") as log:
            self.processes[index] = subprocess.Popen(command, env=variables, stderr=log)

    def kill(self, index):
        if process := self.processes.pop(index, None):
            process.kill()
            process.wait()

    def destroy(self, *indexes):
        for index in indexes:
            self.kill(index)
        for index in indexes:
            shutil.rmtree(self.directory / str(index), ignore_errors=True)

    def request(self, index, path, body=None):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port + index, timeout=300)) as connection:
            connection.request("POST" if body else "GET", path, body)
            response = connection.getresponse()
            text = response.read().decode()
        if response.status != 200:
            raise OSError(f"instance {index} responded with {response.status}: {text}")
        return text

    def sql(self, index, route, *statement):
        [result] = json.loads(self.request(index, f"/db/{route}", json.dumps([statement])))["results"]
        assert "error" not in result, result
        return result.get("values")

    def wait_for(self, probe):
        """Returns the result of the first call of `probe` that succeeds."""
        deadline = time.monotonic() + TIMEOUT
        while True:
            assert all(process.poll() is None for process in self.processes.values()), "an instance has exited"
            try:
                return probe()
            except FAILURES:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.02)

    def wait_until_ready(self, *indexes):
        """Also waits for a linearizable read, which needs all earlier writes."""
        for index in indexes:
            self.wait_for(lambda: self.request(index, "/readyz") and self.sql(index, "query", "SELECT 1"))

    def leader(self):
        """Reads the leader from the data of the live page."""
        events = dict(re.findall(r"event: (\w+)\ndata: (.*)", self.request(0, "/page/live")))
        addresses = {member["id"]: member["address"] for member in json.loads(events["members"])["members"]}
        for node in json.loads(events["store"])["nodes"]:
            if node["knows"] and node["knows"]["leads"]:
                return self.seeds.index(addresses[node["id"]])
        raise OSError("there is no leader")

    def insert(self, megabytes):
        """Sends the rows as parameters, so that all their bytes pass through the Raft log."""
        sql = "INSERT INTO data (value) VALUES " + ",".join(["(?)"] * ROWS_PER_REQUEST)
        values = [os.urandom(ROW_BYTES // 2).hex() for _ in range(ROWS_PER_REQUEST)]
        running = list(self.processes)

        def send_megabyte(number):
            for _ in range(10**6 // ROW_BYTES // ROWS_PER_REQUEST):
                self.sql(running[number % len(running)], "execute", sql, *values)

        with ThreadPoolExecutor(4) as pool:
            for _ in pool.map(send_megabyte, range(megabytes)):
                self.rows += 10**6 // ROW_BYTES

    def check_rows(self, *indexes):
        for index in indexes:
            assert self.sql(index, "query", "SELECT count(*) FROM data") == [[self.rows]]

    def run_cli(self, command):
        arguments = [self.programs / "devts", command, self.seeds[0], self.directory / "backup"]
        _, status, usage = os.wait4(os.posix_spawn(arguments[0], arguments, ENVIRONMENT), 0)
        assert status == 0, f"devts {command} has failed"
        # An upper bound: Linux also counts the memory of this script, which the child had before its `exec`.
        self.report_memory(f"devts {command}", usage.ru_maxrss)

    def report_memory(self, what, kibibytes):
        self.peak = max(self.peak, kibibytes)
        report(f"peak memory of {what}", kibibytes // 1024, " MiB", 200)

    def report_instances(self):
        for index, process in sorted(self.processes.items()):
            status = pathlib.Path(f"/proc/{process.pid}/status").read_text()
            self.report_memory(f"instance {index}", int(re.search(r"VmHWM:\s*(\d+)", status)[1]))

    def show_progress(self):
        sizes = subprocess.run(["du", "-sm", "0", "1", "2", "backup"], cwd=self.directory, capture_output=True, text=True)
        print("       MiB on disk:", ", ".join(sizes.stdout.split()[::2]), flush=True)


def fill(cluster, megabytes):
    for index in INSTANCES:
        cluster.start(index)
    cluster.wait_until_ready(*INSTANCES)
    cluster.sql(0, "execute", "CREATE TABLE data (id INTEGER PRIMARY KEY, value TEXT)")
    cluster.insert(megabytes)
    cluster.wait_until_ready(*INSTANCES)


def restart(cluster):
    leader = cluster.wait_for(cluster.leader)
    for role, index in ("a follower", (leader + 1) % 3), ("the leader", leader):
        cluster.insert(5)  # leaves commands that the database has not fsynced
        cluster.kill(index)
        started = time.monotonic()
        cluster.start(index)
        cluster.wait_until_ready(index)
        report(f"{role} is ready after", time.monotonic() - started, " s", 3)


def catch_up(cluster, megabytes):
    follower = (cluster.wait_for(cluster.leader) + 1) % 3
    cluster.kill(follower)
    cluster.insert(megabytes)
    cluster.start(follower)
    received = {}

    def sample():
        sockets = subprocess.run(["ss", "-tinpHO"], capture_output=True, text=True, check=True).stdout
        pattern = rf"(\S+ +\S+) +users:.*pid={cluster.processes[follower].pid},.*bytes_received:(\d+)"
        received.update(re.findall(pattern, sockets))

    with repeating(0.1, sample):  # the counter of a connection disappears when it closes
        cluster.wait_until_ready(follower)
    sample()
    assert received, "ss lists no connection of the follower"
    report("received over TCP", sum(map(int, received.values())) / 1e6, " MB", 1.5 * megabytes)


def replace_under_writes(cluster):
    leader = cluster.wait_for(cluster.leader)
    follower = (leader + 1) % 3
    replaced = (leader + 2) % 3
    cluster.sql(leader, "execute", "CREATE TABLE probes (value TEXT)")
    cluster.destroy(replaced)
    waits = []
    errors = []

    def write(index):
        started = time.monotonic()
        try:
            cluster.sql(index, "execute", "INSERT INTO probes VALUES (?)", "x" * ROW_BYTES)
        except FAILURES as error:
            print("      ", error, flush=True)
            errors.append(error)
        waits.append(time.monotonic() - started)

    with repeating(0.005, lambda: write(leader)), repeating(0.005, lambda: write(follower)):
        cluster.start(replaced)
        cluster.wait_until_ready(replaced)
        time.sleep(3)  # includes the checkpoint that the snapshot has held back
    report(f"failures in {len(waits)} writes", len(errors), "", 0)
    report("slowest write", max(waits), " s", 1)
    cluster.check_rows(replaced)


def restore(cluster):
    cluster.destroy(*INSTANCES)
    for index in INSTANCES:
        cluster.start(index, DEVTS_BOOTSTRAP="never")
    for index in INSTANCES:
        cluster.wait_for(lambda: cluster.request(index, "/"))
    cluster.run_cli("restore")
    cluster.wait_until_ready(*INSTANCES)
    cluster.check_rows(*INSTANCES)


def measure(cluster, megabytes, missed):
    """Runs all steps, and returns the highest peak memory of any process."""
    steps = {
        "filling": lambda: fill(cluster, megabytes),
        "restarts after kill -9": lambda: restart(cluster),
        f"a follower misses {missed} MB": lambda: catch_up(cluster, missed),
        "a new replica joins under writes": lambda: replace_under_writes(cluster),
        "a backup": lambda: cluster.run_cli("backup"),
        "its restore on empty disks": lambda: restore(cluster),
    }
    print(f"The logs are in {cluster.directory}, and stay there after an error or a missed bar.")
    try:
        for name, step in steps.items():
            print(f"\n== {megabytes} MB: {name}", flush=True)
            started = time.monotonic()
            with repeating(5, cluster.show_progress):
                step()
            cluster.report_instances()
            print(f"       took {time.monotonic() - started:.1f} s", flush=True)
    finally:
        cluster.destroy(*INSTANCES)
        (cluster.directory / "backup").unlink(missing_ok=True)
    if not missed_bars:
        shutil.rmtree(cluster.directory)
    return cluster.peak


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sizes", nargs="*", type=int, default=[500, 5000], help="in MB (default: 500 5000)")
    parser.add_argument("--missed", type=int, default=100, help="the MB that a follower misses (default: 100)")
    parser.add_argument("--port", type=int, default=4101, help="the first of six ports (default: 4101)")
    parser.add_argument("--programs", type=pathlib.Path, help="use devts and devts-sqlite from this directory")
    arguments = parser.parse_args()

    programs = arguments.programs
    if not programs:
        subprocess.run(["cargo", "build", "--release", "-p", "devts-sqlite", "-p", "devts-cli"], cwd=ROOT, check=True)
        programs = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "release"
    sizes = sorted(arguments.sizes)
    peaks = [measure(Cluster(programs.resolve(), arguments.port), size, arguments.missed) for size in sizes]
    if len(sizes) > 1:
        print(f"\n== {sizes[-1]} MB against {sizes[0]} MB")
        report("highest peak memory", peaks[-1] / peaks[0], " times", 1.2)
    sys.exit("\n".join(f"MISSED: {what}" for what in missed_bars) or None)


if __name__ == "__main__":
    main()
