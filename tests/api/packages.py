#!/usr/bin/env -S python3 -B
"""Checks that the client and the recipes can be published as crates. It publishes nothing, and uses no network.

It packages them with the crates that they need, and unpacks the packages outside the workspace. There it checks the
Rust programs of docs/examples, and those of the previous release, against those packages alone. Cargo's target
directory is shared with the workspace, so that other libraries are not compiled again.
"""

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

Json = Any

ROOT = Path(__file__).resolve().parents[2]
# The crates that programs name. The others are published only because these need them.
LIBRARIES = ["ringkeeper-client", "ringkeeper-recipe"]
# The folders of example programs, by the prefix of their modules.
EXAMPLES = {"current": ROOT / "docs/examples", "released": ROOT / "tests/testdata/released-examples"}
# The start of a path that the compiler reads, in an include or in the attribute of a module.
INCLUDED_PATH = re.compile(r'(?:\binclude(?:_str|_bytes)?!\(\s*(?:concat!\(\s*)?|#\[path = )"([^"]*)"')
# The profile is that of the workspace's libraries. With any other, Cargo would compile them again.
MANIFEST = """\
[workspace]

[package]
name = "examples"
edition = "2024"

[profile.dev]
debug = false
incremental = false
lto = "off"

[dependencies]
futures-lite = "2"
"""


def main() -> str | None:
    """Returns the problems, if there are any."""
    metadata = json.loads(run(["cargo", "metadata", "--format-version=1", "--no-deps"], ROOT))
    members = {package["name"]: package for package in metadata["packages"]}
    published = needed_by(LIBRARIES, members)
    if problems := "\n".join(manifest_problems(members, published)):
        return problems

    target = Path(metadata["target_directory"])
    version = members[LIBRARIES[0]]["version"]
    selection = [f"--package={name}" for name in published]
    options = ["--quiet", "--offline", "--no-verify", "--allow-dirty"]

    with TemporaryDirectory() as name:
        program = Path(name).resolve()
        # The workspace's target/package has the files of a release, and tuning/package/build empties it.
        output = program / "output"
        run(["cargo", "package", *options, f"--target-dir={output}", *selection], ROOT)
        for package in published:
            unpack(output / "package" / f"{package}-{version}.crate", program / package)
        problems = [problem for package in published for problem in content_problems(program / package)]
        if problems:
            return "\n".join(problems)
        write_program(program, published, version)
        run(["cargo", "check", "--offline", f"--target-dir={target}"], program)
    return None


def needed_by(names: list[str], members: dict[str, Json]) -> list[str]:
    """Returns these members of the workspace, and those that they need."""
    found = list(names)
    for name in found:
        found += [
            dependency["name"] for dependency in own_dependencies(members[name]) if dependency["name"] not in found
        ]
    return found


def own_dependencies(package: Json) -> list[Json]:
    """Returns a package's dependencies within the workspace, without those of its tests."""
    return [
        dependency for dependency in package["dependencies"] if "path" in dependency and dependency["kind"] != "dev"
    ]


def manifest_problems(members: dict[str, Json], published: list[str]) -> Iterator[str]:
    """Checks that exactly the needed crates can be published, with a description and with exact versions."""
    for name, package in members.items():
        is_publishable = package["publish"] != []
        if name not in published:
            if is_publishable:
                yield f"error: the libraries do not need {name}; set publish.workspace = true in its manifest"
            continue

        if not is_publishable:
            yield f"error: the libraries need {name}; set publish = true in its manifest"
        if not package["description"]:
            yield f"error: {name} has no description; add one to its manifest"
        if name in LIBRARIES and not package["readme"]:
            yield f"error: {name} has no README.md; add one next to its manifest"
        exact = f"={package['version']}"
        for dependency in own_dependencies(package):
            if dependency["req"] != exact:
                yield f'error: {name} needs {dependency["name"]}; give that version = "{exact}" in the root Cargo.toml'


def unpack(archive: Path, folder: Path) -> None:
    """Unpacks a package into a new folder."""
    folder.mkdir()
    # All files in a package have one fixed time. Without --touch, Cargo would not notice that they have changed.
    run(["tar", "--extract", "--touch", "--strip-components=1", f"--file={archive}"], folder)


def content_problems(folder: Path) -> Iterator[str]:
    """Checks that a package has the license, and includes no file from outside, also in its tests."""
    license_file = folder / "LICENSE"
    if not license_file.exists() or license_file.read_text() != (ROOT / "LICENSE").read_text():
        yield f"error: {folder.name} lacks the license; add a symbolic link to LICENSE next to its manifest"

    for source in sorted(folder.rglob("*.rs")):
        for path in INCLUDED_PATH.findall(source.read_text()):
            included = (source.parent / path).resolve()
            if not included.is_relative_to(folder) or not included.exists():
                place = source.relative_to(folder.parent)
                yield f"error: {place} includes {path}, which is not in the package; move or link the file into it"


def write_program(folder: Path, published: list[str], version: str) -> None:
    """Writes a crate that consists of the examples, and finds our crates in the unpacked packages."""
    dependencies = "".join(f'{name} = "{version}"\n' for name in LIBRARIES)
    patches = "".join(f'{name}.path = "{name}"\n' for name in published)
    (folder / "Cargo.toml").write_text(f"{MANIFEST}{dependencies}\n[patch.crates-io]\n{patches}")
    # This selects the versions of other libraries that the workspace has already downloaded and compiled.
    shutil.copy(ROOT / "Cargo.lock", folder)

    sources = folder / "src"
    sources.mkdir()
    modules = []
    for prefix, examples in EXAMPLES.items():
        for example in sorted(examples.glob("*.rs")):
            module = f"{prefix}_{example.stem}"
            shutil.copy(example, sources / f"{module}.rs")
            modules.append(f"pub mod {module};\n")
    (sources / "lib.rs").write_text("".join(modules))


def run(command: list[str], folder: Path) -> str:
    """Runs a command in a folder, and returns its output. Exits if it fails."""
    done = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        raise SystemExit(f"error: {command[0]} {command[1]} failed; fix the errors above")
    return done.stdout


if __name__ == "__main__":
    sys.exit(main())
