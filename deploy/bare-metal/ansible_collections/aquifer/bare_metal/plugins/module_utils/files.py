"""Reads and writes the files of an installation."""

import grp
import hashlib
import os
import stat
from pathlib import Path
from typing import Dict, NamedTuple, Optional

BINARY = "/usr/bin/aquifer"
CONFIG_DIR = "/etc/aquifer"
CONFIG = f"{CONFIG_DIR}/aquifer.properties"
SECRETS = f"{CONFIG_DIR}/secrets.env"
# Lists the files of aquifer_files, so that a file is removed when it leaves the inventory.
MANIFEST = f"{CONFIG_DIR}/.inventory-files"
LOCAL_UNIT = "/etc/systemd/system/aquifer.service"
PACKAGED_UNIT = "/usr/lib/systemd/system/aquifer.service"
CACHE_DIR = "/var/cache/aquifer"


class File(NamedTuple):
    # In check mode, the content of a new program or of a missing certificate is unknown.
    content: Optional[bytes]
    digest: str
    mode: int
    uid: int
    gid: int


# Files by path. None stands for a file that does not exist.
Files = Dict[str, Optional[File]]


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def text(file: Optional[File]) -> str:
    return (file.content or b"").decode(errors="replace") if file else ""


def node_group() -> int:
    """The id of the group aquifer, or -1 before it is created."""
    try:
        return grp.getgrnam("aquifer").gr_gid
    except KeyError:
        return -1


def new(path: str, content: Optional[bytes]) -> File:
    """A file with the permissions that it needs at this path."""
    if path == SECRETS:
        mode, gid = 0o600, 0
    elif path.startswith(f"{CONFIG_DIR}/"):
        mode, gid = 0o640, node_group()
    else:
        mode, gid = 0o755 if path == BINARY else 0o644, 0
    return File(content, "unknown" if content is None else digest(content), mode, 0, gid)


def read(path: str) -> Optional[File]:
    if not os.path.exists(path):
        return None
    content, status = Path(path).read_bytes(), os.stat(path)
    return File(content, digest(content), stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid)


def write(path: str, file: Optional[File]) -> None:
    """Replaces or removes a file atomically. A new file inherits the SELinux label of its directory."""
    target = Path(path)
    if file is None:
        if target.exists():
            target.unlink()
        return
    assert file.content is not None, "check mode installs nothing"
    for directory in reversed(target.parents):
        if not directory.exists():
            directory.mkdir()
            directory.chmod(0o755)
    partial = target.with_name(f".{target.name}.partial")
    try:
        with open(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as output:
            output.write(file.content)
            output.flush()
            os.fchown(output.fileno(), file.uid, file.gid)
            os.fchmod(output.fileno(), file.mode)
            os.fsync(output.fileno())
        partial.replace(target)
    finally:
        if partial.exists():
            partial.unlink()
