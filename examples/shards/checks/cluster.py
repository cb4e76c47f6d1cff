"""Runs two groups of three instances on loopback, and calls them as `curl -L` and an operator would."""
import http.client
import os
import pathlib
import resource
import subprocess
import sys
import time
import urllib.parse
from typing import NamedTuple

ROOT = pathlib.Path(__file__).resolve().parents[3]
sys.dont_write_bytecode = True
sys.path.append(str(ROOT / "examples/support"))
from processes import Server, free_address, wait_until

TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
MAX_REDIRECTS = 3
# What the manual asks for.
OPEN_FILES = 4096


class Response(NamedTuple):
    status: int
    text: str


def request(method: str, url: str, body: str | None = None, timeout: float = 30) -> Response:
    for _ in range(MAX_REDIRECTS + 1):
        parts = urllib.parse.urlsplit(url)
        connection = http.client.HTTPConnection(parts.netloc, timeout=timeout)
        try:
            connection.request(method, parts.path, body)
            response = connection.getresponse()
            if response.status != http.client.TEMPORARY_REDIRECT:
                return Response(response.status, response.read().decode())
            url = response.headers["Location"]
        except (OSError, http.client.HTTPException) as error:
            return Response(0, f"{url}: {error}")
        finally:
            connection.close()
    return Response(0, f"{url}: too many redirects")


class Instance:
    def __init__(self, program: pathlib.Path, data: pathlib.Path, address: str, shared: dict[str, str]) -> None:
        self.program = program
        self.data = data
        self.address = address
        self.log = data.with_suffix(".log")
        self.url = f"http://{free_address()}"
        self.variables = shared | {
            "DEVTS_BIND": address,
            "DEVTS_DATA": str(data),
            "HTTP_BIND": self.url.removeprefix("http://"),
        }
        self.server: Server | None = None
        # Whether a load balancer sends requests to it.
        self.is_in_service = False

    @property
    def process(self) -> subprocess.Popen[bytes]:
        assert self.server, f"{self.data.name} does not run"
        return self.server.process

    def start(self, shards: str, **variables: str) -> None:
        self.server = Server([str(self.program)], self.log, self.variables | {"SHARDS": shards} | variables)

    def wait_for(self, path: str, status: int) -> None:
        def responds() -> bool:
            assert self.process.poll() is None, f"{self.data.name} has exited: see {self.log}"
            return request("GET", self.url + path).status == status

        wait_until(f"{path} of {self.data.name} returns {status}", responds)

    def wait_until_ready(self) -> None:
        self.wait_for("/ready", 200)
        self.is_in_service = True

    def stop(self) -> int:
        """Returns the exit code."""
        self.is_in_service = False
        self.process.terminate()
        code = self.process.wait(timeout=60)
        self.server = None
        return code

    def kill(self) -> None:
        self.is_in_service = False
        if self.server:
            self.server.kill()
        self.server = None


class Cluster:
    """Its instances are killed at the end of a `with` block."""

    def __init__(self, programs: pathlib.Path, directory: pathlib.Path, count: int) -> None:
        resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
        self.programs = programs
        # The variables of the `devts` command.
        self.variables: dict[str, str] = {}
        addresses = [free_address() for _ in range(6)]
        shared = {"DEVTS_SEEDS": ",".join(addresses[:3]), "DEVTS_EXPECT": "3", "SHARD_COUNT": str(count)}
        self.instances = [
            Instance(programs / "devts-shards", directory / name, address, shared)
            for name, address in zip(["a1", "a2", "a3", "b1", "b2", "b3"], addresses)
        ]
        self.a, self.b = self.instances[:3], self.instances[3:]

    def start(self, *shards_of_groups: str) -> None:
        """Starts the groups on empty directories, and waits until each instance has joined with all its shards."""
        for group, shards in zip([self.a, self.b], shards_of_groups):
            for instance in group:
                instance.start(shards)
            for instance in group:
                instance.wait_for("/ready", 503)

    def create(self, *shards_of_groups: str) -> None:
        self.start(*shards_of_groups)
        self.devts("init")
        self.wait_until_healthy()

    def running(self) -> list[Instance]:
        return [instance for instance in self.instances if instance.server]

    def devts(self, command: str, *arguments: object, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Runs a `devts` command with the address of the first running instance."""
        words = [self.programs / "devts", *command.split(), self.running()[0].address, *arguments]
        variables = os.environ | self.variables
        result = subprocess.run(list(map(str, words)), env=variables, capture_output=True, text=True, timeout=120)
        assert result.returncode == 0 or not check, f"devts {command}: {result.stdout}{result.stderr}"
        return result

    def wait_until_healthy(self) -> None:
        for instance in self.running():
            instance.wait_until_ready()
            instance.wait_for("/shards", 200)
        deadline = time.monotonic() + 120
        while self.devts("store status", check=time.monotonic() > deadline).returncode != 0:
            time.sleep(0.5)

    def __enter__(self) -> "Cluster":
        return self

    def __exit__(self, *_: object) -> None:
        for instance in self.instances:
            instance.kill()


def build(*options: str) -> None:
    subprocess.run(["cargo", "build", "-p", "devts-shards", "-p", "devts-cli", *options], cwd=ROOT, check=True)
