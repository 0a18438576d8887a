"""Runs a command like a service or container: under another root directory, as a user, with a system call filter.

Usage: confined.py [OPTIONS] ROOT USER FILE COMMAND...

USER is a name or a number. FILE is either a systemd unit, whose SystemCallFilter= lines are used, or a container seccomp
profile (.json).
"""

import argparse
import ctypes
import errno
import json
import os
import pwd
import resource
import subprocess
from typing import Any

Rule = dict[str, Any]

ALLOW = 0x7FFF0000
KILL_PROCESS = 0x80000000
IO_URING = ["io_uring_enter", "io_uring_register", "io_uring_setup"]
OPERATORS = {"SCMP_CMP_NE": 1, "SCMP_CMP_EQ": 4, "SCMP_CMP_MASKED_EQ": 7}


def refuse(number):
    return 0x00050000 | number


class Comparison(ctypes.Structure):
    _fields_ = [
        ("arg", ctypes.c_uint),
        ("op", ctypes.c_int),
        ("datum_a", ctypes.c_uint64),
        ("datum_b", ctypes.c_uint64),
    ]


def members(name):
    """Returns the system calls that a systemd name or group expands to."""
    if not name.startswith("@"):
        return {name}
    told = subprocess.run(["systemd-analyze", "syscall-filter", name], check=True, capture_output=True, text=True)
    words = [line.strip() for line in told.stdout.splitlines()[1:]]
    return set().union(*(members(word) for word in words if word and not word.startswith("#")))


def unit(text):
    """Returns a unit's default errno and rules. Filters allow system calls, or deny them if they start with ~."""
    # systemd always allows these calls, which are needed to start a service.
    allowed = members("@default") | {"execve"}
    for line in text.splitlines():
        key, _, value = line.partition("=")
        if key == "SystemCallFilter":
            named = set().union(*(members(name) for name in value.lstrip("~").split()))
            allowed = allowed - named if value.startswith("~") else allowed | named
    assert len(allowed) > 50, "the unit has no filter"
    return errno.EPERM, [{"names": sorted(allowed | {"execve"})}]


def profile(text):
    told = json.loads(text)
    assert told["defaultAction"] == "SCMP_ACT_ERRNO"
    for rule in told["syscalls"]:
        if rule["action"] != "SCMP_ACT_ALLOW":
            assert rule["action"] == "SCMP_ACT_ERRNO"
            rule["verdict"] = refuse(rule["errnoRet"])
    return told["defaultErrnoRet"], told["syscalls"]


def without(names: list[str], rules: list[Rule]) -> list[Rule]:
    """Removes these calls from the rules, so that the filter's default applies to them."""
    return [{**rule, "names": [name for name in rule["names"] if name not in names]} for rule in rules]


def with_io_uring(action, default, rules):
    """Changes what a filter does with the io_uring calls. An errno also becomes the filter's default."""
    if action == "allow":
        return default, rules
    rules = without(IO_URING, rules)
    if action == "kill":
        return default, [*rules, {"names": IO_URING, "verdict": KILL_PROCESS}]
    return getattr(errno, action), rules


def load(library, default, rules):
    context = library.seccomp_init(refuse(default))
    assert context, "no filter can be made"
    for rule in rules:
        verdict = rule.get("verdict", ALLOW)
        # libseccomp rejects a rule that repeats the default, so runc skips it too.
        if verdict == refuse(default):
            continue
        arguments = [
            Comparison(each["index"], OPERATORS[each["op"]], each["value"], each.get("valueTwo", 0))
            for each in rule.get("args", [])
        ]
        array = (Comparison * len(arguments))(*arguments)
        for name in rule["names"]:
            number = library.seccomp_syscall_resolve_name(name.encode())
            # A negative number means that the call does not exist on this architecture.
            if number >= 0:
                refused = library.seccomp_rule_add_array(context, verdict, number, len(arguments), array)
                assert refused == 0, f"{name}: {os.strerror(-refused)}"
    return context


def parse():
    parser = argparse.ArgumentParser()
    parser.add_argument("--io-uring", choices=["allow", "EPERM", "ENOSYS", "kill"], default="allow")
    parser.add_argument("--ignore-default-errno", action="store_true", help="use EPERM instead, as Docker 20.10 does")
    parser.add_argument("--without-rule", action="append", default=[], help="leave this call to the filter's default")
    parser.add_argument("--tasks", type=int, help="the limit on the user's processes and threads")
    parser.add_argument("--memlock-kib", type=int, help="the soft and hard limit on locked memory")
    parser.add_argument("--open-first", action="store_true", help="run a binary in a directory that USER may not enter")
    for name in ["root", "user", "file"]:
        parser.add_argument(name)
    parser.add_argument("command", nargs=argparse.REMAINDER)
    return parser.parse_args()


def become(user):
    uid, gid = (int(user), int(user)) if user.isdigit() else pwd.getpwnam(user)[2:4]
    os.setgroups([])
    os.setgid(gid)
    os.setuid(uid)


def main():
    options = parse()
    file, command = options.file, options.command
    library = ctypes.CDLL("libseccomp.so.2")
    library.seccomp_init.restype = ctypes.c_void_p
    library.seccomp_load.argtypes = [ctypes.c_void_p]
    library.seccomp_rule_add_array.argtypes = [
        ctypes.c_void_p,
        ctypes.c_uint32,
        ctypes.c_int,
        ctypes.c_uint,
        ctypes.POINTER(Comparison),
    ]
    with open(file, encoding="utf-8") as opened:
        text = opened.read()
    default, rules = profile(text) if file.endswith(".json") else unit(text)
    if options.ignore_default_errno:
        default = errno.EPERM
    rules = without(options.without_rule, rules)
    context = load(library, *with_io_uring(options.io_uring, default, rules))
    if options.memlock_kib is not None:
        resource.setrlimit(resource.RLIMIT_MEMLOCK, (options.memlock_kib * 1024,) * 2)
    if options.tasks is not None:
        resource.setrlimit(resource.RLIMIT_NPROC, (options.tasks,) * 2)
    os.chroot(options.root)
    os.chdir("/")
    program = os.open(command[0], os.O_RDONLY) if options.open_first else None
    become(options.user)
    refused = library.seccomp_load(context)
    assert refused == 0, os.strerror(-refused)
    if program is not None:
        os.execve(program, command, os.environ)
    os.execvp(command[0], command)


main()
