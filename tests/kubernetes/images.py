"""Builds the images from the releases' archives, without a registry, and gives them to the node."""

import os
import shutil
from dataclasses import dataclass
from pathlib import Path

from node import PAUSE_IMAGE
from shell import run

# Where tests/setup installs ZooKeeper.
PEERS = Path(os.environ.get("RINGKEEPER_PEERS") or Path.home() / ".cache/ringkeeper-peers")
PROGRAMS = ["buildah", "busybox", "jlink", "mmdebstrap", "rclone", "tar"]
BASE_FILE = "bookworm.tar"
# The name from which the Containerfile starts.
BASE_IMAGE = "localhost/debian:bookworm-slim"
# A real ZooKeeper, in the layout of Bitnami's image.
ZOOKEEPER_IMAGE = "localhost/zookeeper:bitnami"
# Like rclone's own image, it has BusyBox and no bash.
RCLONE_IMAGE = "localhost/rclone:busybox"
JAVA_MODULES = "java.management,java.naming,java.security.jgss,java.security.sasl,java.xml,jdk.unsupported"
BUILDAH = ["buildah", "--storage-driver=vfs"]


@dataclass(frozen=True)
class ReleaseFiles:
    """A release's archive for this machine, and its chart."""

    archive: Path
    chart: Path


@dataclass(frozen=True)
class Release:
    """A release's plain manifest and chart, and its image on the node."""

    manifest: Path
    chart: Path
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


def load(cache: Path, work: Path, current: ReleaseFiles, previous: ReleaseFiles) -> Releases:
    """Builds and imports all images."""
    create_image(BASE_IMAGE, cache / BASE_FILE, "/", '["sh"]')
    create_image(PAUSE_IMAGE, program("catatonit"), "/catatonit", '["/catatonit", "-P"]')
    create_image(ZOOKEEPER_IMAGE, collect_zookeeper(work / "zookeeper"), "/", '["/entrypoint.sh"]', BASE_IMAGE)
    create_image(RCLONE_IMAGE, collect_rclone(work / "rclone"), "/", '["rclone"]')
    for name in [PAUSE_IMAGE, ZOOKEEPER_IMAGE, RCLONE_IMAGE]:
        import_image(name, work)
    return Releases(build(current, "current", work), build(previous, "previous", work))


def program(name: str) -> Path:
    """Returns the file of one of the host's programs."""
    return Path(shutil.which(name) or name).resolve()


def collect_zookeeper(root: Path) -> Path:
    """Fills a new directory with ZooKeeper, a Java runtime and the entry point, and returns it."""
    home = root / "opt/bitnami/zookeeper"
    shutil.copytree(PEERS / "jars", home / "lib", ignore=shutil.ignore_patterns("slf4j-*"))
    shutil.copytree(PEERS / "jars-log", home / "lib", dirs_exist_ok=True)
    run("jlink", f"--add-modules={JAVA_MODULES}", "--output", root / "opt/bitnami/java")
    shutil.copy(Path(__file__).with_name("zookeeper.sh"), root / "entrypoint.sh")
    (home / "conf").mkdir()
    (home / "conf").chmod(0o777)
    return root


def collect_rclone(root: Path) -> Path:
    """Fills a new directory with rclone and BusyBox, which must need no libraries, and returns it."""
    programs = root / "usr/bin"
    programs.mkdir(parents=True)
    for name in ["busybox", "rclone"]:
        shutil.copy(program(name), programs / name)
    for name in set(run("busybox", "--list").split()) - {"busybox"}:
        (programs / name).symlink_to("busybox")
    # conda-forge's rclone needs the loader, but no library.
    for loader in Path("/").glob("lib*/ld-linux*"):
        copy = root / loader.relative_to("/")
        copy.parent.mkdir(exist_ok=True)
        shutil.copy(loader, copy)
    return root


def create_image(name: str, source: Path, target: str, command: str, base: str = "scratch") -> None:
    """Creates an image that adds a file, or the files of an archive or a directory, to its base."""
    container = run(*BUILDAH, "from", "--pull-never", base).strip()
    run(*BUILDAH, "add", container, source, target)
    run(*BUILDAH, "config", "--cmd", command, "--env", "PATH=/usr/sbin:/usr/bin", container)
    run(*BUILDAH, "commit", "--rm", container, name)


def build(files: ReleaseFiles, tag: str, work: Path) -> Release:
    """Builds a release's image as its Containerfile says."""
    top = work / tag
    top.mkdir()
    run("tar", "--extract", "--file", files.archive, "--directory", top, "--strip-components=1")
    container = top / "share/ringkeeper/container"
    release = Release(container / "kubernetes.yaml", files.chart, "localhost/ringkeeper", tag)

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
