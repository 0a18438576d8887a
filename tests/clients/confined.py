"""Runs a command like a service or container: under another root directory, as a user, with a system call filter.

Usage: confined.py ROOT USER FILE COMMAND...

FILE is either a systemd unit, whose SystemCallFilter= lines are used, or a container seccomp profile (.json).
"""

import ctypes
import errno
import json
import os
import pwd
import subprocess
import sys

ALLOW = 0x7FFF0000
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
    assert all(rule["action"] == "SCMP_ACT_ALLOW" for rule in told["syscalls"])
    return told["defaultErrnoRet"], told["syscalls"]


def load(library, default, rules):
    context = library.seccomp_init(refuse(default))
    assert context, "no filter can be made"
    for rule in rules:
        arguments = [
            Comparison(each["index"], OPERATORS[each["op"]], each["value"], each.get("valueTwo", 0))
            for each in rule.get("args", [])
        ]
        array = (Comparison * len(arguments))(*arguments)
        for name in rule["names"]:
            number = library.seccomp_syscall_resolve_name(name.encode())
            # A negative number means that the call does not exist on this architecture.
            if number >= 0:
                refused = library.seccomp_rule_add_array(context, ALLOW, number, len(arguments), array)
                assert refused == 0, f"{name}: {os.strerror(-refused)}"
    return context


def main():
    root, user, file, *command = sys.argv[1:]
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
    context = load(library, *(profile(text) if file.endswith(".json") else unit(text)))
    os.chroot(root)
    os.chdir("/")
    entry = pwd.getpwnam(user)
    os.setgroups([])
    os.setgid(entry.pw_gid)
    os.setuid(entry.pw_uid)
    refused = library.seccomp_load(context)
    assert refused == 0, os.strerror(-refused)
    os.execvp(command[0], command)


main()
