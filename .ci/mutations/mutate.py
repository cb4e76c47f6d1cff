#!/usr/bin/env python3
"""Plants mistakes in devts, one at a time. Each must make a random run (`rigs soak`, 300 random seeds) or its named test fail.

    .ci/mutations/mutate.py                 all mistakes, after the unchanged code, which must pass
    .ci/mutations/mutate.py --only NAME     mistakes with this part in their name
    .ci/mutations/mutate.py --shard 2 16    the second of 16 equal shares of the mistakes
    .ci/mutations/mutate.py --rest          mistakes that no run on this machine has found yet
    .ci/mutations/mutate.py --open          mistakes that no test is known to find
    .ci/mutations/mutate.py --list          names only
    .ci/mutations/mutate.py --check         builds nothing: does each mistake still fit the code, and does its test exist?
    .ci/mutations/mutate.py --write         builds nothing: updates the tables of .ci/mutations/README.md

The script works on a copy of the last commit in target/mutants and never touches the working tree. It builds without debug assertions,
so a mistake is found by its effect. Results are kept in target/mutants/results.jsonl."""
import argparse
import hashlib
import io
import json
import os
import pathlib
import re
import subprocess
import sys
import tarfile
import time

sys.dont_write_bytecode = True
from mutations import MUTATIONS, OPEN, TESTED

ROOT = pathlib.Path(__file__).resolve().parents[2]
PLACE = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "mutants"
TREE, TARGET, RESULTS = PLACE / "tree", PLACE / "target", PLACE / "results.jsonl"
PAGE = ROOT / ".ci/mutations/README.md"
SEEDS, PATIENCE = 300, 20 * 60
# Quick to build; what runs is the same code.
BUILD = {"CARGO_TARGET_DIR": str(TARGET), "CARGO_PROFILE_RELEASE_LTO": "off", "CARGO_PROFILE_RELEASE_CODEGEN_UNITS": "16",
         "CARGO_PROFILE_RELEASE_DEBUG_ASSERTIONS": "false", "CARGO_PROFILE_RELEASE_OVERFLOW_CHECKS": "false", "RUSTFLAGS": ""}
BEGAN = time.monotonic()


def say(text):
    print(f"[{time.monotonic() - BEGAN:6.0f} s] {text}", file=sys.stderr, flush=True)


def put(path, text):
    """Writes only what is new, so that only what has changed is built."""
    if not path.exists() or path.read_bytes() != text:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(text)


def copy_of_head():
    """Makes the copy what the last commit is."""
    archive = subprocess.run(["git", "archive", "HEAD"], cwd=ROOT, capture_output=True, check=True).stdout
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        wanted = {TREE / file.name: files.extractfile(file).read() for file in files if file.isfile()}
    for path, text in wanted.items():
        put(path, text)
    for path in TREE.rglob("*"):
        if path.is_file() and path not in wanted:
            path.unlink()


def run(command):
    """Runs it in the copy: how it ended, all that it said; or why there is nothing to say."""
    try:
        ran = subprocess.run(command, cwd=TREE, env=os.environ | BUILD, capture_output=True, text=True, timeout=PATIENCE)
    except subprocess.TimeoutExpired:
        return None, f"it did not end within {PATIENCE} s"
    return ran.returncode, ran.stdout + ran.stderr


def build(*command):
    """Why it cannot be built, or nothing."""
    ended, said = run(["cargo", *command])
    return None if ended == 0 else f"it does not compile:\n{said[-2000:]}"


def soak():
    """Builds and runs. What went wrong with trying it, or nothing; seed and report, or nothing."""
    problem = build("build", "--quiet", "--release", "-p", "devts-rigs", "--no-default-features", "--features", "soak")
    if problem:
        return problem, None
    ended, said = run([TARGET / "release/rigs", "soak", str(SEEDS), "quick"])
    if ended == 0:
        return None, None
    found = re.search(r"^(with(?:out)? a state): seed (\d+), at [\d.]+ s: (.*(?:\n    \S.*)?)", said, re.M)
    if ended != 1 or not found:
        return f"it ended with {ended} and without a seed:\n{said[-2000:]}", None
    return None, (f"{found[2]}, {found[1]}", " ".join(found[3].split()))


def test(arguments):
    """As `soak`, of one test: its name and why it fails. Words with `=` are set in its environment."""
    words = arguments.split()
    settings = [word for word in words if "=" in word]
    command = ["test", "--quiet", "--release", *(word for word in words if word not in settings)]
    problem = build(*command, "--no-run")
    if problem:
        return problem, None
    ended, said = run(["env", "DEVTS_ALL_SEEDS=1", *settings, "cargo", *command, "--", "--include-ignored"])
    if ended == 0:
        return None, None
    found = re.search(r"panicked at .*\n(.*)", said)
    return (None, (command[-1], found[1])) if found else (f"it ended with {ended} and without a panic:\n{said[-2000:]}", None)


def attempt(mutation):
    """One mistake: put in, looked for, taken out again. As `soak`."""
    _, file, old, new, _, *by = mutation
    path = TREE / file
    text = path.read_bytes()
    put(path, text.replace(old.encode(), new.encode()))
    try:
        return test(*by) if by else soak()
    finally:
        put(path, text)


# ---- results -------------------------------------------------------------------------------------------------


def key(mutation):
    """What is put in: neither its name nor its words."""
    return hashlib.sha256(repr(mutation[1:4]).encode()).hexdigest()[:16]


def keep(mutation, found):
    PLACE.mkdir(parents=True, exist_ok=True)
    with RESULTS.open("a") as file:
        file.write(json.dumps({"name": mutation[0], "key": key(mutation), "found": found}) + "\n")


def kept():
    """What was found of each mistake that is still as it was then; the last word counts."""
    lines = RESULTS.read_text().splitlines() if RESULTS.exists() else []
    last = {line["key"]: line["found"] for line in map(json.loads, lines)}
    return {mutation: found for mutation, found in last.items() if found}


def row(mutation, *cells):
    name, file, _, _, effect, *_ = mutation
    where = file.removeprefix("crates/").replace("/src/", "/")
    return " | ".join([f"| `{name}`", f"{effect} (`{where}`)", *cells]) + " |"


def updated(page):
    """The page with a row for each mistake."""
    random = ["| mistake | effect |", "|---|---|", *map(row, MUTATIONS)]
    tests = ["| mistake | effect | test |", "|---|---|---|"]
    tests += [row(mutation, f"`{mutation[5].split()[-1]}`") for mutation in TESTED]
    for name, lines in (("random runs", random), ("tests", tests)):
        begin, end = f"<!-- {name}: begin -->\n", f"<!-- {name}: end -->"
        head, rest = page.split(begin)
        page = head + begin + "".join(f"{line}\n" for line in lines) + end + rest.split(end)[1]
    return page


# ---- what is asked -------------------------------------------------------------------------------------------


def directory_of(arguments):
    """The sources of the target that these arguments of `cargo test` select. In any other target, the test would not run."""
    crate = re.search(r"-p (\S+)", arguments)[1]
    target = re.search(r"--test (\S+)", arguments)
    return f"crates/{crate}/tests/{target[1]}" if target else f"crates/{crate}/src"


def check(root):
    """Problems if a mistake does not fit the code any more, its test is gone, or the page lacks it."""
    listed = MUTATIONS + TESTED + OPEN
    names = [mutation[0] for mutation in listed]
    problems = [f"{name}: two have this name" for name in sorted(set(names)) if names.count(name) > 1]
    for name, file, old, new, *_ in listed:
        count = (root / file).read_text().count(old) if (root / file).exists() else 0
        if count != 1 or old == new:
            problems.append(f"{name}: its text occurs {count} times in {file}" if count != 1 else f"{name}: it changes nothing")
    for mutation in TESTED:
        name = mutation[5].split()[-1]
        directory = directory_of(mutation[5])
        if not any(re.search(rf"fn {name}[(<]", file.read_text()) for file in (root / directory).rglob("*.rs")):
            problems.append(f"{mutation[0]}: there is no test {name} in {directory}")
    page = (root / PAGE.relative_to(ROOT)).read_text()
    if updated(page) != page:
        problems.append(f"{PAGE.relative_to(ROOT)} is outdated: run .ci/mutations/mutate.py --write")
    return "\n".join(problems) or None


def try_all(chosen):
    problems = []
    for number, mutation in enumerate(chosen, 1):
        say(f"{number} of {len(chosen)}: {mutation[0]}")
        problem, found = attempt(mutation)
        keep(mutation, found)
        if found:
            say(f"{mutation[0]}: {found[0]}: {found[1][:150]}")
        else:
            problems.append(f"{mutation[0]}: {problem or 'it is not found'}")
            say(problems[-1])
    return problems


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", metavar="NAME", default="")
    parser.add_argument("--shard", nargs=2, type=int, metavar=("NUMBER", "COUNT"), default=(1, 1))
    for name in ("rest", "open", "check", "list", "write"):
        parser.add_argument(f"--{name}", action="store_true")
    return parser.parse_args()


def main():
    options = arguments()
    if options.check:
        return check(ROOT)
    if options.write:
        PAGE.write_text(updated(PAGE.read_text()))
        return None
    found = kept() if options.rest else {}
    number, count = options.shard
    if not 1 <= number <= count:
        return f"there is no shard {number} of {count}"
    listed = (OPEN if options.open else MUTATIONS + TESTED)[number - 1::count]
    chosen = [mutation for mutation in listed if options.only in mutation[0] and key(mutation) not in found]
    if options.list:
        return print("\n".join(f"{mutation[0]:26} {mutation[4]}" for mutation in chosen))
    if options.only and not chosen:
        return "no mistake has such a name, or all that have it are found"
    copy_of_head()
    outdated = check(TREE)
    if outdated:
        return outdated
    if not options.only and not options.rest and not options.open:
        say(f"the unchanged code: {SEEDS} seeds, and the tests")
        for problem, report in [soak(), *map(test, sorted({mutation[5] for mutation in chosen if mutation in TESTED}))]:
            if problem or report:
                return f"the unchanged code does not pass: {problem or report}"
    return "\n".join(try_all(chosen)) or None


if __name__ == "__main__":
    os.nice(5)
    sys.exit(main())
