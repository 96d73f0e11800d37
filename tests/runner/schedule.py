"""Decides which steps run, and which of them run concurrently."""

from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial

from . import cargo, nextest, pieces, rotation
from .git import clean_commit
from .parts import EXTENDED, NEXTEST, STANDARD, UNIT, Part
from .step import IS_ROOT, Run, Step
from .summary import unlisted_skips


class Schedule:
    def __init__(self, run: Run) -> None:
        self.run = run
        self.commit = clean_commit()
        self.background = ThreadPoolExecutor(1)
        self.installation: Future[bool] = Future()
        self.built = False

    def prepare(self, parts: list[Part], build: bool) -> bool:
        """Builds, and meanwhile installs what the parts need. Returns whether the build had its tools."""
        tools = NEXTEST.split() if "nextest" in components(parts) else []
        if tools and self.run.full:
            tools.append("nfpm")
        if not self.install("tools", tools):
            return False
        others = [component for component in components(parts) if component not in tools]
        self.installation = self.background.submit(self.install, "install", others, quiet=build and IS_ROOT)
        if not IS_ROOT:
            self.installation.result()  # sudo may need the terminal.
        self.built = build and self.run.step("build", nextest.build if tools else cargo.build)
        return True

    def install(self, name: str, names: list[str], quiet: bool = False) -> bool:
        return not names or self.run.step(name, partial(install, names), quiet=quiet)

    def execute(self, parts: list[Part]) -> None:
        for part in parts:
            if part.needs_build and not self.built:
                self.run.omit(part.name, "requires the build")
        parts = [part for part in parts if self.built or not part.needs_build]
        suites = [part for part in parts if not part.idle]
        # Tests have time limits, and they mostly wait. The other parts use the CPU time that they leave.
        idle = bool(suites)
        others = [self.background.submit(self.run_parts, [part], idle) for part in parts if part.idle]
        # Client and fault tests share one run of nextest, so that its slots stay occupied.
        shared = [part for part in suites if part in STANDARD and part.tests and not self.run.full]
        for part in suites:
            if part != UNIT:
                self.installation.result()
            if part not in shared[1:]:
                self.run_parts(shared if part in shared else [part])
        self.installation.result()
        for future in others:
            future.result()

    def run_parts(self, parts: list[Part], idle: bool = False) -> None:
        tests = " or ".join(f"({part.tests})" for part in parts)
        action = parts[0].function or partial(nextest.run_tests, tests)
        earlier_skips = unlisted_skips(self.run)
        passed = self.run.step("+".join(part.name for part in parts), action, quiet=idle, idle=idle)
        if not self.commit or self.run.selection:
            return
        if passed and parts[0] in EXTENDED:
            rotation.record(self.run, parts[0]).write_text(self.commit)
        if self.run.full and passed and unlisted_skips(self.run) == earlier_skips:
            pieces.save(self.run, parts[0], self.commit)
        elif self.run.full:
            pieces.record(self.run, parts[0]).unlink(missing_ok=True)


def components(parts: list[Part]) -> list[str]:
    """The released binaries come last, because they wait for the build, whose dependencies they reuse."""
    names = dict.fromkeys(name for part in parts for name in part.installs.split())
    return sorted(names, key=lambda name: name.startswith("released"))


def install(names: list[str], step: Step) -> None:
    step.check("the installation", "tests/services/install.sh", *names)
