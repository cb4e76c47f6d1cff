"""Starts the servers under test, on loopback."""
import pathlib
import shutil
import subprocess
import sys
from typing import TypeVar

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "support"))
from processes import Server, free_address, wait_until

AnyServers = TypeVar("AnyServers", bound="Servers")


def etcdctl(endpoint: str, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    command = ["etcdctl", f"--endpoints={endpoint}", *arguments]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=60)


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
