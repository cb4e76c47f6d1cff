"""Runs the servers that the checks of the examples `etcd`, `shards` and `zookeeper` test, on loopback."""
import contextlib
import os
import pathlib
import random
import signal
import socket
import subprocess
import time
from collections.abc import Callable

# Above those of `devts-harness`, and below those of outgoing connections. Either could otherwise take the port of a
# server while it restarts.
PORTS = random.sample(range(30_000, 32_700), 2_700)


def free_address() -> str:
    """Never returns the same address twice."""
    while True:
        port = PORTS.pop()
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return f"127.0.0.1:{port}"


def wait_until(what: str, holds: Callable[[], bool], seconds: int = 120) -> None:
    deadline = time.monotonic() + seconds
    while not holds():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.2)


class Server:
    """A process whose output goes to a file. It is killed at the end of a `with` block."""

    def __init__(self, command: list[str], log: pathlib.Path, variables: dict[str, str] | None = None) -> None:
        self.command = command
        self.log = log
        self.variables = os.environ | (variables or {})
        self.start()

    def start(self) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.command, env=self.variables, stdout=log, stderr=log)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def freeze(self, seconds: float) -> None:
        self.process.send_signal(signal.SIGSTOP)
        time.sleep(seconds)
        self.process.send_signal(signal.SIGCONT)

    def __enter__(self) -> "Server":
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
