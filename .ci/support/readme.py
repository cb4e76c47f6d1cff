"""The programs of the README."""
import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[2]
README = (ROOT / "README.md").read_text(encoding="utf-8")
# For each program, in the order of the README: its name, its arguments, and a line that it must print.
PROGRAMS = [
    ("tags", ["tea"], '{"tea"}'),
    ("counter", [], "got number 1"),
    ("shop", [], "sending a mail to ada@example.com"),
]


def readme_programs() -> list[tuple[str, str]]:
    """Returns the dependencies and the source of each program."""
    return re.findall(r"```toml\n(.*?)```\s*```rust\S*\n(.*?)```", README, re.S)
