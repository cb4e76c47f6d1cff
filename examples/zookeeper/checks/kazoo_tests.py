"""Runs the tests in kazoo's package against a cluster, in the place of the ZooKeeper that they would start."""
import logging
import os
import pathlib

import kazoo
import pytest
from kazoo.testing import harness

from servers import Cluster, Instance

# The classes of tests that need what the example does not implement.
LEFT_OUT = {
    "SSL": ["TestSSLClient"],
    "SASL": ["TestLegacySASLDigestAuthentication", "TestSASLDigestAuthentication", "TestSASLGSSAPIAuthentication"],
    "reconfig": ["TestReconfig"],
    "read-only mode": ["TestReadOnlyMode"],
}
# This class checks kazoo's own CI. Elsewhere it reports a skip, and `.ci/release` must skip nothing.
FOR_THE_CI_OF_KAZOO = "TestBuildEnvironment"


class ManagedInstance:
    """The methods that the tests call on one server."""

    def __init__(self, cluster: Cluster, instance: Instance) -> None:
        self.cluster = cluster
        self.instance = instance
        self.address = instance.address

    @property
    def running(self) -> bool:
        return self.instance.running

    def stop(self) -> None:
        self.instance.process.terminate()
        self.instance.process.wait()

    def run(self) -> None:
        if not self.running:
            self.instance.start()
            self.cluster.leader()


class ManagedCluster(list[ManagedInstance]):
    def start(self) -> None:
        for instance in self:
            instance.run()

    def terminate(self) -> None:
        """Each test has a subtree of its own, so all can share the cluster."""

    def get_logs(self) -> list[str]:
        return []


def check(cluster: Cluster, directory: pathlib.Path) -> None:
    managed = ManagedCluster(ManagedInstance(cluster, instance) for instance in cluster.instances)
    harness.get_global_cluster = lambda: managed
    os.environ.pop("CI", None)  # or the tests expect further variables
    logging.lastResort = logging.NullHandler()  # for the clients that the tests leave running
    deselected = [name for names in LEFT_OUT.values() for name in names] + [FOR_THE_CI_OF_KAZOO]
    selection = " and ".join(f"not {name}" for name in deselected)
    tests = pathlib.Path(kazoo.__file__).parent / "tests"
    options = ["--quiet", "-rsf", "--disable-warnings", "--timeout=120", f"--rootdir={directory}", "-k", selection]
    assert pytest.main([str(tests), *options]) == 0
    print(f"left out: the tests for {', '.join(LEFT_OUT)}")
