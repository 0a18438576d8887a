"""Prints the recent system calls that a container seccomp profile neither allows nor fails with ENOSYS.

Usage: recent_calls.py PROFILE

Programs try a recent call first, and use an older one after ENOSYS. Some engines return EPERM for a call without a rule,
whatever the profile's default is. Calls after the profile's newest one need no rule, because runc fails them with ENOSYS.
"""

import ctypes
import errno
import json
import sys
from pathlib import Path

# Since Linux 5.1, new calls are numbered from 424 on all architectures.
RECENT = range(424, 512)
NATIVE_ARCHITECTURE = 0


def main() -> None:
    library = ctypes.CDLL("libseccomp.so.2")
    library.seccomp_syscall_resolve_num_arch.restype = ctypes.c_char_p
    names = [library.seccomp_syscall_resolve_num_arch(NATIVE_ARCHITECTURE, number) for number in RECENT]
    calls = [name.decode() for name in names if name]

    covered: set[str] = set()
    for rule in json.loads(Path(sys.argv[1]).read_text(encoding="utf-8"))["syscalls"]:
        if rule["action"] == "SCMP_ACT_ALLOW" or rule.get("errnoRet") == errno.ENOSYS:
            covered.update(rule["names"])

    newest = max(index for index, call in enumerate(calls) if call in covered)
    for call in calls[:newest]:
        if call not in covered:
            print(call)


main()
