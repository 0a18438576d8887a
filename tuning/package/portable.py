#!/usr/bin/env -S python3 -B
"""Installs the pinned toolchains that compile for glibc 2.28, on x86-64 and on arm64.

Each is a C compiler, a linker and a C library from conda-forge. Rust itself comes from the host.
`tuning/package/portable.py ARCHITECTURE` installs one, and prints its folder.
"""

import hashlib
import os
import platform
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import toolchain

# RHEL 8 has this version. A release may need no later one.
GLIBC_MAX = (2, 28)
# Every package that affects the binary, as name=version=build. The builds run on an x86-64 host.
PACKAGES = {
    "x86_64": [
        "gcc_impl_linux-64=14.3.0=h054831b_20",
        "libgcc-devel_linux-64=14.3.0=hf649bbc_120",
        "binutils_impl_linux-64=2.46.1=default_hfdba357_103",
        "ld_impl_linux-64=2.46.1=default_hbd61a6d_103",
        "sysroot_linux-64=2.28=h4ee821c_9",
        "kernel-headers_linux-64=4.18.0=he073ed8_9",
    ],
    "aarch64": [
        "gcc_impl_linux-aarch64=14.3.0=h5aab4ac_18",
        "libgcc-devel_linux-aarch64=14.3.0=h8c5ef91_18",
        "binutils_impl_linux-aarch64=2.45.1=default_hc5fa074_102",
        "ld_impl_linux-aarch64=2.45.1=default_h27e1c4c_102",
        "sysroot_linux-aarch64=2.28=h585391f_9",
        "kernel-headers_linux-aarch64=4.18.0=h05a177a_9",
    ],
}


@dataclass(frozen=True)
class Toolchain:
    """The installed tools for one architecture."""

    # As `uname -m` prints it.
    architecture: str
    prefix: Path

    @property
    def target(self) -> str:
        """Rust's name for the platform."""
        return f"{self.architecture}-unknown-linux-gnu"

    @property
    def library_source(self) -> Path:
        """The source of Rust's standard library. It exists only if the host's Rust lacks the compiled library."""
        return self.prefix / "lib/rustlib/src/rust/library"

    def tool(self, name: str) -> Path:
        """Returns the path of a program, such as `gcc`."""
        return self.prefix / "bin" / f"{self.architecture}-conda-linux-gnu-{name}"


def main() -> None:
    """Installs the toolchain for the architecture in the argument, and prints its folder."""
    if len(sys.argv) != 2 or sys.argv[1] not in PACKAGES:
        sys.exit(f"usage: tuning/package/portable.py {' | '.join(PACKAGES)}")
    print(install(sys.argv[1]).prefix)


def target_directory() -> Path:
    """Returns the directory for the toolchains, and for what they compile."""
    return toolchain.target_directory() / "portable"


def install(architecture: str) -> Toolchain:
    """Returns the toolchain for an architecture, and installs it if it is missing."""
    packages = list(PACKAGES[architecture])
    if not (toolchain.rustc_path("sysroot") / f"lib/rustlib/{architecture}-unknown-linux-gnu/lib").exists():
        packages.append(f"rust-src={toolchain.rustc_detail('release')}")
    # Other packages get another path, which makes Cargo compile everything again.
    tools = Toolchain(architecture, target_directory() / f"toolchains/{architecture}-{digest(' '.join(packages))}")

    # The installation records its own path, so it is not valid after a move.
    mark = tools.prefix / f"installed-{digest(str(tools.prefix))}"
    if not mark.exists():
        create_environment(tools.prefix, packages)
        remove_library_path(tools)
        mark.touch()
    return tools


def digest(text: str) -> str:
    """Returns a short hash."""
    return hashlib.sha256(os.fsencode(text)).hexdigest()[:8]


def create_environment(prefix: Path, packages: list[str]) -> None:
    """Installs packages from conda-forge into an empty folder."""
    if platform.machine() != "x86_64":
        sys.exit("error: the portable toolchains run only on x86-64; to build for this host, run tuning/package/build")
    if shutil.which("micromamba") is None:
        sys.exit(
            "error: micromamba is not installed, and a portable build needs it to install its C compilers; "
            "install it, or run tuning/package/build to build for this host only"
        )

    print(f"installing {', '.join(packages)} in {prefix}", file=sys.stderr)
    shutil.rmtree(prefix, ignore_errors=True)
    prefix.parent.mkdir(parents=True, exist_ok=True)
    command = ["micromamba", "create", "--quiet", "--yes", "--override-channels", "-c", "conda-forge"]
    if subprocess.run([*command, "--prefix", prefix, *packages], stdout=sys.stderr, check=False).returncode != 0:
        sys.exit(
            "error: micromamba could not install the toolchain; if a package is no longer available, "
            "change PACKAGES in tuning/package/portable.py"
        )


def remove_library_path(tools: Toolchain) -> None:
    """Stops the compiler from making every program search the toolchain's folder for libraries."""
    for specs in tools.prefix.glob("lib/gcc/*/*/specs"):
        text = re.sub(r"%\{!static:-rpath [^}]*\}", "", specs.read_text(encoding="utf-8"))
        # The file may be a hard link into micromamba's cache.
        specs.unlink()
        specs.write_text(text, encoding="utf-8")


def check(program: Path) -> None:
    """Exits if a binary needs a later glibc than a release may, or has a search path for libraries."""
    headers = toolchain.output("readelf", "--wide", "--dynamic", "--version-info", str(program))
    for version in re.findall(r"\bGLIBC_(\w[\w.]*)", headers):
        # A name without a number, such as GLIBC_ABI_DT_RELR, is either private or recent.
        if not version[0].isdigit() or tuple(map(int, version.split("."))) > GLIBC_MAX:
            sys.exit(
                f"error: {program} needs GLIBC_{version}, but a release must run on glibc "
                f"{GLIBC_MAX[0]}.{GLIBC_MAX[1]}; `readelf --dyn-syms --wide` shows the functions to avoid"
            )
    if re.search(r"\((RPATH|RUNPATH)\)", headers):
        sys.exit(f"error: {program} has a search path for libraries; remove -rpath from the linker's arguments")


if __name__ == "__main__":
    main()
