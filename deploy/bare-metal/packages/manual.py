"""manual.py REPOSITORY DESTINATION: copies the manual, and every file that it links to, for the packages.

The files keep their relative paths, so that the links work without a network.
A dangling link causes only a warning here, because the repository's own tests reject it.
"""

from __future__ import annotations

import re
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

# The page on monitoring tells the reader to install the files in the monitoring directory.
ENTRY_POINTS = ("README.md", "CHANGELOG.md", "docs", "deploy/bare-metal/monitoring")
CODE = re.compile(r"```.*?```|`[^`\n]*`", re.DOTALL)
LINK = re.compile(r"""\]\(([^)\s#]+)|\b(?:src|href)="([^"#]+)""")


def links(page: Path) -> Iterator[str]:
    """The relative targets of a page's links and images."""
    for markdown, html in LINK.findall(CODE.sub("", page.read_text(encoding="utf-8"))):
        if ":" not in markdown + html:
            yield markdown + html


def reachable(repository: Path) -> set[Path]:
    """The files of the entry points, and all files that can be reached from them by links."""
    files: set[Path] = set()
    pending = [repository / name for name in ENTRY_POINTS]
    while pending:
        path = pending.pop()
        if path.is_dir():
            pending.extend(
                child for child in path.iterdir() if not child.name.startswith((".", "__pycache__"))
            )
        elif path not in files:
            files.add(path)
            for link in links(path) if path.suffix == ".md" else ():
                target = (path.parent / link).resolve()
                if target.exists() and repository in target.parents:
                    pending.append(target)
                else:
                    print(f"manual.py: warning: {path} links to the missing file {link}", file=sys.stderr)
    return files


def main() -> None:
    repository, destination = Path(sys.argv[1]).resolve(), Path(sys.argv[2])
    for file in reachable(repository):
        copy = destination / file.relative_to(repository)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, copy)


main()
