"""The runs of the deterministic simulation."""

import os
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .step import QUOTED_LINES, Step

STANDARD_SEEDS = "0..500"
PLANTED_SEEDS = Path("tests/sim/planted-seeds.txt")
REGRESSION_SEEDS = Path("tests/sim/regression-seeds.txt")


def standard(step: Step) -> None:
    simulate(step, step.run.selection or STANDARD_SEEDS)
    simulate(step, "0..40", "--restore")
    simulate(step, "0..3", "--lagging")
    simulate(step, "0..30", "--drills")
    simulate(step, "0..20", "--links")
    for seed, *options in rows(REGRESSION_SEEDS):
        simulate(step, only(seed), *options)
    find_planted_bugs(step)


def more_seeds(step: Step) -> None:
    simulate(step, "500..20000" if step.run.full else "500..2000")
    simulate(step, "3..1000" if step.run.full else "3..76", "--lagging")
    simulate(step, "20..2000" if step.run.full else "20..100", "--links")


def balancing(step: Step) -> None:
    simulate(step, "0..30", "--balancing")


def simulate(step: Step, seeds: str, *options: str) -> None:
    step.check(" ".join(["seeds", seeds, *options]), simulator(step), *options, "--seeds", seeds)


def find_planted_bugs(step: Step) -> None:
    bugs = step.check("the list of planted bugs", simulator(step), "--list-planted")
    recorded = {bug: seed for bug, seed in rows(PLANTED_SEEDS)}
    if absent := sorted(recorded.keys() - set(bugs)):
        step.fail(f"the simulator lacks these bugs of {PLANTED_SEEDS}", absent)
    with ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        seeds = pool.map(lambda bug: find(step, bug, recorded.get(bug)), bugs)
        found = {bug: seed for bug, seed in zip(bugs, seeds, strict=True) if seed}
    step.notes.append(f"{len(found)} of {len(bugs)} planted bugs found")
    if os.environ.get("AQUIFER_REGENERATE"):
        comments = [line for line in PLANTED_SEEDS.read_text().splitlines(True) if line.startswith("#")]
        PLANTED_SEEDS.write_text("".join(comments + [f"{bug} {seed}\n" for bug, seed in found.items()]))
    elif outdated := found.items() - recorded.items():
        step.notes.append(f"{len(outdated)} needed a search; {PLANTED_SEEDS} explains how to avoid it")


def find(step: Step, bug: str, recorded: str | None) -> str | None:
    """Returns a seed that finds the bug. The recorded seed is tried first."""
    for seeds in [only(recorded), STANDARD_SEEDS] if recorded else [STANDARD_SEEDS]:
        options = ["--jobs", "1", "--planted", bug, "--until-found", "--seeds", seeds]
        passed, lines = step.execute(simulator(step), *options)
        if passed and (match := re.search(r"^seed (\d+) failed", "\n".join(lines), re.MULTILINE)):
            return match[1]
    step.fail(f"the search for the planted bug {bug}", lines[-QUOTED_LINES:])
    return None


def simulator(step: Step) -> Path:
    return step.run.target / "debug/aquifer-sim"


def only(seed: str) -> str:
    return f"{seed}..{int(seed) + 1}"


def rows(path: Path) -> list[list[str]]:
    return [words for line in path.read_text().splitlines() if (words := line.partition("#")[0].split())]
