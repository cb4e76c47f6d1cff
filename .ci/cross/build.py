#!/usr/bin/env python3
"""Builds tests for a platform, and puts the programs that `check.py` runs into `target/platforms/TARGET`.

    .ci/cross/build.py TARGET|native ARGUMENT_OF_CARGO_BUILD...

The programs outside of the workspace are compiled against its libraries, which saves a second build of those."""
import json
import os
import pathlib
import shutil
import subprocess
import sys
from typing import Any

HERE = pathlib.Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parent))
from support.readme import PROGRAMS, ROOT, readme_programs

LIBRARIES = {"axum", "devts", "devts_nodes", "devts_smol", "devts_store", "env_logger", "serde", "tokio", "tower_sessions"}
BINARIES = {"devts", "devts-failover"}


def build(*arguments: str) -> list[dict[str, Any]]:
    command = ["cargo", "build", *arguments, "--quiet", "--message-format=json-render-diagnostics"]
    output = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    return [json.loads(line) for line in output.splitlines()]


def options_of_rustc(target: str, messages: list[dict[str, Any]]) -> list[str]:
    """Returns the options with which a program finds the libraries of a build."""
    options = {}  # as an ordered set
    for message in messages:
        options |= {f"-L{path}": None for path in message.get("linked_paths", [])}
        for file in map(pathlib.Path, message.get("filenames", [])):
            if file.suffix in (".rlib", ".so"):
                options[f"-Ldependency={file.parent}"] = None
            # The build scripts and macros of a build for another platform have their own copy of some libraries.
            is_for_target = target == "native" or target in file.parts
            if file.suffix == ".rlib" and is_for_target and message["target"]["name"] in LIBRARIES:
                options[f"--extern={message['target']['name']}={file}"] = None
    if target != "native":
        options[f"--target={target}"] = None
    if linker := os.environ.get(f"CARGO_TARGET_{target.upper().replace('-', '_')}_LINKER"):
        options[f"-Clinker={linker}"] = None
    return list(options)


def main() -> None:
    target, *selection = sys.argv[1:]
    selection += [] if target == "native" else ["--target", target]
    programs = ROOT / "target/platforms" / target
    shutil.rmtree(programs, ignore_errors=True)
    programs.mkdir(parents=True)
    messages = build(*selection, *(f"--bin={name}" for name in BINARIES))
    for message in messages:
        if message.get("executable") and message["target"]["name"] in BINARIES and not message["profile"]["test"]:
            shutil.copy(message["executable"], programs)

    for (name, _, _), (_, source) in zip(PROGRAMS, readme_programs(), strict=True):
        (programs / f"{name}.rs").write_text(source, encoding="utf-8")
    rustc = ["rustc", "--edition=2024", "-Dwarnings", "--out-dir", str(programs), *options_of_rustc(target, messages)]
    for file in [*programs.glob("*.rs"), *HERE.glob("*.rs")]:
        subprocess.run([*rustc, file], check=True)
    if "windows" in target:
        subprocess.run(["x86_64-w64-mingw32-gcc", HERE / "console.c", "-o", programs / "console.exe"], check=True)
    elif target != "native":
        subprocess.run(["aarch64-linux-gnu-gcc", "-shared", HERE / "respawn.c", "-o", programs / "respawn.so"], check=True)
        script = programs / "devts-failover.sh"
        script.write_text('#!/bin/sh\nexec qemu-aarch64 "${0%.sh}" "$@"\n', encoding="utf-8")
        script.chmod(0o755)


if __name__ == "__main__":
    main()
