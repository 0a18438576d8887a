#!/usr/bin/env -S python3 -B
"""Copies the manual into a directory: the README, docs/, and every file that they link to, directly or indirectly.

The files keep their paths, so the links still work.
"""

import os
import re
import shutil
import sys
from pathlib import Path

from toolchain import ROOT

# The path in a Markdown link, without its anchor. The address of another site has a colon, and does not match.
LINK = re.compile(r"\]\(([^)#:\s]+)[)#]")


def manual_files() -> set[Path]:
    """Returns the files of the manual."""
    pending = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("docs/examples/*")]
    found: set[Path] = set()
    while pending:
        file = pending.pop()
        # Code can look like a link to a missing file. The test suite checks the real links.
        if file in found or not file.is_file():
            continue
        found.add(file)
        if file.suffix == ".md":
            pending += linked_files(file)
    return found


def linked_files(page: Path) -> list[Path]:
    """Returns the targets of a page's links. A link to a folder stands for the files in it."""
    files: list[Path] = []
    for link in LINK.findall(page.read_text(encoding="utf-8")):
        target = Path(os.path.normpath(page.parent / link))
        if target.is_relative_to(ROOT):
            files += target.iterdir() if target.is_dir() else [target]
    return files


def main() -> None:
    """Copies the manual into the directory that the argument names."""
    if len(sys.argv) != 2:
        sys.exit("usage: tuning/package/manual.py DIRECTORY")
    for file in manual_files():
        copy = Path(sys.argv[1]) / file.relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, copy)


if __name__ == "__main__":
    main()
