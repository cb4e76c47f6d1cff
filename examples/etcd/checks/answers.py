"""Gives `etcdctl` the same commands for a real etcd and for the example, and compares its output."""
import json
import pathlib
import shlex
import subprocess
import time

from servers import Cluster, RealEtcd, etcdctl

# `LEASE` stands for the id of the last lease that was granted. After `<` follow the lines of a transaction.
# No watch starts exactly at the compacted revision, because etcd 3.4 loses a deletion there.
COMMANDS = """
get missing
put a 1
put a 2 --prev-kv
put b/1 x
put b/2 z
put b/3 y
put b/1 w
put c ünïcödé
put '' empty
get a
get a --rev=2
get a --rev=99
get b/ --prefix
get b/ --prefix --rev=5
get b/ --prefix --limit=2
get b/ --prefix --keys-only
get b/ --prefix --order=DESCEND
get b/ --prefix --sort-by=VALUE
get b/ --prefix --sort-by=MODIFY --order=DESCEND --limit=1
get b/ --prefix --sort-by=CREATE --order=ASCEND
get b/ --prefix --sort-by=VERSION --order=DESCEND --limit=1
get b/2 --from-key
get '' --prefix
get a b/3
get b/3 a
get a --consistency=s
put a --ignore-value
put missing --ignore-value
del missing
del b/2 --prev-kv
get b/ --prefix --rev=9
del b/ --prefix --prev-kv
put b/1 again
get b/ --prefix --rev=10
txn < value("a") = "2" | | put a 3 | get a | del c | | get c |
txn < value("a") = "2" | | put a 4 | | get a |
txn < mod("a") > "1" | version("a") < "9" | | put d 1 | put e 1 | | |
txn < create("new") = "0" | | put new 1 | | get new |
txn < create("new") = "0" | | put new 2 | | get new |
txn < value("missing") != "x" | | put f 1 | | put f 2 |
txn < | put g 1 | get a --rev=99 | | |
txn < | put g 1 | put g 2 | | |
txn < | del g | put g 2 | | |
get g
get b/ --prefix --rev=6 --limit=1
watch a --rev=1
watch b/ --prefix --rev=5 --prev-kv
watch a e --rev=12
compaction 10
compaction 10
compaction 99
get a --rev=9
get b/ --prefix --rev=10
watch b/ --prefix --rev=11
watch a --rev=2
lease grant 100
put leased 1 --lease=LEASE
put leased 2 --ignore-lease
put moved 1 --lease=LEASE
put moved 2
lease timetolive LEASE --keys
lease keep-alive LEASE --once
lease list
lease revoke LEASE
lease revoke LEASE
lease timetolive LEASE
put orphan 1 --lease=LEASE
get '' --prefix
lock mutex echo locked
lease grant 1
put brief 1 --lease=LEASE
sleep 5
get brief
""".strip().splitlines()

# These name the server, or depend on the moment of the call.
IGNORED = {"cluster_id", "member_id", "raft_term", "ttl"}


class Session:
    def __init__(self, endpoints: list[str]) -> None:
        self.endpoints = endpoints
        self.lease = 0

    def answer(self, line: str, number: int) -> object:
        command, _, transaction = line.partition(" < ")
        arguments = shlex.split(command.replace("LEASE", f"{self.lease:x}"))
        endpoint = self.endpoints[number % len(self.endpoints)]
        if arguments[0] == "sleep":
            return time.sleep(int(arguments[1]))
        if arguments[0] == "watch":
            return watch(endpoint, arguments)
        if "--consistency=s" in arguments:
            etcdctl(endpoint, "get", "any key")  # lets this instance catch up
        stdin = "".join(part.strip() + "\n" for part in transaction.split("|"))
        output = etcdctl(endpoint, "--write-out=json", *arguments, stdin=stdin)
        if output.returncode != 0:
            return output.stderr.splitlines()[-1]
        if not output.stdout.startswith("{"):
            return output.stdout
        answer = json.loads(output.stdout)
        if arguments[:2] == ["lease", "grant"]:
            self.lease = answer["ID"]
        return self.normalized(answer)

    def normalized(self, value: object) -> object:
        if isinstance(value, dict):
            return {name: self.normalized(field) for name, field in value.items() if name not in IGNORED}
        if isinstance(value, list):
            return [self.normalized(item) for item in value]
        return "LEASE" if self.lease and value == self.lease else value


def watch(endpoint: str, arguments: list[str]) -> object:
    """Returns the events of two seconds, however the server has divided them into responses."""
    command = ["timeout", "2", "etcdctl", f"--endpoints={endpoint}", "--write-out=json", *arguments]
    output = subprocess.run(command, capture_output=True, text=True).stdout
    responses = [json.loads(line) for line in output.splitlines()]
    events = [event for response in responses for event in response["Events"] or []]
    return events, [response["CompactRevision"] for response in responses if response["Canceled"]]


def check(cluster: Cluster, directory: pathlib.Path) -> None:
    with RealEtcd(1, directory) as etcd:
        etcd.wait_until_healthy()
        sessions = [Session(etcd.endpoints), Session(cluster.endpoints)]
        differences = 0
        for number, line in enumerate(COMMANDS):
            expected, found = (session.answer(line, number) for session in sessions)
            if found != expected:
                differences += 1
                print(f"etcdctl {line}\n  etcd:    {expected}\n  example: {found}")
    assert differences == 0, f"{differences} answers differ"
    print(f"all {sum(not line.startswith('sleep') for line in COMMANDS)} answers equal those of etcd")
