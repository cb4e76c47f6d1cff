#!/usr/bin/env python3
"""Compares the speed of three instances of the example with that of three instances of etcd.

It needs `protoc`, `etcd` and `etcdctl` on the PATH, and takes five minutes after the build.
"""
import pathlib
import subprocess
import tempfile

from servers import Cluster, RealEtcd

EXAMPLE = pathlib.Path(__file__).resolve().parent.parent


def main() -> None:
    build = ["cargo", "build", "--quiet", "--locked", "--release", "--target-dir=target", "--bins", "--example=compare"]
    subprocess.run(build, cwd=EXAMPLE, check=True)
    programs = EXAMPLE / "target/release"
    print(subprocess.check_output(["etcd", "--version"], text=True).splitlines()[0], flush=True)
    with tempfile.TemporaryDirectory(prefix="devts-etcd-compare-") as name:
        directory = pathlib.Path(name)
        with RealEtcd(3, directory) as etcd, Cluster(programs / "devts-etcd", directory) as example:
            etcd.wait_until_healthy()
            example.wait_until_healthy()
            endpoints = [",".join(cluster.endpoints) for cluster in [etcd, example]]
            subprocess.run([str(programs / "examples/compare"), *endpoints], check=True)


if __name__ == "__main__":
    main()
