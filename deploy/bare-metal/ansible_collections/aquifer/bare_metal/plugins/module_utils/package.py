"""Installs and unpacks a .deb or an .rpm without contacting a repository."""

import io
import subprocess
import tarfile

from . import files
from .files import BINARY, CACHE_DIR, PACKAGED_UNIT, Files
from .system import NodeError, require, run

# The installed package is kept, so that it can be installed again if its successor fails.
DEB = f"{CACHE_DIR}/aquifer.deb"
RPM = f"{CACHE_DIR}/aquifer.rpm"
PATHS = (DEB, RPM)


def is_installed(path: str) -> bool:
    """Whether the installed version is that of this file."""
    if path == DEB:
        version = run("dpkg-deb", "--show", "--showformat=ii ${Version}", path)
        installed = run("dpkg-query", "--show", "--showformat=${db:Status-Abbrev}${Version}", "aquifer")
    else:
        query = ["rpm", "--query", "--queryformat=%{VERSION}-%{RELEASE}"]
        version, installed = run(*query, "--package", path), run(*query, "aquifer")
    return installed.status == 0 and installed.stdout == version.stdout


def install(path: str) -> None:
    if path == DEB:
        require("dpkg", "--install", "--force-confdef", "--force-confold", path)
    else:
        # `install` also upgrades and downgrades, but it ignores a new build of the installed version.
        verb = "reinstall" if is_installed(path) else "install"
        require("dnf", "--assumeyes", "--disablerepo=*", verb, path)


def unpack(path: str, content: bytes) -> Files:
    """The binary and the unit in a package."""
    command = ["dpkg-deb", "--fsys-tarfile", "-"] if path == DEB else ["rpm2archive", "-"]
    done = subprocess.run(command, input=content, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    if done.returncode != 0:
        raise NodeError(f"aquifer_package cannot be unpacked: {done.stderr.decode(errors='replace')}")
    found: Files = {}
    with tarfile.open(fileobj=io.BytesIO(done.stdout)) as archive:
        for member in archive:
            name = "/" + member.name.lstrip("./")
            source = archive.extractfile(member) if name in (BINARY, PACKAGED_UNIT) else None
            if source:
                found[name] = files.new(name, source.read())
    if len(found) < 2:
        raise NodeError(
            f"aquifer_package must contain {BINARY} and {PACKAGED_UNIT}; name Aquifer's main package"
        )
    return found
