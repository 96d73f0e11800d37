#!/usr/bin/env python3
"""mirror.py SOURCE COPY: makes COPY equal to the directory SOURCE, and writes only the files that differ.

Cargo decides by modification time what to compile. Every file of a fresh clone is new, but an unchanged
file of COPY keeps its time.
"""

import shutil
import sys
from pathlib import Path


def remove(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def is_equal_file(source: Path, copy: Path) -> bool:
    if source.is_symlink() or not copy.exists() or source.lstat().st_mode != copy.lstat().st_mode:
        return False
    return source.read_bytes() == copy.read_bytes()


def mirror(source: Path, copy: Path, excluded: frozenset[str] = frozenset()) -> None:
    if source.is_dir() and not source.is_symlink():
        if copy.is_symlink() or not copy.is_dir():
            remove(copy)
            copy.mkdir(parents=True)
        names = {entry.name for entry in source.iterdir()} - excluded
        for entry in copy.iterdir():
            if entry.name not in names:
                remove(entry)
        for name in names:
            mirror(source / name, copy / name)
    elif not is_equal_file(source, copy):
        remove(copy)
        shutil.copy(source, copy, follow_symlinks=False)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    mirror(Path(sys.argv[1]), Path(sys.argv[2]), excluded=frozenset({"target"}))
