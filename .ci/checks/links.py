#!/usr/bin/env python3
"""Checks that every relative link and anchor of the Markdown pages leads somewhere. Knows nothing of the web.
Also checks that the book lists every page, and that each test named in promises.md exists."""
import pathlib
import re
import subprocess
import sys

root = pathlib.Path(__file__).resolve().parents[2]
promises = "docs/internals/promises.md"


def files(pattern):
    listed = subprocess.run(["git", "ls-files", pattern], cwd=root, capture_output=True, text=True, check=True).stdout
    return [name for name in listed.split() if (root / name).exists()]


def anchors(page):
    heads = re.findall(r"^#+ (.+)$", page.read_text(encoding="utf-8"), re.M)
    return {re.sub(r"[^\w\- ]", "", head.lower()).strip().replace(" ", "-") for head in heads}


def untested_promises():
    """Reports the names in the last column that are not functions."""
    source = "".join((root / name).read_text(encoding="utf-8") for name in files("*.rs"))
    known = set(re.findall(r"\bfn (\w+)", source))
    for cell in re.findall(r"\|([^|\n]*)\|$", (root / promises).read_text(encoding="utf-8"), re.M):
        tests = re.findall(r"`(\w+)`", cell)
        yield from (f"there is no test {test}" for test in tests if test not in known)


names = files("*.md")
broken = [f"{promises}: {problem}" for problem in untested_promises()]
summary = (root / "docs/SUMMARY.md").read_text(encoding="utf-8")
unlisted = [name for name in files("docs/*.md") if f"({name.removeprefix('docs/')})" not in summary]
broken += [f"{name}: docs/SUMMARY.md does not list it" for name in unlisted if name != "docs/SUMMARY.md"]
for name in names:
    page = root / name
    text = re.sub(r"```.*?```", "", page.read_text(encoding="utf-8"), flags=re.S)
    for target in re.findall(r"\]\(([^)\s]+)\)", text):
        if re.match(r"[a-z]+:", target):
            continue
        path, _, anchor = target.partition("#")
        goal = (page.parent / path).resolve() if path else page
        if not goal.exists():
            broken.append(f"{name}: {target} does not exist")
        elif anchor and goal.suffix == ".md" and anchor not in anchors(goal):
            broken.append(f"{name}: {target} has no such heading")
print("\n".join(broken) or f"{len(names)} pages, no broken link")
sys.exit(bool(broken))
