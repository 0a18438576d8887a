"""Confines a program that must believe that it owns a host.

It gets its own namespaces, and cgroups below the caller's. Apart from its directory, the host's files and kernel settings are
read-only. When the program ends, the kernel kills all other processes in its namespace.
"""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import shell

CGROUPS = Path("/sys/fs/cgroup")
CONTROLLERS = {"blkio", "cpu", "cpuacct", "cpuset", "devices", "freezer", "memory", "pids"}
NAMESPACES = ["--cgroup", "--ipc", "--mount", "--net", "--pid", "--uts"]
# Where the cluster's programs keep their state.
STATE_DIRECTORIES = ["/opt", "/run", "/var/cache", "/var/lib", "/var/log", "/var/tmp"]
# kubelet would set these for the whole host. It is content if it reads these values.
KUBELET_SYSCTLS = {
    "kernel/keys/root_maxbytes": 25_000_000,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
}


def hierarchies() -> dict[str, str]:
    """Returns this process's cgroup in each hierarchy that the cluster needs, by the hierarchy's controllers."""
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {names: group.lstrip("/") for _, names, group in lines if CONTROLLERS & set(names.split(","))}


def obstacles(programs: list[str]) -> list[str]:
    """Returns what keeps this host from running a sandbox with these programs."""
    found = [f"{name} is not on the PATH" for name in [*programs, "unshare"] if not shutil.which(name)]
    if os.geteuid() != 0:
        found.append("it needs root")
    elif subprocess.run(["unshare", *NAMESPACES, "--fork", "true"], capture_output=True, check=False).returncode != 0:
        found.append("root may not create namespaces")

    groups = hierarchies()
    if not CONTROLLERS <= {name for names in groups for name in names.split(",")}:
        found.append(f"it needs cgroup v1, with the controllers {', '.join(sorted(CONTROLLERS))}")
    elif not all(os.access(CGROUPS / names / group, os.W_OK) for names, group in groups.items()):
        found.append("the cgroups of this process are not writable")
    return found


def run(command: list[str], work: Path, peers: Path) -> int:
    """Runs a command that calls `isolate`, and returns its exit code. `peers` is where it finds ZooKeeper."""
    groups = [CGROUPS / names / group / f"ringkeeper-{work.name}" for names, group in hierarchies().items()]
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(work),
        "RINGKEEPER_PEERS": str(peers),
        "TMPDIR": "/var/tmp",
        "KUBECONFIG": str(work / "kubeconfig"),
        "PYTHONUNBUFFERED": "1",
    }
    # The shell enters the cgroups first, so that they become the root of the new namespace.
    enter = 'while [ "$1" != -- ]; do echo $$ >"$1/cgroup.procs" || exit 3; shift; done; shift; exec "$@"'
    unshare = ["unshare", *NAMESPACES, "--fork", "--kill-child", "--mount-proc", "catatonit", "--"]
    for number in (signal.SIGHUP, signal.SIGTERM):
        signal.signal(number, lambda number, _frame: sys.exit(128 + number))

    try:
        for group in groups:
            create_cgroup(group)
        # An exception makes this call kill `unshare`, which takes the namespace with it.
        words = ["sh", "-c", enter, "sh", *groups, "--", *unshare, *command]
        return subprocess.run(words, env=environment, check=False).returncode
    finally:
        for group in filter(Path.exists, groups):
            shell.wait_until(f"{group} is empty", lambda group=group: remove_cgroup(group))


def create_cgroup(group: Path) -> None:
    """Creates a cgroup that may use all CPUs of its parent."""
    group.mkdir()
    for limit in group.glob("cpuset.*"):
        if limit.name in ("cpuset.cpus", "cpuset.mems"):
            limit.write_text((group.parent / limit.name).read_text())


def remove_cgroup(group: Path) -> bool:
    """Removes a cgroup with those below it. A frozen process must thaw before it can die."""
    for state in group.rglob("freezer.state"):
        state.write_text("THAWED")
    for directory, _, _ in os.walk(group, topdown=False):
        os.rmdir(directory)
    return True


def isolate(work: Path) -> None:
    """Sets up the mounts of the sandbox, in which this process must run."""
    shell.check(os.getppid() == 1, "this process runs in a sandbox")
    names = list(hierarchies())
    bind(work, work)
    shell.run("mount", "-o", "remount,bind,ro", "/")
    for directory in STATE_DIRECTORIES:
        private = work / "state" / directory.lstrip("/")
        private.mkdir(parents=True)
        bind(private, Path(directory))

    mount_own_cgroups(names)
    shell.run("mount", "-o", "remount,bind,ro", "/sys")
    # Only the settings in /proc/sys/net belong to a namespace.
    for directory in Path("/proc/sys").iterdir():
        if directory.name != "net":
            shell.run("mount", "--bind", "-o", "ro", directory, directory)
    for name, value in KUBELET_SYSCTLS.items():
        stand_in = Path("/run") / name.replace("/", ".")
        stand_in.write_text(f"{value}\n")
        bind(stand_in, Path("/proc/sys") / name)

    # Containers must see the volumes that kubelet mounts. The mounts are already detached from the host's.
    shell.run("mount", "--make-rshared", "/")


def mount_own_cgroups(hierarchy_names: list[str]) -> None:
    """Replaces the host's view of the cgroups with the one that starts at the sandbox's own."""
    shell.run("umount", "--recursive", CGROUPS)
    shell.run("mount", "-t", "tmpfs", "cgroups", CGROUPS)
    for names in hierarchy_names:
        (CGROUPS / names).mkdir()
        shell.run("mount", "-t", "cgroup", "-o", names, "cgroup", CGROUPS / names)
        for name in set(names.split(",")) - {names}:
            (CGROUPS / name).symlink_to(names)


def bind(source: Path, target: Path) -> None:
    """Makes `source` appear at `target`."""
    shell.run("mount", "--bind", source, target)
