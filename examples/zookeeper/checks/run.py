#!/usr/bin/env python3
"""Tests the example with outside programs: `checks/run.py [--control] [CHECK...]`.

The checks are kazoo, faults, java, order, sessions, permissions, limits and idle. With `--control`, ZooKeeper is tested
instead. They need Debian's package `zookeeper`, and those in `requirements.txt`. `.ci/release zookeeper` installs them.
"""
import multiprocessing
import os
import pathlib
import shutil
import sys
import tempfile
import traceback

import faults
import idle
import java
import kazoo_tests
import limits
import order
import permissions
import sessions
from servers import Example, ZooKeeper, build

CHECKS = {
    "kazoo": kazoo_tests.check,
    "faults": faults.check,
    "java": java.check,
    "order": order.check,
    "sessions": sessions.check,
    "permissions": permissions.check,
    "limits": limits.check,
    "idle": idle.check,
}
# `java` starts its own ZooKeeper, and the other checks demand more than ZooKeeper promises.
FOR_THE_CONTROL = ["kazoo", "order"]


def run(name: str, is_control: bool) -> None:
    """Runs in a process of its own, because some of kazoo's tests leave threads behind that never stop."""
    status = 1
    try:
        directory = pathlib.Path(tempfile.mkdtemp(prefix=f"devts-zookeeper-{name}-"))
        print(f"-- {name}: the logs are in {directory} until the check has passed", flush=True)
        with (ZooKeeper if is_control else Example)(directory) as cluster:
            CHECKS[name](cluster, directory)
        shutil.rmtree(directory)
        status = 0
    except BaseException:
        traceback.print_exc()
    sys.stdout.flush()
    os._exit(status)


def main(arguments: list[str]) -> None:
    is_control = "--control" in arguments
    names = [argument for argument in arguments if argument != "--control"]
    if not set(names) <= set(CHECKS):
        sys.exit(__doc__)
    build()
    failed = []
    for name in names or (FOR_THE_CONTROL if is_control else CHECKS):
        process = multiprocessing.Process(target=run, args=(name, is_control))
        process.start()
        process.join()
        if process.exitcode != 0:
            failed.append(name)
    if failed:
        sys.exit(f"FAILED: {', '.join(failed)}")


if __name__ == "__main__":
    main(sys.argv[1:])
