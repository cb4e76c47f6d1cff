#!/usr/bin/env python3
"""Tests the example with outside programs: `checks/run.py [etcdctl] [client] [kubernetes] [idle]`.

It needs `protoc`, `etcd`, `etcdctl`, `kube-apiserver` and `openssl` on the PATH. `.ci/release etcd` installs them.
"""
import pathlib
import shutil
import subprocess
import sys
import tempfile

import answers
import client_tests
import idle
import kubernetes
from servers import Cluster

EXAMPLE = pathlib.Path(__file__).resolve().parent.parent
CHECKS = {"etcdctl": answers.check, "client": client_tests.check, "kubernetes": kubernetes.check, "idle": idle.check}


def main(names: list[str]) -> None:
    if not set(names) <= set(CHECKS):
        sys.exit(__doc__)
    build = ["cargo", "build", "--quiet", "--locked", "--release", "--target-dir=target"]
    subprocess.run(build, cwd=EXAMPLE, check=True)
    for name in names or CHECKS:
        directory = pathlib.Path(tempfile.mkdtemp(prefix=f"devts-etcd-{name}-"))
        print(f"-- {name}: the logs are in {directory} until the check has passed")
        with Cluster(EXAMPLE / "target/release/devts-etcd", directory) as cluster:
            cluster.wait_until_healthy()
            CHECKS[name](cluster, directory)
        shutil.rmtree(directory)


if __name__ == "__main__":
    main(sys.argv[1:])
