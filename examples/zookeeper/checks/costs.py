"""What a load costs the processes of a cluster: CPU time, fsyncs, packets and system calls."""
import collections
import contextlib
import os
import pathlib
import re
import signal
import subprocess
import time
from collections.abc import Callable

from servers import Cluster

FSYNCS = ["syscalls:sys_enter_fsync", "syscalls:sys_enter_fdatasync"]
SYSTEM_CALLS = "raw_syscalls:sys_enter"


def total_cpu_seconds(cluster: Cluster) -> float:
    """This includes the threads that have ended."""
    stats = [pathlib.Path(f"/proc/{instance.process.pid}/stat").read_text() for instance in cluster.instances]
    user_and_system = [ticks for stat in stats for ticks in stat.rpartition(")")[2].split()[11:13]]
    return sum(map(int, user_and_system)) / os.sysconf("SC_CLK_TCK")


def cpu_seconds(cluster: Cluster) -> collections.Counter[str]:
    """Returns the CPU time of the running threads, by their names."""
    seconds: collections.Counter[str] = collections.Counter()
    for instance in cluster.instances:
        for thread in pathlib.Path(f"/proc/{instance.process.pid}/task").iterdir():
            with contextlib.suppress(OSError):  # the thread has ended
                nanos = int((thread / "schedstat").read_text().split()[0])
                seconds[(thread / "comm").read_text().strip()] += nanos / 1e9
    return seconds


def wait_until_idle(cluster: Cluster) -> None:
    """A compaction or a snapshot must not reach into the next load."""
    for _ in range(60):
        before = total_cpu_seconds(cluster)
        time.sleep(0.5)
        if total_cpu_seconds(cluster) - before < 0.1:
            return
    raise TimeoutError("the servers are still busy 30 s after a load")


def packets_to_peers(cluster: Cluster) -> int:
    """On loopback, each write to a socket is one packet, however many messages it has."""
    processes = [f"pid={instance.process.pid}," for instance in cluster.instances]
    for_clients = [f"{instance.address} " for instance in cluster.instances]
    sockets = subprocess.check_output(["ss", "--tcp", "--info", "--numeric", "--processes", "--oneline"], text=True)
    packets = 0
    for line in sockets.replace("]", "").splitlines():
        if any(process in line for process in processes) and not any(address in line for address in for_clients):
            packets += sum(map(int, re.findall(r"data_segs_out:(\d+)", line)))
    return packets


def count(cluster: Cluster, load: Callable[[], object]) -> dict[str, int]:
    """Runs a load under `perf`, which slows it down."""
    processes = ",".join(str(instance.process.pid) for instance in cluster.instances)
    command = ["perf", "stat", "--field-separator=,", f"--event={','.join([*FSYNCS, SYSTEM_CALLS])}", f"--pid={processes}"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as perf:
        time.sleep(1)  # it gives no sign that it has attached
        try:
            before = packets_to_peers(cluster)
            load()
            packets = packets_to_peers(cluster) - before
        finally:
            perf.send_signal(signal.SIGINT)
        output = perf.communicate()[1]
    events = {event: int(number) for number, event in re.findall(r"^(\d+),,([^,]+)", output, re.MULTILINE)}
    assert SYSTEM_CALLS in events, f"`perf` cannot count system calls. Run this as root: {output}"
    fsyncs = sum(events[event] for event in FSYNCS)
    return {"fsyncs": fsyncs, "packets to peers": packets, "system calls": events[SYSTEM_CALLS]}
