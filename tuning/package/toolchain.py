"""Asks Cargo and rustc what the `ringkeeper` binary is made of."""

import json
import os
import subprocess
import sys
from dataclasses import dataclass
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# Variables with these prefixes change which crates Cargo selects. The compilation does not get them either.
IGNORED_VARIABLES = ("CARGO_RESOLVER_", "CARGO_UNSTABLE_", "CARGO_ENCODED_RUSTFLAGS", "RUSTFLAGS")
RELEASED_TARGETS = ["x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu"]


@dataclass(frozen=True, order=True)
class Crate:
    """A crate from outside the workspace."""

    name: str
    version: str
    folder: Path
    # An SPDX expression. It is empty if the manifest has none.
    license: str
    repository: str


def crates() -> list[Crate]:
    """Returns every crate that the workspace can use on one of the targets, and downloads those that are missing."""
    return sorted(
        Crate(
            name=package["name"],
            version=package["version"],
            folder=Path(package["manifest_path"]).parent,
            license=package["license"] or "",
            repository=package["repository"] or "",
        )
        for package in json.loads(metadata())["packages"]
        if package["source"] is not None
    )


def linked_crates() -> list[Crate]:
    """Returns the crates that are linked into the binary. Macros, build scripts and tests are not."""
    command = ["cargo", "tree", "--locked", "--package=ringkeeper", "--edges=normal,no-proc-macro", "--prefix=none"]
    tree = output(*command, *(f"--target={target}" for target in targets()))
    # Each line starts with a name and a version.
    linked = {" ".join(line.split()[:2]) for line in tree.splitlines()}
    return [crate for crate in crates() if f"{crate.name} v{crate.version}" in linked]


def target_directory() -> Path:
    """Returns the directory into which Cargo builds."""
    return Path(json.loads(metadata())["target_directory"])


@cache
def rustc_path(name: str) -> Path:
    """Returns a path that `rustc --print` knows, such as `sysroot`."""
    return Path(output("rustc", "--print", name).strip())


def rustc_detail(name: str) -> str:
    """Returns a field of rustc's version, such as `release`."""
    fields = dict(line.split(": ", 1) for line in output("rustc", "-vV").splitlines() if ": " in line)
    return fields[name]


@cache
def metadata() -> str:
    """Returns Cargo's description of the workspace, as JSON."""
    filters = [f"--filter-platform={target}" for target in targets()]
    return output("cargo", "metadata", "--locked", "--format-version=1", *filters)


def targets() -> list[str]:
    """Returns the platforms of a release, and this host's."""
    return sorted({*RELEASED_TARGETS, rustc_detail("host")})


def output(*command: str) -> str:
    """Returns what a command prints in the root of the checkout. Exits if it fails."""
    variables = {name: value for name, value in os.environ.items() if not name.startswith(IGNORED_VARIABLES)}
    finished = subprocess.run(command, cwd=ROOT, env=variables, stdout=subprocess.PIPE, encoding="utf-8", check=False)
    if finished.returncode != 0:
        sys.exit(f"error: `{' '.join(command)}` failed; its messages are above")
    return finished.stdout
