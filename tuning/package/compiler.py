#!/usr/bin/env -S python3 -B
"""Compiles the binaries of a release, and prints their paths.

    tuning/package/compiler.py                    for this host, with its own C compiler and C library
    tuning/package/compiler.py x86_64 aarch64     for glibc 2.28 on these architectures, with the tools of portable.py

The result depends on the commit and on the versions of the compilers, but not on directories, the time or the
environment. A second run compiles only what has changed.
"""

import os
import shlex
import subprocess
import sys
from pathlib import Path

import portable
import toolchain

# These locate the tools, or affect only the speed. Others, such as RUSTFLAGS and CC, could change the binary.
INHERITED = ["PATH", "HOME", "TMPDIR", "TERM", "CARGO_HOME", "CARGO_BUILD_JOBS", "RUSTUP_HOME", "RUSTUP_TOOLCHAIN"]
BUILD = ["build", "--release", "--frozen", "--bin=ringkeeper"]


def main() -> None:
    """Compiles a binary for each architecture in the arguments, or else for this host."""
    architectures = sys.argv[1:]
    if not set(architectures) <= set(portable.PACKAGES):
        sys.exit(f"usage: tuning/package/compiler.py [{' | '.join(portable.PACKAGES)}]...")
    if not architectures:
        print(compile_for_host())

    # A missing toolchain is reported before the first long compilation.
    toolchains = [portable.install(architecture) for architecture in architectures]
    for tools in toolchains:
        print(compile_portable(tools, portable.target_directory()))


def compile_for_host() -> Path:
    """Compiles with the host's C compiler and C library, and returns the binary."""
    # A build with other flags would replace these results, so they have a directory of their own.
    target = toolchain.target_directory() / "reproducible"
    run_cargo([*BUILD, f"--target-dir={target}"], environment(target, []))

    program = target / "release/ringkeeper"
    check_paths(program, target)
    return program


def compile_portable(tools: portable.Toolchain, target: Path) -> Path:
    """Compiles with a pinned toolchain, and returns the binary."""
    # With `--target`, Cargo does not use these flags for build scripts and macros, which run on the host.
    flags = [f"-Clinker={tools.tool('gcc')}", "-Clink-arg=-Wl,--build-id=sha1"]
    if tools.library_source.exists():
        flags.append(f"--sysroot={compile_standard_library(tools, target, flags)}")

    variables = environment(target, flags)
    suffix = tools.target.replace("-", "_")
    variables[f"CC_{suffix}"] = str(tools.tool("gcc"))
    variables[f"AR_{suffix}"] = str(tools.tool("ar"))
    run_cargo([*BUILD, f"--target-dir={target}", f"--target={tools.target}"], variables)

    program = target / tools.target / "release/ringkeeper"
    # The build id depends on the debug information too, so that must not name a directory either.
    check_paths(program, target)
    portable.check(program)

    # The host's strip may not know the architecture, and its version is not pinned.
    stripped = program.with_name("ringkeeper-stripped")
    toolchain.output(str(tools.tool("strip")), "-o", str(stripped), str(program))
    return stripped


def compile_standard_library(tools: portable.Toolchain, target: Path, flags: list[str]) -> Path:
    """Compiles Rust's standard library with the profile of its own releases, and returns a sysroot that has it.

    `-Zbuild-std` would use our profile, and would allow unstable features in every crate, which some of them detect.
    """
    sysroot = tools.prefix / "rust"
    libraries = sysroot / "lib/rustlib" / tools.target / "lib"
    if libraries.exists():
        return sysroot

    build = tools.prefix / "rust-build"
    arguments = ["build", "--locked", "--profile=dist", "--features=backtrace,panic-unwind"]
    arguments += [f"--manifest-path={tools.library_source / 'std/Cargo.toml'}"]
    arguments += [f"--target-dir={build}", f"--target={tools.target}"]
    variables = environment(target, [*flags, "-Zforce-unstable-if-unmarked"])
    run_cargo(arguments, variables | {"RUSTC_BOOTSTRAP": "1", "CARGO_PROFILE_DIST_DEBUG": "false"})

    libraries.parent.mkdir(parents=True, exist_ok=True)
    (build / tools.target / "dist/deps").rename(libraries)
    return sysroot


def run_cargo(arguments: list[str], variables: dict[str, str]) -> None:
    """Runs Cargo in the root of the checkout. Exits if it fails."""
    if subprocess.run(["cargo", *arguments], cwd=toolchain.ROOT, env=variables, check=False).returncode != 0:
        sys.exit("error: the compilation failed; Cargo's messages are above")


def check_paths(program: Path, target: Path) -> None:
    """Exits if a binary names a directory of the build."""
    contents = program.read_bytes()
    for folder in [target, *crate_stores()]:
        if os.fsencode(folder) in contents:
            sys.exit(f"error: {program} contains the path {folder}; use `strings` to find the crate that records it")


def crate_stores() -> set[Path]:
    """Returns the folders into which Cargo unpacks crates."""
    return {crate.folder.parent for crate in toolchain.crates()}


def environment(target: Path, rustc_flags: list[str]) -> dict[str, str]:
    """Returns Cargo's environment, in which both compilers record each folder of the build under a fixed name."""
    replacements = {toolchain.ROOT: "/ringkeeper", target: "/target"}
    replacements |= dict.fromkeys(crate_stores(), "/crates")
    # Where the standard library's source is installed, rustc uses that path instead of this one.
    library_source = toolchain.rustc_path("sysroot") / "lib/rustlib/src/rust"
    replacements[library_source] = f"/rustc/{toolchain.rustc_detail('commit-hash')}"

    # A compiler sees its working directory without symbolic links.
    folders = replacements | {folder.resolve(): name for folder, name in replacements.items()}
    # The last match applies, so a folder must come after those that contain it.
    mappings = [f"{folder}={name}" for folder, name in sorted(folders.items())]
    remappings = [f"--remap-path-prefix={mapping}" for mapping in mappings]

    inherited = {name: os.environ[name] for name in INHERITED if name in os.environ}
    return inherited | {
        "CARGO_ENCODED_RUSTFLAGS": "\x1f".join([*remappings, *rustc_flags]),
        # AWS-LC's errors record __FILE__.
        "CFLAGS": shlex.join(f"-ffile-prefix-map={mapping}" for mapping in mappings),
        "CC_SHELL_ESCAPED_FLAGS": "1",
        # mimalloc records __DATE__ and __TIME__. Cargo does not compile it again for a new commit, so with the commit's
        # date, the binary would depend on earlier builds in the same directory.
        "SOURCE_DATE_EPOCH": "0",
        # The linker then derives the build id only from the bytes that are released. Cargo ignores this for a package
        # that has its own entry in the profile.
        "CARGO_PROFILE_RELEASE_STRIP": "symbols",
        # By default, an AWS-LC that is installed on the host would be linked instead.
        "AWS_LC_SYS_USE_SYSTEM": "0",
    }


if __name__ == "__main__":
    main()
