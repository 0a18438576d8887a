#!/usr/bin/env -S python3 -B
"""Compiles the binary of a release, and prints its path.

The result depends on the commit and on the versions of the compilers, but not on directories, the time or the
environment. A second run compiles only what has changed.
"""

import os
import shlex
import subprocess
import sys
from pathlib import Path

import toolchain

# These locate the tools, or affect only the speed. Others, such as RUSTFLAGS and CC, could change the binary.
INHERITED = ["PATH", "HOME", "TMPDIR", "TERM", "CARGO_HOME", "CARGO_BUILD_JOBS", "RUSTUP_HOME", "RUSTUP_TOOLCHAIN"]


def main() -> None:
    """Compiles the binary, and checks that it names no directory of the build."""
    # A build with other flags would replace these results, so they have a directory of their own.
    target = toolchain.target_directory() / "reproducible"
    crate_stores = {crate.folder.parent for crate in toolchain.crates()}

    replacements = {toolchain.ROOT: "/ringkeeper", target: "/target"}
    replacements |= dict.fromkeys(crate_stores, "/crates")
    # Where the standard library's source is installed, rustc uses that path instead of this one.
    library_source = toolchain.rustc_path("sysroot") / "lib/rustlib/src/rust"
    replacements[library_source] = f"/rustc/{toolchain.rustc_detail('commit-hash')}"

    command = ["cargo", "build", "--release", "--frozen", "--bin=ringkeeper", f"--target-dir={target}"]
    if subprocess.run(command, cwd=toolchain.ROOT, env=environment(replacements), check=False).returncode != 0:
        sys.exit("error: the compilation failed; Cargo's messages are above")

    program = target / "release/ringkeeper"
    contents = program.read_bytes()
    for folder in [target, *crate_stores]:
        if os.fsencode(folder) in contents:
            sys.exit(f"error: {program} contains the path {folder}; use `strings` to find the crate that records it")
    print(program)


def environment(replacements: dict[Path, str]) -> dict[str, str]:
    """Returns Cargo's environment, in which both compilers record each folder under its replacement."""
    # A compiler sees its working directory without symbolic links.
    folders = replacements | {folder.resolve(): name for folder, name in replacements.items()}
    # The last match applies, so a folder must come after those that contain it.
    mappings = [f"{folder}={name}" for folder, name in sorted(folders.items())]

    inherited = {name: os.environ[name] for name in INHERITED if name in os.environ}
    return inherited | {
        "CARGO_ENCODED_RUSTFLAGS": "\x1f".join(f"--remap-path-prefix={mapping}" for mapping in mappings),
        # AWS-LC's errors record __FILE__.
        "CFLAGS": shlex.join(f"-ffile-prefix-map={mapping}" for mapping in mappings),
        "CC_SHELL_ESCAPED_FLAGS": "1",
        # mimalloc records __DATE__ and __TIME__. Cargo does not compile it again for a new commit, so with the commit's
        # date, the binary would depend on earlier builds in the same directory.
        "SOURCE_DATE_EPOCH": "0",
        # The linker then derives the build id only from the bytes that are released.
        "CARGO_PROFILE_RELEASE_STRIP": "symbols",
        # By default, an AWS-LC that is installed on the host would be linked instead.
        "AWS_LC_SYS_USE_SYSTEM": "0",
    }


if __name__ == "__main__":
    main()
