#!/usr/bin/env python3
"""An mdBook preprocessor for the links that leave `docs`, such as those to examples. They work in the repository, but their
targets are not in the book. Each becomes a link to the `repository` of Cargo.toml, or its text and path if that is empty.

It also repairs the links to a `README.md` in `docs`: mdBook renames that page to `index.html`, but not the links to it."""
import json
import pathlib
import posixpath
import re
import sys
from typing import Any

ROOT = pathlib.Path(__file__).resolve().parents[2]
# A code block is matched too, so that the links in it stay as they are.
LINK = re.compile(r"```.*?```|\[([^\[\]]+)\]\((\.\./[^)\s]+|README\.md[^)\s]*)\)", re.S)


def rewrite(content: str, page: str, repository: str) -> str:
    def replace(match: re.Match[str]) -> str:
        text, target = match.groups()
        path = target and posixpath.normpath(posixpath.join("docs", posixpath.dirname(page), target))
        if not path:
            return match[0]
        if path.startswith("docs/"):
            return f"[{text}]({target.replace('README.md', 'index.md')})"
        if repository:
            return f"[{text}]({repository}/blob/main/{path})"
        file = path.partition("#")[0]
        return f"`{file}`" if file.endswith(text.strip("`")) else f"{text} (`{file}`)"

    return LINK.sub(replace, content)


def rewrite_all(items: list[Any], repository: str) -> None:
    for chapter in (item["Chapter"] for item in items if "Chapter" in item):
        chapter["content"] = rewrite(chapter["content"], chapter["source_path"], repository)
        rewrite_all(chapter["sub_items"], repository)


def main() -> None:
    if sys.argv[1:2] == ["supports"]:
        return
    _, book = json.load(sys.stdin)
    address = re.search(r'^repository = "(.*?)"', (ROOT / "Cargo.toml").read_text(encoding="utf-8"), re.M)
    rewrite_all(book["items"], address[1] if address else "")
    json.dump(book, sys.stdout)


main()
