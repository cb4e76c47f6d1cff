#!/usr/bin/env python3
"""Sends a snapshot, a backup and a restore over a link that is cut for 5 s in every 30 s, and counts the bytes.

Needs Linux, root, `ip`, `tc` and `unshare`. Everything runs in two network namespaces of its own.
"""
import argparse
import contextlib
import json
import os
import pathlib
import subprocess
import sys
import time

sys.dont_write_bytecode = True
import bench

NEAR = "10.77.0.1"
FAR = "10.77.0.2"
NAMESPACE = f"devts-far-{os.getpid()}"
ON_FAR_SIDE = ["ip", "netns", "exec", NAMESPACE]
PERIOD = 30
CUT = 5


def run(*command, **options):
    return subprocess.run(list(map(str, command)), check=True, **options)


def set_queues(*discipline):
    run("tc", "qdisc", "replace", "dev", "near", "root", *discipline)
    run(*ON_FAR_SIDE, "tc", "qdisc", "replace", "dev", "far", "root", *discipline)


@contextlib.contextmanager
def far_side():
    run("ip", "netns", "add", NAMESPACE)
    try:
        run("ip", "link", "add", "near", "type", "veth", "peer", "name", "far", "netns", NAMESPACE)
        for prefix, device, address in ([], "near", NEAR), (ON_FAR_SIDE, "far", FAR):
            run(*prefix, "ip", "addr", "add", f"{address}/24", "dev", device)
            run(*prefix, "ip", "link", "set", device, "up")
            run(*prefix, "ip", "link", "set", "lo", "up")
        yield
    finally:
        run("ip", "netns", "delete", NAMESPACE)


def bytes_on_link():
    [link] = json.loads(run("ip", "-json", "-stats", "link", "show", "near", capture_output=True).stdout)
    return link["stats64"]["rx"]["bytes"] + link["stats64"]["tx"]["bytes"]


def over_bad_link(what, size, megabits, work):
    print(f"\n== {what}", flush=True)
    cuts = []

    def limit():
        set_queues("tbf", "rate", f"{megabits}mbit", "burst", "256kb", "latency", "100ms")

    def cut():
        set_queues("pfifo", "limit", "0")
        time.sleep(CUT)
        limit()
        cuts.append(time.monotonic())
        print(f"       {(bytes_on_link() - before) / 1e6:.0f} MB after {len(cuts)} cuts", flush=True)

    limit()
    before = bytes_on_link()
    with bench.repeating(PERIOD - CUT, cut):
        work()
    assert cuts, "the link was never cut: lower its rate"
    bench.report("sent", (bytes_on_link() - before) / size(), " times the data", 1.2)


def join(cluster, command):
    """Runs a fourth instance on the far side, until it has installed its snapshot."""
    variables = {
        "DEVTS_BIND": f"{FAR}:{cluster.port}",
        "DEVTS_SEEDS": ",".join(cluster.seeds),
        "DEVTS_EXPECT": "3",
        "DEVTS_DATA": cluster.directory / "3",
    }
    variables["DEVTS_DATA"].mkdir(exist_ok=True)
    with open(cluster.directory / "3.log", "a") as log:
        process = subprocess.Popen(ON_FAR_SIDE + command, env=bench.ENVIRONMENT | variables, stderr=log)
    cluster.processes[3] = process

    def has_installed():
        time.sleep(1)
        if "installed a snapshot" not in cluster.log(3):
            raise OSError("the new replica has installed no snapshot")

    cluster.wait_for(has_installed)
    cluster.destroy(3)


def measure(cluster, megabytes, megabits, far_programs):
    backup = cluster.directory / "backup"

    def command(*words):
        return lambda: run(*ON_FAR_SIDE, cluster.programs / "devts", *words, env=bench.ENVIRONMENT)

    print(f"Filling. The logs are in {cluster.directory}", flush=True)
    with bench.repeating(5, cluster.show_progress):
        bench.fill(cluster, megabytes)
    over_bad_link("a backup", lambda: backup.stat().st_size, megabits, command("backup", cluster.seeds[0], backup))
    size = backup.stat().st_size
    serve = [far_programs / "devts-sqlite", "serve", "127.0.0.1:80"]
    over_bad_link("a new replica", lambda: size, megabits, lambda: join(cluster, serve))
    cluster.destroy(*bench.INSTANCES)
    for index in bench.INSTANCES:
        cluster.start(index)
    for index in bench.INSTANCES:
        cluster.wait_for(lambda: cluster.request(index, "/"))
    over_bad_link("a restore on empty disks", lambda: size, megabits, command("restore", cluster.seeds[0], backup))
    cluster.wait_until_ready(*bench.INSTANCES)
    cluster.check_rows(*bench.INSTANCES)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("size", nargs="?", type=int, default=1000, help="in MB (default: 1000)")
    parser.add_argument("--rate", type=int, default=100, help="of the link in Mbit/s (default: 100)")
    parser.add_argument("--programs", type=pathlib.Path, help="use devts and devts-sqlite from this directory")
    parser.add_argument("--replica", type=pathlib.Path, help="likewise for the new replica, to mix two releases")
    parser.add_argument("--is-isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    programs = (arguments.programs or bench.build()).resolve()
    if not arguments.is_isolated:
        os.execvp("unshare", ["unshare", "--net", sys.executable, *sys.argv, "--programs", programs, "--is-isolated"])

    bench.ENVIRONMENT["DEVTS_KEYS"] = run(programs / "devts", "keygen", capture_output=True, text=True).stdout.strip()
    cluster = bench.Cluster(programs, 4101, NEAR)
    try:
        with far_side():
            measure(cluster, arguments.size, arguments.rate, (arguments.replica or programs).resolve())
    finally:
        cluster.destroy(*bench.INSTANCES, 3)
        (cluster.directory / "backup").unlink(missing_ok=True)
    sys.exit("\n".join(f"MISSED: {what}" for what in bench.missed_bars) or None)


if __name__ == "__main__":
    main()
