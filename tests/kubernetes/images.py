"""Builds the images from the releases' archives, without a registry, and gives them to the node."""

import shutil
from dataclasses import dataclass
from pathlib import Path

from node import PAUSE_IMAGE
from shell import run

PROGRAMS = ["buildah", "mmdebstrap", "tar"]
BASE_FILE = "bookworm.tar"
# The name from which the Containerfile starts.
BASE_IMAGE = "localhost/debian:bookworm-slim"
BUILDAH = ["buildah", "--storage-driver=vfs"]


@dataclass(frozen=True)
class Release:
    """An unpacked archive, and its image on the node."""

    manifest: Path
    repository: str
    tag: str


@dataclass(frozen=True)
class Releases:
    """The release under test, and the one before it."""

    current: Release
    previous: Release


def prepare_base(cache: Path) -> None:
    """Creates the base system once. It has the Containerfile's packages, and no sources, so the build needs no network."""
    if (cache / BASE_FILE).exists():
        return
    partial = cache / f"partial-{BASE_FILE}"
    run(
        *["unshare", "--mount", "mmdebstrap", "--variant=apt", "--include=libgssapi-krb5-2,netcat-openbsd,wget"],
        *['--customize-hook=: >"$1/etc/apt/sources.list"', "bookworm", partial],
    )
    partial.rename(cache / BASE_FILE)


def load(cache: Path, work: Path, current: Path, previous: Path) -> Releases:
    """Builds and imports all images."""
    create_image(BASE_IMAGE, cache / BASE_FILE, "/", '["sh"]')
    create_image(PAUSE_IMAGE, Path(shutil.which("catatonit") or ""), "/catatonit", '["/catatonit", "-P"]')
    import_image(PAUSE_IMAGE, work)
    return Releases(build(current, "current", work), build(previous, "previous", work))


def create_image(name: str, source: Path, target: str, command: str) -> None:
    """Creates an image with one file, or with the files of an archive."""
    container = run(*BUILDAH, "from", "scratch").strip()
    run(*BUILDAH, "add", container, source, target)
    run(*BUILDAH, "config", "--cmd", command, "--env", "PATH=/usr/sbin:/usr/bin", container)
    run(*BUILDAH, "commit", "--rm", container, name)


def build(archive: Path, tag: str, work: Path) -> Release:
    """Builds a release's image as its Containerfile says."""
    top = work / tag
    top.mkdir()
    run("tar", "--extract", "--file", archive, "--directory", top, "--strip-components=1")
    container = top / "share/ringkeeper/container"
    release = Release(container / "kubernetes.yaml", "localhost/ringkeeper", tag)

    name = f"{release.repository}:{tag}"
    run(
        *BUILDAH, "bud", "--isolation=chroot", "--pull-never", "--tag", name, "--file", container / "Containerfile", top
    )
    import_image(name, work)
    return release


def import_image(name: str, work: Path) -> None:
    """Copies an image to the node's runtime."""
    file = work / "image.tar"
    run(*BUILDAH, "push", name, f"docker-archive:{file}:{name}")
    run("ctr", "--namespace=k8s.io", "images", "import", file)
    file.unlink()
