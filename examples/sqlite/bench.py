#!/usr/bin/env python3
"""Measures memory, restarts and catching up, with three processes of this example. Needs Linux and `ss`.

Other scenarios measure how the store finds a replica that differs or hangs.

The data is in a temporary directory (see TMPDIR), and needs up to eight times the largest size.
"""
import argparse
import contextlib
import http.client
import json
import os
import pathlib
import random
import re
import shutil
import sqlite3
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
DEFAULT_SIZES = {
    "recovery": [500, 5000],
    "changed-row": [100],
    "comparison": [5000],
    "unreadable": [50],
    "churn": [10],
    "hung-disk": [10],
    "hung-engine": [10],
}
FAILURES = (OSError, http.client.HTTPException)
# Settings for a real cluster must not reach the processes of the benchmark.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("DEVTS_")}
ENVIRONMENT["RUST_LOG"] = "info,devts_sqlite=debug"  # the scenarios read the logs
ENVIRONMENT["PAGE_TOKEN"] = os.urandom(16).hex()
LIVE_DATA = f"/page/live?token={ENVIRONMENT['PAGE_TOKEN']}"
HUNG_DISK_TOOLS = ["mkfs.ext4", "mount", "umount", "fsfreeze"]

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
    def __init__(self, programs, port, host="127.0.0.1"):
        self.programs = programs
        self.port = port
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="devts-sqlite-"))
        self.seeds = [f"{host}:{port + 3 + index}" for index in INSTANCES]
        self.processes = {}
        self.rows = 0
        self.peak = 0

    def start(self, index, programs=None, **variables):
        variables |= ENVIRONMENT | {
            "DEVTS_BIND": self.seeds[index],
            "DEVTS_SEEDS": ",".join(self.seeds),
            "DEVTS_EXPECT": "3",
            "DEVTS_DATA": self.directory / str(index),
        }
        variables["DEVTS_DATA"].mkdir(parents=True, exist_ok=True)  # an instance with a key needs it
        command = [(programs or self.programs) / "devts-sqlite", "serve", f"127.0.0.1:{self.port + index}"]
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

    def request(self, index, path, body=None, timeout=300):
        connection = http.client.HTTPConnection("127.0.0.1", self.port + index, timeout=timeout)
        with contextlib.closing(connection):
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

    def wait_for(self, probe, timeout=TIMEOUT):
        """Returns the result of the first call of `probe` that succeeds."""
        deadline = time.monotonic() + timeout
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
        events = dict(re.findall(r"event: (\w+)\ndata: (.*)", self.request(0, LIVE_DATA)))
        addresses = {member["id"]: member["address"] for member in json.loads(events["members"])["members"]}
        for node in json.loads(events["store"])["nodes"]:
            if node["knows"] and node["knows"]["leads"]:
                return self.seeds.index(addresses[node["id"]])
        raise OSError("there is no leader")

    def log(self, index):
        return (self.directory / f"{index}.log").read_text()

    def scans(self, index):
        """Returns the bytes and the seconds of each complete scan for a comparison."""
        found = re.findall(r"read (\d+) bytes for a comparison in ([\d.]+) s", self.log(index))
        return [(int(size), float(seconds)) for size, seconds in found]

    def wait_for_comparison(self, min_bytes=0):
        """Waits until every instance has completed another scan, and returns the seconds of the slowest."""
        earlier = [len(self.scans(index)) for index in INSTANCES]

        def duration(index):
            time.sleep(0.2)
            for size, seconds in self.scans(index)[earlier[index] :]:
                if size >= min_bytes:
                    return seconds
            raise OSError(f"instance {index} has completed no scan")

        slowest = max(self.wait_for(lambda: duration(index), timeout=3600) for index in INSTANCES)
        time.sleep(5)  # the instances exchange their hashes
        return slowest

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

    def create(self):
        """Runs `devts init`, which only a cluster with a key needs."""
        for index in INSTANCES:
            self.wait_for(lambda: self.request(index, "/"))
        subprocess.run([self.programs / "devts", "init", self.seeds[0]], env=ENVIRONMENT, check=True)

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
    if "DEVTS_KEYS" in ENVIRONMENT:
        cluster.create()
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
        time.sleep(11)  # includes the checkpoint that the snapshot has held back
    report(f"failures in {len(waits)} writes", len(errors), "", 0)
    report("slowest write", max(waits), " s", 1)
    cluster.check_rows(replaced)


def restore(cluster):
    cluster.destroy(*INSTANCES)
    for index in INSTANCES:
        cluster.start(index)
    cluster.wait_until_ready(*INSTANCES)  # without a key, the instances create an empty cluster
    cluster.run_cli("restore")
    cluster.wait_until_ready(*INSTANCES)
    cluster.check_rows(*INSTANCES)


def light_writes(cluster):
    """Writes to a random instance ten times a second, and ignores failures."""

    def write():
        with contextlib.suppress(*FAILURES):
            body = json.dumps(["INSERT INTO data (value) VALUES (random() || datetime())"])
            cluster.request(random.choice(INSTANCES), "/db/execute", body, timeout=1)

    return repeating(0.1, write)


def change_row(cluster):
    changed = cluster.wait_for(cluster.leader)
    files = cluster.directory / str(changed) / "sqlite"
    with light_writes(cluster):
        [path] = files.glob("*.db")
        with contextlib.closing(sqlite3.connect(path)) as database, database:
            update = "UPDATE data SET value = 'changed' WHERE id = ?"
            assert database.execute(update, [cluster.rows // 2]).rowcount == 1
        started = time.monotonic()
        cluster.processes[changed].wait(TIMEOUT)
        report("the changed replica stops after", time.monotonic() - started, " s", 300)
        assert "A majority serves another state" in cluster.log(changed)
        cluster.kill(changed)
        time.sleep(10)
        cluster.wait_until_ready(*cluster.processes)  # fails if another instance has stopped
    shutil.rmtree(files)
    cluster.start(changed)
    cluster.wait_until_ready(changed)
    assert cluster.sql(changed, "query", "SELECT count(*) FROM data WHERE value = 'changed'") == [[0]]


def compare_under_writes(cluster, megabytes):
    rows = 100
    sql = "INSERT INTO data (value) VALUES " + ",".join(["(?)"] * rows)
    values = [os.urandom(ROW_BYTES // 2).hex() for _ in range(rows)]
    waits = []
    started = time.monotonic()

    def write():
        """Keeps a schedule of 2 MB/s, so it catches up after a slow write."""
        time.sleep(max(0, started + len(waits) * rows * ROW_BYTES / 2e6 - time.monotonic()))
        sent = time.monotonic()
        cluster.sql(len(waits) % 3, "execute", sql, *values)
        waits.append(time.monotonic() - sent)

    with repeating(0, write):
        seconds = cluster.wait_for_comparison(min_bytes=megabytes * 10**6)
        scanned = len(waits)
        report("a comparison is complete after", time.monotonic() - started, " s", 3600)
        time.sleep(20)  # includes the checkpoint that the scan has held back
    rate = len(waits) * rows * ROW_BYTES / 1e6 / (time.monotonic() - started)
    print(f"       the slowest scan took {seconds} s, under {rate:.1f} MB/s of writes")
    report("shortfall of the writes", max(0, 2 - rate), " MB/s", 0.1)
    report("slowest write", max(waits), " s", 1)
    print(f"       that was write {waits.index(max(waits))}, and the comparison was complete at write {scanned}")
    report_alarms(cluster)


def damage_file(cluster):
    """Overwrites pages of one replica that no write touches, so that only its comparisons fail."""
    damaged = (cluster.wait_for(cluster.leader) + 1) % 3
    cluster.kill(damaged)
    [path] = (cluster.directory / str(damaged) / "sqlite").glob("*.db")
    with open(path, "r+b") as file:
        file.seek(2**20)
        file.write(bytes(2**16))
    cluster.start(damaged)
    started = time.monotonic()

    def find_alarm():
        time.sleep(1)
        if not (alarm := re.search("no comparison of the replicas has completed.*", cluster.log(damaged))):
            raise OSError("there is no alarm")
        return alarm[0]

    with light_writes(cluster):
        print("      ", cluster.wait_for(find_alarm))
    report("the alarm is raised after", time.monotonic() - started, " s", 900)


def churn(cluster, kills, previous):
    """With the programs of a `previous` release, each instance restarts with either release."""

    def check_voters(index):
        if cluster.request(index, LIVE_DATA).count('"votes":true,"voters":3') != 3:
            raise OSError("not all instances vote")

    def restart_with(index, programs):
        (outdated.add if programs else outdated.discard)(index)
        cluster.start(index, programs)
        cluster.wait_until_ready(*INSTANCES)
        cluster.wait_for(lambda: check_voters(index))  # until then, no other disk may be lost

    outdated = set()
    with light_writes(cluster):
        for number in range(1, kills + 1):
            victim = random.choice(INSTANCES)
            data = cluster.directory / str(victim)
            cluster.kill(victim)
            if lost := random.choice([None, None, data / "sqlite", data]):
                shutil.rmtree(lost)
            restart_with(victim, random.choice([None, previous]))
            time.sleep(random.random())
            if number % 20 == 0 or number == kills:
                for index in sorted(outdated):
                    cluster.kill(index)
                    restart_with(index, None)
                cluster.wait_for_comparison()
                print(f"       compared after {number} kills", flush=True)
    cluster.wait_until_ready(*INSTANCES)
    report_alarms(cluster)


def report_alarms(cluster):
    report("false alarms", sum(cluster.log(index).count("different states") for index in INSTANCES), "", 0)


@contextlib.contextmanager
def own_disk(cluster, index, megabytes, subdirectory):
    """Mounts a new file system in the data directory of an instance."""
    image = cluster.directory / "disk.img"
    directory = cluster.directory / str(index) / subdirectory
    directory.mkdir(parents=True)
    with open(image, "wb") as file:
        file.truncate((8 * megabytes + 1000) * 10**6)
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(image.unlink)
        subprocess.run(["mkfs.ext4", "-q", image], check=True)
        subprocess.run(["mount", "-o", "loop", image, directory], check=True)
        cleanup.callback(subprocess.run, ["umount", directory], check=True)
        cleanup.callback(cluster.kill, index)
        yield directory


def hang_disk(cluster, megabytes, subdirectory):
    hung = 2

    def check_not_ready():
        try:
            cluster.request(hung, "/readyz", timeout=1)
        except FAILURES as reason:
            return reason
        raise OSError("the instance with the hung disk is still ready")

    with own_disk(cluster, hung, megabytes, subdirectory) as directory:
        fill(cluster, megabytes)
        with light_writes(cluster):
            assert directory.is_mount()
            subprocess.run(["fsfreeze", "--freeze", directory], check=True)
            try:
                started = time.monotonic()
                print("      ", cluster.wait_for(check_not_ready, timeout=300))
                report("readiness fails after", time.monotonic() - started, " s", 15)
                cluster.wait_until_ready(0, 1)
            finally:
                subprocess.run(["fsfreeze", "--unfreeze", directory], check=True)
            started = time.monotonic()
            cluster.wait_until_ready(*INSTANCES)
            print(f"       ready again after {time.monotonic() - started:.1f} s")


def steps_of(cluster, megabytes, arguments):
    filling = {"filling": lambda: fill(cluster, megabytes)}
    missed = arguments.missed
    kills = arguments.kills
    match arguments.scenario:
        case "changed-row":
            return filling | {"one row of the leader is changed by hand": lambda: change_row(cluster)}
        case "comparison":
            return filling | {"a comparison under writes": lambda: compare_under_writes(cluster, megabytes)}
        case "unreadable":
            return filling | {"the comparisons of one replica fail": lambda: damage_file(cluster)}
        case "churn":
            return filling | {f"{kills} kills of healthy replicas": lambda: churn(cluster, kills, arguments.previous)}
        case "hung-disk":
            return {"one disk hangs": lambda: hang_disk(cluster, megabytes, ".")}
        case "hung-engine":
            return {"one engine hangs, but not its Raft log": lambda: hang_disk(cluster, megabytes, "sqlite")}
    return filling | {
        "restarts after kill -9": lambda: restart(cluster),
        f"a follower misses {missed} MB": lambda: catch_up(cluster, missed),
        "a new replica joins under writes": lambda: replace_under_writes(cluster),
        "a backup": lambda: cluster.run_cli("backup"),
        "its restore on empty disks": lambda: restore(cluster),
    }


def measure(cluster, megabytes, arguments):
    """Runs all steps of the scenario, and returns the highest peak memory of any process."""
    print(f"The logs are in {cluster.directory}, and stay there after an error or a missed bar.")
    try:
        for name, step in steps_of(cluster, megabytes, arguments).items():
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


def build():
    """Returns the directory of the programs."""
    subprocess.run(["cargo", "build", "--release", "-p", "devts-sqlite", "-p", "devts-cli"], cwd=ROOT, check=True)
    return ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "release"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sizes", nargs="*", type=int, help="in MB (default: 500 5000, or the scenario's own)")
    parser.add_argument("--scenario", choices=DEFAULT_SIZES, default="recovery", help="(default: recovery)")
    parser.add_argument("--kills", type=int, default=200, help="in the scenario churn (default: 200)")
    parser.add_argument("--missed", type=int, default=100, help="the MB that a follower misses (default: 100)")
    parser.add_argument("--port", type=int, default=4101, help="the first of six ports (default: 4101)")
    parser.add_argument("--programs", type=pathlib.Path, help="use devts and devts-sqlite from this directory")
    parser.add_argument("--previous", type=pathlib.Path, help="in churn, also run devts-sqlite from this directory")
    arguments = parser.parse_args()

    if arguments.scenario.startswith("hung-"):
        if os.geteuid() != 0 or not os.path.exists("/dev/loop-control") or not all(map(shutil.which, HUNG_DISK_TOOLS)):
            return print(f"SKIPPED: a hung disk needs root, loop devices, and {', '.join(HUNG_DISK_TOOLS)}")
    programs = arguments.programs or build()
    sizes = sorted(arguments.sizes or DEFAULT_SIZES[arguments.scenario])
    peaks = [measure(Cluster(programs.resolve(), arguments.port), size, arguments) for size in sizes]
    if len(sizes) > 1:
        print(f"\n== {sizes[-1]} MB against {sizes[0]} MB")
        report("highest peak memory", peaks[-1] / peaks[0], " times", 1.2)
    sys.exit("\n".join(f"MISSED: {what}" for what in missed_bars) or None)


if __name__ == "__main__":
    main()
