"""Builds the test binaries with cargo, and runs them directly.

Cargo cannot pass different arguments to each binary, and it rebuilds the dependencies for each selection of packages."""
import json
import os
import pathlib
import re
import subprocess
import sys
import threading

ROOT = pathlib.Path(__file__).resolve().parents[2]
LAST_BUILD = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "test-binaries.json"


def output_of(*command, **options):
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, **options).stdout


def follow(process):
    """Shows the output of a process until it exits, and returns that output."""
    lines = []

    def read():
        for line in process.stdout:
            print(line, end="", flush=True)
            lines.append(line)

    reader = threading.Thread(target=read, daemon=True)
    reader.start()
    process.wait()
    reader.join(timeout=10)  # a process that a failed test leaves behind can keep the pipe open
    return "".join(lines)


# The binaries get the environment that cargo would give them.
LIBRARIES = output_of("rustc", "--print", "target-libdir").strip()  # the tests of macros link std dynamically
VARIABLES = dict(re.findall(r'^([A-Z0-9_]+) = "(.*)"$', (ROOT / ".cargo/config.toml").read_text(), re.M))


class Binary:
    """A test binary that cargo has built."""

    def __init__(self, artifact):
        self.path = artifact["executable"]
        self.directory = pathlib.Path(artifact["manifest_path"]).parent
        self.package = re.search(r'name = "(.*)"', (self.directory / "Cargo.toml").read_text())[1]
        self.target = artifact["target"]["name"]
        self.suite = f"{self.package}/{self.target}"
        self.environment = VARIABLES | os.environ | {
            "CARGO_MANIFEST_DIR": str(self.directory),
            "CARGO_PKG_NAME": self.package,
            "LD_LIBRARY_PATH": LIBRARIES,
            "DYLD_FALLBACK_LIBRARY_PATH": LIBRARIES,
            # Any value unlocks `--report-time`. This one names no crate, so compilers that a test starts stay stable.
            "RUSTC_BOOTSTRAP": "report_time",
        }

    def tests(self, *arguments):
        listing = output_of(self.path, "--list", *arguments, env=self.environment)
        return set(re.findall(r"^(.*): test$", listing, re.M))

    def run(self, tests):
        """Returns the duration of each test, and what has failed."""
        print(f"\n-- {self.suite}", flush=True)
        command = [self.path, "--include-ignored", "-Zunstable-options", "--report-time", "--exact", *tests]
        process = subprocess.Popen(command, cwd=self.directory, env=self.environment, stdout=subprocess.PIPE, errors="replace")
        results = re.findall(r"^test (\S+) .*(ok|FAILED) <([\d.]+)s>", follow(process), re.M)
        durations = [(float(seconds), f"{self.suite} {test}") for test, _, seconds in results]
        failures = [f"{self.suite} {test}" for test, outcome, _ in results if outcome == "FAILED"]
        if process.returncode != 0 and not failures:
            failures.append(f"{self.suite} exited with {process.returncode}")
        return durations, failures


def build(*command):
    LAST_BUILD.unlink(missing_ok=True)  # after a failed build, `last_build` must not return outdated binaries
    messages = output_of("cargo", *command, "--no-run", "--message-format=json-render-diagnostics", cwd=ROOT)
    LAST_BUILD.write_text(messages)
    return last_build()


def last_build():
    """Returns the binaries of the last call of `build`, also if another process has made that call."""
    if not LAST_BUILD.exists():
        sys.exit("FAILED: the tests have not been built")
    artifacts = map(json.loads, LAST_BUILD.read_text().splitlines())
    binaries = [Binary(artifact) for artifact in artifacts if artifact.get("executable") and artifact["profile"]["test"]]
    return sorted(binaries, key=lambda binary: binary.suite)


def report(durations, failures, slowest):
    """Lists the slowest and the failed tests, and exits."""
    print(f"\n-- the slowest of {len(durations)} tests")
    for seconds, name in sorted(durations, reverse=True)[:slowest]:
        print(f"{seconds:6.1f} s  {name}")
    sys.exit("\n".join(f"FAILED: {failure}" for failure in failures) or None)
