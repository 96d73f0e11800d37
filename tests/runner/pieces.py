"""Makes the full run resumable.

The cache records the commit at which each part last passed in its full form, and how long the part took.
"""

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from .git import git
from .parts import FULL, Part
from .step import Run, announce


@dataclass(frozen=True)
class Piece:
    commit: str
    seconds: float
    tests: int
    skips: list[str]


def record(run: Run, part: Part) -> Path:
    return run.cache / f"{part.name}.full"


def save(run: Run, part: Part, commit: str) -> None:
    step = next(step for step in run.steps if step.name == part.name)
    names = {test.name for test in step.tests}
    skips = [skip for skip in run.skipped() if skip.partition(": ")[0] in names]
    piece = Piece(commit, step.seconds, len(step.tests), ["the whole part"] if step.skipped else skips)
    record(run, part).write_text(json.dumps(asdict(piece)))


def passed(run: Run, part: Part, since: str) -> Piece | None:
    """The part's record, if it is from a commit between `since` and HEAD."""
    if not record(run, part).exists():
        return None
    piece = Piece(**json.loads(record(run, part).read_text()))
    return piece if precedes(since, piece.commit) and precedes(piece.commit, "HEAD") else None


def precedes(first: str, second: str) -> bool:
    return git("merge-base", "--is-ancestor", first, second) is not None


def report(run: Run, since: str) -> None:
    announce("pieces of the full run")
    pieces = {part.name: piece for part in FULL if (piece := passed(run, part, since))}
    for name, piece in pieces.items():
        tests = f"{piece.tests:5} tests" if piece.tests else ""
        print(f"  {name:<18} {piece.commit[:10]} {piece.seconds:5.0f} s {tests}".rstrip())
        for skip in piece.skips:
            print(f"      skipped: {skip}")
    print("  not passed yet:", " ".join(part.name for part in FULL if part.name not in pieces) or "none")
