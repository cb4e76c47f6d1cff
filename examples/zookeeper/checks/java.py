"""Compares what the Java client gets from the example and from ZooKeeper, through `zkCli.sh`."""
import difflib
import os
import pathlib
import re
import subprocess

from kazoo.security import make_digest_acl

from faults import start_client
from servers import Cluster, ZooKeeper, wait_until

ZK_CLI = "/usr/share/zookeeper/bin/zkCli.sh"
# `stat` of an unreadable znode is left to `permissions.py`, because ZooKeeper refuses it only since 3.8.4.
COMMANDS = """
ls /
ls /zookeeper
create /tea green
create /tea black
create /none/child
create /null
get /null
get -s /tea
set /tea white
set -v 0 /tea stale
set -s -v 1 /tea grün
get -s /tea
create -s /tea/cup- one
create -e /tea/pot
create /tea/pot/lid
delete /tea/cup-0000000000
create -s -e /tea/cup- two
ls -s /tea
stat /tea/pot
delete /tea
delete -v 3 /tea/pot
delete /none
delete /zookeeper
stat /none
sync /tea
ls -R /tea
create /private secret auth::cdrwa
create /private secret digest:ann:cdrwa
create /private secret world:everyone:r
addauth digest ann:password
create /private secret auth::cdrwa
getAcl -s /private
get /private
create /private/open
create /public text world:anyone:r,auth::w
getAcl /public
set /public changed
setAcl /public world:anyone:cdrwa
create /public/child
setAcl -v 1 /private world:anyone:r
setAcl -s -v 0 /private digest:bob:4Tu1ZtPYAxzK0Kh0vWkXXx1b1Ws=:cdrwa
get /private
ls /private
getAcl /private
set /private other
get /private/open
delete /private/open
deleteall /tea
ls -s /
""".strip().splitlines()
# The watches on the first four znodes miss their change, and the others see it after the reconnect.
WATCHES = ["get -w /set", "get -w /deleted", "stat -w /created", "ls -w /parent"]
WATCHES += [f"{watch}-later" for watch in WATCHES] + ["get -w /unchanged", "ls -w /unchanged", "stat -w /unreadable"]


class Shell:
    """A running `zkCli.sh`."""

    def __init__(self, address: str, output: pathlib.Path) -> None:
        self.output = output
        self.marks = 0
        variables = os.environ | {"LC_ALL": "C.UTF-8"}
        with output.open("w") as file:
            command = [ZK_CLI, "-server", address]
            self.process = subprocess.Popen(command, env=variables, stdin=subprocess.PIPE, stdout=file, stderr=file)
        self.wait_for("state:SyncConnected type:None")

    def wait_for(self, text: str, count: int = 1) -> None:
        wait_until(f"{self.output} has {text!r}", lambda: self.output.read_text().count(text) >= count, seconds=60)

    def run(self, commands: list[str]) -> None:
        """Returns once the commands have run, which the error for a last one shows."""
        self.marks += 1
        assert self.process.stdin
        self.process.stdin.write("\n".join([*commands, f"get /mark-{self.marks}\n"]).encode())
        self.process.stdin.flush()
        self.wait_for(f"Node does not exist: /mark-{self.marks}")

    def lines(self) -> list[str]:
        """Returns the output, without the values that differ between any two clusters."""
        text = self.output.read_text().partition("state:SyncConnected type:None")[2]
        return re.sub(r"([cmp]Zxid|[cm]time|ephemeralOwner) = (?!0x0\n).*", r"\1 = ...", text).splitlines()

    def __enter__(self) -> "Shell":
        return self

    def __exit__(self, *_: object) -> None:
        self.process.communicate(b"quit\n", timeout=60)


def answers(cluster: Cluster, output: pathlib.Path) -> list[str]:
    with Shell(cluster.hosts, output) as shell:
        shell.run(COMMANDS)
        return shell.lines()


def notifications_across_a_reconnect(cluster: Cluster, output: pathlib.Path) -> list[str]:
    instance, other = cluster.followers()
    writer = start_client(other.address)

    def change(suffix: str) -> None:
        writer.set(f"/set{suffix}", b"new")
        writer.delete(f"/deleted{suffix}")
        writer.create(f"/created{suffix}")
        writer.create(f"/parent{suffix}/child")

    for path in ["/set", "/deleted", "/parent", "/set-later", "/deleted-later", "/parent-later", "/unchanged"]:
        writer.create(path)
    with Shell(instance.address, output) as shell:
        shell.run(WATCHES)
        instance.kill()
        change("")
        instance.start()
        shell.wait_for("state:SyncConnected type:None", count=2)
        shell.run([])
        change("-later")
        writer.set("/set", b"its watch has fired")
        writer.create("/unreadable", acl=[make_digest_acl("ann", "password", all=True)])
        writer.create("/last")
        shell.run(["sync /", "get -w /last", "delete /last"])
        shell.wait_for("path:/last")
        writer.stop()
        return sorted(re.findall(r"type:Node\w+ path:[/\w-]+", output.read_text()))


def check(cluster: Cluster, directory: pathlib.Path) -> None:
    (directory / "control").mkdir()
    with ZooKeeper(directory / "control") as control:
        for scenario in [answers, notifications_across_a_reconnect]:
            expected = scenario(control, directory / f"control/{scenario.__name__}.txt")
            actual = scenario(cluster, directory / f"{scenario.__name__}.txt")
            difference = "\n".join(difflib.unified_diff(expected, actual, "ZooKeeper", "example", lineterm=""))
            assert len(expected) > 8 and not difference, difference or expected
            print(f"{scenario.__name__}: the same {len(expected)} lines")
