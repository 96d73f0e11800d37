"""Chooses the parts of the extended tier that CI runs.

The cache records the commit at which each part last passed.
"""

from collections.abc import Iterator
from pathlib import Path

from .git import fresh_seed, git
from .parts import EXTENDED, Part
from .step import Run

# The limits for a run without its build, and with it.
TEST_MINUTES = 55
TOTAL_MINUTES = 75
# For the tools of a part that has never passed with this cache.
INSTALLATION_MINUTES = 2
# For a part without a record, the commits of this period before HEAD count as changes.
RECENT_SECONDS = 24 * 3600


def queue(run: Run) -> list[Part]:
    """The parts, beginning with the one that has waited longest."""
    # The commit breaks ties, so that machines which always start with an empty cache also run every part.
    turn = fresh_seed() % len(EXTENDED)
    return sorted(EXTENDED[turn:] + EXTENDED[:turn], key=lambda part: last_passed(run, part))


def changed(run: Run, parts: list[Part]) -> Iterator[Part]:
    """Yields each part whose files have changed, if it fits into the time that remains at that moment."""
    build = sum(step.seconds for step in run.steps if step.name == "build") / 60
    for part in parts:
        if not has_changed(run, part):
            continue
        minutes = part.minutes + (0 if last_passed(run, part) else INSTALLATION_MINUTES)
        if run.seconds / 60 + minutes <= min(build + TEST_MINUTES, TOTAL_MINUTES):
            yield part
        else:
            run.skip(f"{part.name}: postponed to the next run for lack of time")
            if not record(run, part).exists():
                record(run, part).touch()


def record(run: Run, part: Part) -> Path:
    """A file with the commit. It is empty if the part was postponed before it ever passed."""
    return run.cache / f"{part.name}.passed"


def last_passed(run: Run, part: Part) -> float:
    path = record(run, part)
    return path.stat().st_mtime if path.exists() and path.read_text() else 0


def has_changed(run: Run, part: Part) -> bool:
    if not part.covers:
        return False
    base = record(run, part).read_text() if record(run, part).exists() else before_recent_commits()
    return not base or git("diff", "--name-only", base, "--", *part.covers.split()) != ""


def before_recent_commits() -> str | None:
    newest = git("log", "-1", "--format=%ct")
    return newest and git("rev-list", "-1", f"--before={int(newest) - RECENT_SECONDS}", "HEAD")
