#!/usr/bin/env -S python3 -B
"""Checks that the Rust API still has everything that tests/testdata/api records.

Each file there lists what one version added. With RINGKEEPER_GOLDEN=write, additions are recorded in the file of the
current version. No fact is ever removed that way.
"""

import os
import sys
from itertools import groupby
from pathlib import Path

from facts import describe
from rustdoc import Workspace

# COMPATIBILITY.md lists the same items. A module includes everything in it.
OFFERED = [
    "ringkeeper_client",
    "ringkeeper_recipe",
    "ringkeeper_config::load",
    "ringkeeper_server::start::run",
    "tuning::plan",
    "ringkeeper::balance",
    "ringkeeper::client",
    "ringkeeper::recipe",
    "ringkeeper::config::load",
    "ringkeeper::server::start::run",
]
INDENT = "    "


def check(workspace: Workspace, offered: list[str], records: Path, write: bool) -> str | None:
    """Returns the problems, if there are any."""
    recorded = {fact for file in records.glob("*.txt") for fact in parse(file.read_text())}
    current = describe(workspace, offered, recorded)
    lost, added = recorded - current, current - recorded
    if lost:
        paths = set(map(path_of, lost))
        changes = [f"- {fact}" for fact in lost] + [f"+ {fact}" for fact in added if path_of(fact) in paths]
        advice = "error: these changes break Rust programs. Restore the lines marked with -, and add new items instead."
        return "\n".join([*sorted(changes, key=lambda line: line[2:]), advice])
    if added and not write:
        return (
            f"{render(added)}These additions are compatible, but not yet protected. Mark new types that may grow as "
            "#[non_exhaustive], and then run: RINGKEEPER_GOLDEN=write tests/api/check.py"
        )
    if added:
        file = records / f"{workspace.version}.txt"
        file.write_text(render(added | parse(file.read_text() if file.exists() else "")))
    return None


def path_of(fact: str) -> str:
    return fact.split(": ", 1)[0]


def render(facts: set[str]) -> str:
    """Prints each path once, with its facts indented below it."""
    lines = []
    for path, group in groupby(sorted(facts), path_of):
        lines += [path, *(INDENT + fact.removeprefix(f"{path}: ") for fact in group)]
    return "".join(f"{line}\n" for line in lines)


def parse(text: str) -> set[str]:
    facts, path = set(), ""
    for line in text.splitlines():
        if line.startswith(INDENT):
            facts.add(f"{path}: {line.strip()}")
        else:
            path = line
    return facts


if __name__ == "__main__":
    root = Path(__file__).resolve().parents[2]
    sys.exit(check(Workspace(root), OFFERED, root / "tests/testdata/api", os.getenv("RINGKEEPER_GOLDEN") == "write"))
