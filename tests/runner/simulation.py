"""The runs of the deterministic simulation. `cargo test` has the first seeds and the planted bugs."""

from pathlib import Path

from .git import fresh_seed
from .step import Step

REGRESSION_SEEDS = Path("tests/sim/regression-seeds.txt")


def parse_seeds(text: str) -> range:
    return range(*map(int, text.split("..")))


def standard(step: Step) -> None:
    if step.run.selection:
        simulate(step, parse_seeds(step.run.selection))
        return
    simulate(step, range(50, 500))
    simulate(step, range(2, 40), "--restore")
    simulate(step, range(2, 30), "--undo")
    simulate(step, range(2, 10), "--tables")
    simulate(step, range(3), "--lagging")
    simulate(step, range(2, 30), "--drills")
    simulate(step, range(2, 20), "--links")
    simulate(step, range(1), "--balancing")
    simulate(step, range(7), "--network")
    for line in REGRESSION_SEEDS.read_text().splitlines():
        if words := line.partition("#")[0].split():
            simulate(step, range(int(words[0]), int(words[0]) + 1), *words[1:])


def more_seeds(third: int, step: Step) -> None:
    def share(seeds: range) -> range:
        return seeds[len(seeds) * third // 3 : len(seeds) * (third + 1) // 3]

    simulate(step, share(range(500, 3500 if step.run.full else 2000)))
    simulate(step, share(range(3, 150 if step.run.full else 76)), "--lagging")
    simulate(step, share(range(30, 600 if step.run.full else 300)), "--undo")
    simulate(step, share(range(10, 150 if step.run.full else 40)), "--tables")
    simulate(step, share(range(20, 200 if step.run.full else 100)), "--links")


def fresh_seeds(step: Step) -> None:
    first = fresh_seed()
    simulate(step, range(first, first + 200))
    for option in ["--restore", "--undo", "--tables", "--drills", "--links"]:
        simulate(step, range(first, first + 10), option)


def balancing(step: Step) -> None:
    simulate(step, range(2, 30), "--balancing")
    simulate(step, range(7, 28), "--network")


def simulate(step: Step, seeds: range, *options: str) -> None:
    arguments = [*options, "--seeds", f"{seeds.start}..{seeds.stop}"]
    step.check(" ".join(["cargo sim", *arguments]), step.run.target / "debug/aquifer-sim", *arguments)
