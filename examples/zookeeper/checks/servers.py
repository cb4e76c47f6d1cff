"""Starts three instances of the example, or of ZooKeeper as the control."""
import pathlib
import shutil
import socket
import subprocess
import sys
from typing import TypeVar

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "support"))
from processes import Server, free_address, wait_until

EXAMPLE = pathlib.Path(__file__).resolve().parent.parent
PROGRAMS = EXAMPLE / "target/release"
# Where Debian's package `zookeeper` puts it.
CLASSPATH = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar"

AnyCluster = TypeVar("AnyCluster", bound="Cluster")


def build() -> None:
    command = ["cargo", "build", "--quiet", "--locked", "--release", "--target-dir=target", "--bins", "--examples"]
    subprocess.run(command, cwd=EXAMPLE, check=True)


def connect(address: str) -> socket.socket:
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), timeout=20)


class Instance(Server):
    def __init__(self, address: str, data: pathlib.Path, command: list[str], variables: dict[str, str]) -> None:
        super().__init__(command, data.with_suffix(".log"), variables)
        self.address = address
        self.data = data

    @property
    def running(self) -> bool:
        return self.process.poll() is None

    def status(self) -> dict[str, str]:
        """Returns the fields of the four-letter word `srvr`, or none if the instance does not serve."""
        try:
            with connect(self.address) as connection:
                connection.sendall(b"srvr\n")
                lines = connection.makefile().read().splitlines()
        except OSError:
            return {}
        return dict(line.split(": ", 1) for line in lines if ": " in line)

    def mebibytes(self, field: str = "VmRSS") -> float:
        lines = pathlib.Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(field)) / 1024

    def erase(self) -> None:
        """Removes the data, apart from the id that ZooKeeper needs to start."""
        for path in self.data.iterdir():
            if path.is_dir():
                shutil.rmtree(path)
            elif path.name != "myid":
                path.unlink()


class Cluster:
    """Three instances. They are killed at the end of a `with` block."""

    instances: list[Instance]

    @property
    def hosts(self) -> str:
        return ",".join(instance.address for instance in self.instances)

    def leader(self) -> Instance:
        """Waits until all running instances serve."""
        running = [instance for instance in self.instances if instance.running]
        modes: list[str | None] = []

        def all_serve() -> bool:
            modes[:] = [instance.status().get("Mode") for instance in running]
            return modes.count("leader") == 1 and None not in modes

        wait_until("all instances serve", all_serve)
        return running[modes.index("leader")]

    def followers(self) -> list[Instance]:
        leader = self.leader()
        return [instance for instance in self.instances if instance is not leader]

    def kill(self) -> None:
        for instance in self.instances:
            instance.kill()

    def __enter__(self: AnyCluster) -> AnyCluster:
        try:
            self.leader()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()


class Example(Cluster):
    def __init__(self, directory: pathlib.Path, program: pathlib.Path = PROGRAMS / "devts-zookeeper") -> None:
        seeds = [free_address() for _ in range(3)]
        shared = {"DEVTS_SEEDS": ",".join(seeds), "DEVTS_EXPECT": "3"}
        self.instances = []
        for index, seed in enumerate(seeds):
            address = free_address()
            data = directory / f"example-{index}"
            variables = shared | {"DEVTS_BIND": seed, "DEVTS_DATA": str(data)}
            self.instances.append(Instance(address, data, [str(program), address], variables))


class ZooKeeper(Cluster):
    """It has the settings of its sample configuration, which include fsync, and the heap of `zkServer.sh`."""

    def __init__(self, directory: pathlib.Path) -> None:
        peers = [f"server.{index}={free_address()}:{free_address().split(':')[1]}" for index in [1, 2, 3]]
        self.instances = []
        for index in [1, 2, 3]:
            address = free_address()
            data = directory / f"zookeeper-{index}"
            data.mkdir()
            (data / "myid").write_text(str(index))
            settings = ["tickTime=2000", "initLimit=10", "syncLimit=5", "admin.enableServer=false", *peers]
            settings += ["4lw.commands.whitelist=*", f"dataDir={data}", "clientPortAddress=127.0.0.1"]
            config = data.with_suffix(".cfg")
            config.write_text("\n".join([*settings, f"clientPort={address.split(':')[1]}\n"]))
            command = ["java", "-Xmx1000m", "-Dfile.encoding=UTF-8", "-cp", CLASSPATH]
            command += ["org.apache.zookeeper.server.quorum.QuorumPeerMain", str(config)]
            self.instances.append(Instance(address, data, command, {}))
