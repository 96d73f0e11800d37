"""Finds what the selected parts need and tests/services/install.sh cannot install."""

import ctypes
import errno
import subprocess

from .parts import Part

IO_URING_SETUP = 425

# Each entry is a shell command that must succeed, and the name of the prerequisite.
ALWAYS = {
    "cargo --version": "Rust, through rustup",
    "command -v cc": "a C compiler (Debian: gcc)",
    "git rev-parse HEAD": "Git, and a clone that it accepts: `git rev-parse HEAD` must succeed as this user",
    "command -v pkg-config": "pkg-config (Debian: pkg-config)",
    "command -v chrt": "chrt (Debian: util-linux)",
    "python3 -c 'import ensurepip'": "Python's venv module (Debian: python3-venv)",
    "command -v micromamba || command -v mamba || command -v conda": "micromamba, mamba or conda",
}
FOR_TESTS = {
    'test "$(id -u)" = 0': "root permissions, for packages, mounts, namespaces, loop devices and cgroups",
    "command -v apt-get": "a Debian system, for its packages",
    "command -v openssl": "OpenSSL (Debian: openssl)",
    "command -v ip": "ip (Debian: iproute2)",
    "command -v mkfs.ext4": "mkfs.ext4 (Debian: e2fsprogs)",
    "env kill -0 $$": "kill (Debian: procps)",
    "losetup --find": "loop devices, which need root and a privileged container or a host",
    "unshare --net --mount true": "namespaces, which need root and a privileged container or a host",
}
# By the components that need them.
FOR_COMPONENTS = {
    "kafka hdfs matrix linters": {
        "javac --release 17 --version": "JDK 17 (Debian: openjdk-17-jdk-headless)",
        "command -v mvn": "Maven (Debian: maven)",
    },
    "matrix logins nfpm": {r"go version | grep -E 'go1\.(2[6-9]|[3-9][0-9])'": "Go 1.26 or later"},
    "matrix logins linters browser": {"command -v npm": "Node.js with npm (Debian: npm)"},
    "matrix": {"python3.11 --version || python3.10 --version": "Python 3.10 or 3.11, for old clients"},
    "released": {
        'test "$(git rev-parse --is-shallow-repository)" != true': "the Git history: git fetch --unshallow"
    },
}


def missing(parts: list[Part]) -> list[str]:
    has_tests = any(part.tests for part in parts)
    components = {component for part in parts for component in part.installs.split()}
    checks = ALWAYS | (FOR_TESTS if has_tests else {})
    for users, more in FOR_COMPONENTS.items():
        if components.intersection(users.split()):
            checks |= more
    names = [name for command, name in checks.items() if not succeeds(command)]
    if has_tests and not has_io_uring():
        names.append("io_uring: see the sysctl kernel.io_uring_disabled, and a container's seccomp profile")
    return names


def succeeds(command: str) -> bool:
    return subprocess.run(command, shell=True, capture_output=True).returncode == 0


def has_io_uring() -> bool:
    # A kernel that offers the call rejects the null pointer.
    ctypes.CDLL(None, use_errno=True).syscall(IO_URING_SETUP, 1, None)
    return ctypes.get_errno() == errno.EFAULT
