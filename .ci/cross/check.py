#!/usr/bin/env python3
"""Runs one check on the programs that `build.py` has built.

    .ci/cross/check.py readme|failover|stops TARGET
    .ci/cross/check.py trace|mixed TARGET TARGET TARGET"""
import contextlib
import pathlib
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Iterator

sys.dont_write_bytecode = True
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from program import CLOSE, CTRL_BREAK, CTRL_C, SHUTDOWN, Program, run
from support.readme import PROGRAMS


def check_readme(directory: pathlib.Path, target: str) -> None:
    """Each program starts, then again after a stop, and again after a kill. The counter must continue its numbers."""
    for name, arguments, first_line in PROGRAMS:
        (directory / name).mkdir()
        for start in (1, 2, 3):
            with Program(target, name, arguments, directory / name) as program:
                print(f"{name}: {program.wait_for(first_line.replace('number 1', f'number {start}'))}")
                if start != 2:
                    program.request_stop()
                    program.wait()


def check_failover(directory: pathlib.Path, target: str) -> None:
    for runtime in ("tokio", "smol"):
        print(run(target, "devts-failover", ["--once"], directory, DEVTS_RUNTIME=runtime))


def check_stops(directory: pathlib.Path, target: str) -> None:
    # The mode of `stops.rs`, the events, the exit status, and whether the node stops gracefully.
    cases = [
        *(("runs", [event], 0, True) for event in (CTRL_C, CTRL_BREAK, CLOSE, SHUTDOWN)),
        *(("starts", [event], 0, True) for event in (CTRL_BREAK, CLOSE, SHUTDOWN)),
        ("sleeps", [CLOSE], 143, True),
        ("drains", [CLOSE], 0, True),
        ("drains", [CTRL_C, SHUTDOWN], 0, True),
        ("drains", [CTRL_C, CTRL_C], 130, False),
        ("blocks", [CTRL_C, CTRL_C], 130, False),
        ("blocks", [CTRL_C, CTRL_BREAK], 143, False),
    ]
    for runtime in ("tokio", "smol"):
        for mode, events, status, is_graceful in cases:
            with Program(target, "stops", [runtime, mode], directory) as program:
                program.wait_for("waiting")
                for event in events:
                    program.send(event)
                    time.sleep(1)  # signals in quick succession count as one
                output = program.wait(status)
                if ("node stops" in output) != is_graceful:
                    raise program.fail(f"has stopped in the wrong way after {events}")
            print(f"{runtime}, {mode}, events {events}: status {status}")


def check_trace(directory: pathlib.Path, *targets: str) -> None:
    traces = set()
    for target in targets:
        with Program(target, "trace", [], directory, DEVTS_SEED="7") as program:
            program.wait()
            traces.add(trace := program.wait_for("jobs, trace"))
        print(f"{target}: {trace}")
    if len(traces) != 1:
        raise SystemExit("FAILED: the traces differ")


def free_addresses(count: int) -> list[str]:
    with contextlib.ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{listener.getsockname()[1]}" for listener in listeners]


@contextlib.contextmanager
def counters(directory: pathlib.Path, targets: list[str], addresses: list[str], first: int) -> Iterator[None]:
    """Runs the README's counter as a cluster, whose instances must get the numbers from `first` on.

    The first start has no key, and so needs no `devts init`. The counter makes its call at once, and that call would time
    out before an emulated command has created the cluster.
    """
    cluster = {"DEVTS_SEEDS": ",".join(addresses), "DEVTS_EXPECT": str(len(addresses))}
    if first > 1:
        cluster["DEVTS_KEY_FILE"] = "keys"
    with contextlib.ExitStack() as stack:
        programs = []
        for target, address in zip(targets, addresses, strict=True):
            data = directory / address.replace(":", "-")
            data.mkdir(exist_ok=True)  # an instance with a key needs it
            instance = {"DEVTS_BIND": address, "DEVTS_DATA": data_path(target, data)}
            programs.append(stack.enter_context(Program(target, "counter", [], directory, **cluster, **instance)))
        numbers = [int(program.wait_for("got number").split()[-1]) for program in programs]
        print(", ".join(f"{target} got {number}" for target, number in zip(targets, numbers)))
        if sorted(numbers) != list(range(first, first + len(targets))):
            raise SystemExit(f"FAILED: the numbers should start at {first}")
        yield


def data_path(target: str, path: pathlib.Path) -> str:
    return f"Z:{path}" if "windows" in target else str(path)


def check_mixed(directory: pathlib.Path, *platforms: str) -> None:
    """The platforms move from directory to directory, until each has opened the files of both others."""
    run(platforms[0], "devts", ["keygen", "keys"], directory)
    devts = lambda target, *arguments: run(target, "devts", arguments, directory)
    addresses = free_addresses(3)
    for turn, shift in enumerate([0, 1, 2, 1, 0]):
        targets = [*platforms[shift:], *platforms[:shift]]
        with counters(directory, targets, addresses, first=1 + 3 * turn):
            if turn == 4:
                for target, address in zip(targets, addresses):
                    devts(target, "backup", address, f"{target}.backup", "--key", "keys")
    for writer in platforms:
        for reader in (platform for platform in platforms if platform != writer):
            address = free_addresses(1)
            with counters(directory, [reader], address, first=1):
                print(f"{reader} restores the backup of {writer}")
                devts(reader, "restore", address[0], f"{writer}.backup", "--replace")
            with counters(directory, [reader], address, first=16):
                pass


CHECKS: dict[str, Callable[..., None]] = {
    "readme": check_readme,
    "failover": check_failover,
    "stops": check_stops,
    "trace": check_trace,
    "mixed": check_mixed,
}

if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        CHECKS[sys.argv[1]](pathlib.Path(scratch), *sys.argv[2:])
