"""Runs the tests of the crate `etcd-client` against the example, from the crate's package."""
import json
import pathlib
import re
import shutil
import subprocess

from servers import Cluster

EXAMPLE = pathlib.Path(__file__).resolve().parent.parent
# The tests that need a call which returns `Unimplemented`.
LEFT_OUT = {
    "RangeStream": "test_get_stream test_get_stream_chunked",
    "Auth": "test_auth test_auth_refresh_token test_auth_refresh_token_once_for_concurrent_calls test_role test_user",
    "Cluster": "test_cluster test_move_leader",
    "Lock and Election": "test_lock test_election",
    "Maintenance other than Status": "test_alarm test_defragment test_hash test_hash_kv test_snapshot",
}


def copy_package(to: pathlib.Path, endpoint: str) -> None:
    """The tests name etcd's default port, which may belong to another server on this machine."""
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--format-version=1"], cwd=EXAMPLE))
    manifest = next(package["manifest_path"] for package in metadata["packages"] if package["name"] == "etcd-client")
    shutil.copytree(pathlib.Path(manifest).parent, to, dirs_exist_ok=True)
    with (to / "Cargo.toml").open("a") as file:
        file.write("\n[workspace]\n[profile.dev]\ndebug = false\n")
    for test in (to / "tests").glob("*.rs"):
        test.write_text(re.sub(r"(localhost|127\.0\.0\.1):2379", endpoint, test.read_text()))


def check(cluster: Cluster, _directory: pathlib.Path) -> None:
    package = EXAMPLE / "target/etcd-client"
    copy_package(package, cluster.endpoints[0])
    skips = [f"--skip={test}" for tests in LEFT_OUT.values() for test in tests.split()]
    command = ["cargo", "test", "--quiet", "--test=client", "--test=namespace", "--", "--exact", "--format=pretty"]
    subprocess.run([*command, *skips], cwd=package, check=True)
    for service, tests in LEFT_OUT.items():
        print(f"left out, because they need {service}: {tests}")
