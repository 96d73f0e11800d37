"""Chooses the parts of the extended tier that CI runs.

The cache records the commit at which each part last passed.
"""

import subprocess
from pathlib import Path

from .parts import EXTENDED, Part
from .step import Run

# Parts without a change fill the run up to the first limit. No part is planned beyond the second one.
USUAL_MINUTES = 70
MOST_MINUTES = 80
# For a part without a record, the commits of this period before HEAD count as changes.
RECENT_SECONDS = 24 * 3600


def due(run: Run) -> list[Part]:
    """The parts whose files have changed, and then the parts that have waited longest."""
    chosen = [part for part in EXTENDED if part.always_due]
    others = [part for part in EXTENDED if not part.always_due]
    changed = [part for part in others if has_changed(run, part)]
    minutes = run.seconds / 60 + sum(part.minutes for part in chosen)
    for part in sorted(others, key=lambda part: (part not in changed, last_passed(run, part))):
        if minutes + part.minutes <= (MOST_MINUTES if part in changed else USUAL_MINUTES):
            chosen.append(part)
            minutes += part.minutes
        elif part in changed:
            run.skip(f"{part.name}: postponed to the next run for lack of time")
            if not record(run, part).exists():
                record(run, part).touch()
    return chosen


def clean_commit() -> str | None:
    """The checked-out commit, unless the working tree differs from it."""
    return git("rev-parse", "HEAD") if git("status", "--porcelain") == "" else None


def record(run: Run, part: Part) -> Path:
    """A file with the commit. It is empty if the part was postponed before it ever passed."""
    return run.cache / f"{part.name}.passed"


def last_passed(run: Run, part: Part) -> float:
    path = record(run, part)
    return path.stat().st_mtime if path.exists() and path.read_text() else 0


def has_changed(run: Run, part: Part) -> bool:
    base = record(run, part).read_text() if record(run, part).exists() else before_recent_commits()
    return not base or git("diff", "--name-only", base, "--", *part.covers.split()) != ""


def before_recent_commits() -> str | None:
    newest = git("log", "-1", "--format=%ct")
    return newest and git("rev-list", "-1", f"--before={int(newest) - RECENT_SECONDS}", "HEAD")


def git(*arguments: str) -> str | None:
    result = subprocess.run(["git", *arguments], capture_output=True, text=True)
    return result.stdout.strip() if result.returncode == 0 else None
