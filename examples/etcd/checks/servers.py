"""Starts the servers under test, on loopback."""
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from typing import TypeVar

AnyServers = TypeVar("AnyServers", bound="Servers")


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def wait_until(what: str, holds: Callable[[], bool], seconds: int = 120) -> None:
    deadline = time.monotonic() + seconds
    while not holds():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.2)


def etcdctl(endpoint: str, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    command = ["etcdctl", f"--endpoints={endpoint}", *arguments]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=60)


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


class Servers:
    """The instances of one cluster. They are killed at the end of a `with` block."""

    endpoints: list[str]
    instances: list[Server]

    def wait_until_healthy(self) -> None:
        for endpoint in self.endpoints:
            wait_until(f"{endpoint} serves", lambda: etcdctl(endpoint, "get", "any key").returncode == 0)

    def __enter__(self: AnyServers) -> AnyServers:
        return self

    def __exit__(self, *_: object) -> None:
        for instance in self.instances:
            instance.kill()


class RealEtcd(Servers):
    """Instances of etcd, with its default settings."""

    def __init__(self, count: int, directory: pathlib.Path) -> None:
        self.endpoints = [free_address() for _ in range(count)]
        peers = {f"etcd-{index}": f"http://{free_address()}" for index in range(count)}
        self.instances = []
        for endpoint, (name, peer) in zip(self.endpoints, peers.items()):
            command = [
                "etcd",
                f"--name={name}",
                f"--data-dir={directory / name}",
                f"--listen-client-urls=http://{endpoint}",
                f"--advertise-client-urls=http://{endpoint}",
                f"--listen-peer-urls={peer}",
                f"--initial-advertise-peer-urls={peer}",
                f"--initial-cluster={','.join(map('='.join, peers.items()))}",
            ]
            self.instances.append(Server(command, directory / f"{name}.log"))


class Cluster(Servers):
    """Three instances of the example."""

    def __init__(self, binary: pathlib.Path, directory: pathlib.Path) -> None:
        self.endpoints = [free_address() for _ in range(3)]
        self.data = [directory / f"data-{index}" for index in range(3)]
        seeds = [free_address() for _ in range(3)]
        shared = {"DEVTS_SEEDS": ",".join(seeds), "DEVTS_EXPECT": "3"}
        self.instances = [
            Server([str(binary), endpoint], data.with_suffix(".log"), shared | {"DEVTS_BIND": seed, "DEVTS_DATA": str(data)})
            for endpoint, data, seed in zip(self.endpoints, self.data, seeds)
        ]

    def leader(self) -> int:
        rows = [etcdctl(endpoint, "endpoint", "status").stdout.split(", ") for endpoint in self.endpoints]
        return [row[4] for row in rows].index("true")

    def erase(self, index: int) -> None:
        shutil.rmtree(self.data[index])
