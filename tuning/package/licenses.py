#!/usr/bin/env -S python3 -B
"""Prints THIRD-PARTY-LICENSES.txt: the license texts of everything that is linked into the binary.

It fails unless each crate can be used under accepted licenses, and contains their texts. The files of C code that a
crate bundles are included. (cargo-about takes minutes to compile, and does not cover the standard library.)
"""

import html
import re
import sys
from pathlib import Path

import toolchain
from toolchain import Crate

# The licenses that a linked crate may have, each with words that only its full text contains.
ACCEPTED = {
    "Apache-2.0": "terms and conditions for use, reproduction, and distribution",
    "BSD-2-Clause": "redistributions in binary form must reproduce",
    "BSD-3-Clause": "to endorse or promote products derived",
    "ISC": "with or without fee is hereby granted",
    "MIT": "the above copyright notice and this permission notice",
    # It applies to the crate's own files only, and requires that we say where their source is.
    "MPL-2.0": "distribution of executable form",
    "Unicode-3.0": "unicode license v3",
}
# These crates are published without the text of their license. Each has the license that we use it under, and the
# notices from its source or its repository.
PLOTTERS = ("MIT", ["Copyright (c) 2019-2021 Hao Hou <haohou302@gmail.com>"])
GLOMMIO_NOTICES = [
    "This product includes software developed at Datadog (https://www.datadoghq.com/). Copyright 2020 Datadog, Inc.",
    "Copyright 2024 Glommio Project Authors.",
]
WITHOUT_TEXT = {
    "glommio-ng": ("Apache-2.0", GLOMMIO_NOTICES),
    "maud": ("Apache-2.0", []),
    "p12-keystore": ("Apache-2.0", []),
    "plotters": PLOTTERS,
    "plotters-backend": PLOTTERS,
    "plotters-svg": PLOTTERS,
}
# The licenses of the standard library's own files, whose notices only name them.
LIBRARY_LICENSES = ["Apache-2.0", "LLVM-exception", "MIT", "BSD-2-Clause", "Unicode-3.0"]
LICENSE_FILE = re.compile(r"(?i).*(licen[cs]e|copying|copyright|notice)[^.]*(\.\d[^.]*)?(\.(txt|md))?")
NOT_LINKED_FOLDERS = {".github", "benches", "examples", "tests"}
INTRODUCTION = """\
Third-party software in Ringkeeper

Ringkeeper's own license is in the file LICENSE. The binary also contains the Rust crates in part 1, including the C
code that they bundle (AWS-LC in aws-lc-sys, mimalloc in libmimalloc-sys), and the Rust standard library in part 3.

None of them is modified. The source code of each crate is available from its repository, and under its name and
version from Cargo's default registry."""
LIBRARY_INTRODUCTION = """\
The standard library also contains its own copies of addr2line, adler2, memchr, miniz_oxide and object, whose licenses
are in part 1, and compiler_builtins, which is under MIT AND Apache-2.0 WITH LLVM-exception."""


class Texts:
    """Numbers the license texts. Texts that differ only in white space share a number."""

    def __init__(self) -> None:
        self.numbers: dict[str, int] = {}
        self.sections: list[str] = []

    def number(self, text: str) -> int:
        """Returns the number of a text, and adds the text if it is new."""
        key = " ".join(text.split())
        if key not in self.numbers:
            self.numbers[key] = len(self.numbers) + 1
            self.sections.append(heading(f"Text {self.numbers[key]}", "-") + "\n\n" + text.strip("\n"))
        return self.numbers[key]


def main() -> None:
    """Prints the file, or exits with every problem."""
    texts = Texts()
    entries = []
    problems = []
    for crate in toolchain.linked_crates():
        files = license_files(crate)
        if problem := find_problem(crate, files):
            problems.append(f"error: {crate.name} {crate.version} {problem}")
        entries.append(entry(crate, files, texts))
    if problems:
        sys.exit("\n".join(problems))

    parts = [
        INTRODUCTION,
        heading("1. Crates", "="),
        *entries,
        heading("2. The license texts of the crates", "="),
        *texts.sections,
        heading(f"3. The standard library of Rust {toolchain.rustc_detail('release')}", "="),
        *standard_library(),
    ]
    sys.stdout.buffer.write(("\n\n".join(parts) + "\n").encode())


def license_files(crate: Crate) -> dict[str, str]:
    """Returns the texts of a crate's license files and notices, by their paths."""
    files = {}
    for path in sorted(crate.folder.rglob("*")):
        relative = path.relative_to(crate.folder)
        is_linked = relative.parts[0] not in NOT_LINKED_FOLDERS
        if is_linked and LICENSE_FILE.fullmatch(path.name) and path.is_file():
            files[str(relative)] = read(path)
    # A symbolic link can be published as a file that contains only its target.
    files = {name: text for name, text in files.items() if len(text.split()) > 1}

    if crate.name in WITHOUT_TEXT:
        name, notices = WITHOUT_TEXT[crate.name]
        files[f"{name}, which the crate does not include"] = "\n\n".join([*notices, standard_text(name)])
    return files


def find_problem(crate: Crate, files: dict[str, str]) -> str | None:
    """Returns why a crate may not be released, if there is a reason."""
    if not crate.license:
        return "declares no license; replace the crate"
    if not is_satisfied(crate.license, set(ACCEPTED)):
        return f"has the license {crate.license}; replace the crate, or extend ACCEPTED in tuning/package/licenses.py"

    # Some files have their text in comments or quotations.
    words = " ".join(re.sub(r"[/#*>]", " ", " ".join(files.values())).lower().split())
    included = {name for name, phrase in ACCEPTED.items() if phrase in words}
    if not is_satisfied(crate.license, included):
        return f"lacks the text of its license {crate.license}; see WITHOUT_TEXT in tuning/package/licenses.py"
    return None


def is_satisfied(expression: str, licenses: set[str]) -> bool:
    """Returns whether these licenses are enough for an SPDX expression."""
    # Old manifests write a slash for OR.
    expression = expression.replace("/", " OR ")
    # Replace each innermost group with its result, as a name that is or is not among the licenses.
    while group := re.search(r"\(([^()]*)\)", expression):
        result = "satisfied" if is_satisfied(group[1], licenses) else "unsatisfied"
        expression = expression.replace(group[0], result)

    names = licenses | {"satisfied"}
    # AND binds more tightly than OR. A plus sign also offers later versions.
    choices = [choice.split(" AND ") for choice in expression.split(" OR ")]
    return any(all(name.strip().removesuffix("+") in names for name in choice) for choice in choices)


def entry(crate: Crate, files: dict[str, str], texts: Texts) -> str:
    """Returns the lines about one crate, which refer to its texts by number."""
    details = [f"License: {crate.license}"]
    if crate.repository:
        details.append(f"Repository: {crate.repository}")
    details += [f"{name}: text {texts.number(text)}" for name, text in files.items()]
    return "\n    ".join([f"{crate.name} {crate.version}", *details])


def standard_library() -> list[str]:
    """Returns the notices that come with the toolchain, without those of crates that this platform does not use."""
    libraries = toolchain.rustc_path("target-libdir")
    own, *dependencies = re.split(r"(?=<h3>)", toolchain_document("COPYRIGHT-library.html"))
    notices = [LIBRARY_INTRODUCTION, plain_text(own)]
    for section in dependencies:
        # A section whose heading is not understood is kept.
        crate = re.match(r"<h3>\W*([\w-]+?)-\d+\.", section)
        if crate is None or any(libraries.glob(f"lib{crate[1].replace('-', '_')}-*.rlib")):
            notices.append(plain_text(section))

    for name in LIBRARY_LICENSES:
        notices += [heading(name, "-"), standard_text(name)]
    return notices


def standard_text(name: str) -> str:
    """Returns the text of a license, without the placeholder for a copyright notice."""
    text = toolchain_document(f"licenses/{name}.txt")
    return text.replace("Copyright (c) <year> <copyright holders>\n\n", "").strip("\n")


def toolchain_document(name: str) -> str:
    """Returns one of the files about licenses that come with rustc."""
    path = toolchain.rustc_path("sysroot") / "share/doc/rust" / name
    if not path.exists():
        sys.exit(f"error: {path} is missing; use a Rust toolchain from rustup, which includes its licenses")
    return read(path)


def plain_text(markup: str) -> str:
    """Removes the tags and the repeated empty lines from HTML."""
    text = html.unescape(re.sub(r"<[^>]*>", "", markup))
    return re.sub(r"\n\s*\n", "\n\n", text).strip()


def heading(title: str, underline: str) -> str:
    """Returns an underlined title."""
    return f"{title}\n{underline * len(title)}"


def read(path: Path) -> str:
    """Returns the text of a file, whatever the locale is."""
    return path.read_text(encoding="utf-8", errors="replace")


if __name__ == "__main__":
    main()
