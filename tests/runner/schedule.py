"""Decides which steps run, and which of them run concurrently."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

from . import nextest, rotation
from .parts import EXTENDED, STANDARD, UNIT, Part
from .step import IS_ROOT, Run, Step

TOOLS = ["nextest", "deny", "librdkafka", "glibc"]


class Schedule:
    def __init__(self, run: Run) -> None:
        self.run = run
        self.commit = rotation.clean_commit()
        self.background = ThreadPoolExecutor(1)
        self.built = False

    def prepare(self, parts: list[Part], build: bool) -> bool:
        """Installs what the parts need while the build runs. Returns whether the tools are installed."""
        if not self.run.step("tools", partial(install, TOOLS)):
            return False
        installation = self.background.submit(self.install, "install", parts, quiet=build and IS_ROOT)
        if not IS_ROOT:
            installation.result()  # sudo may need the terminal.
        self.built = build and self.run.step("build", nextest.build)
        installation.result()
        return True

    def install(self, name: str, parts: list[Part], quiet: bool = False) -> None:
        components = list(dict.fromkeys(component for part in parts for component in part.installs.split()))
        if components:
            self.run.step(name, partial(install, components), quiet=quiet)

    def execute(self, parts: list[Part]) -> None:
        for part in parts:
            if part.needs_build and not self.built:
                self.run.omit(part.name, "requires the build")
        parts = [part for part in parts if self.built or not part.needs_build]
        suites = [part for part in parts if part.tests]
        # Tests have time limits, and they mostly wait. The other parts use the CPU time that they leave.
        # The long fault tests leave none.
        idle = bool(suites) and not self.run.full
        functions = self.background.submit(self.run_functions, parts, idle)
        if not idle:
            functions.result()
        # Client and fault tests share one run of nextest, so that its slots stay occupied.
        shared = [part for part in suites if part in STANDARD and part != UNIT]
        for part in suites:
            if part not in shared:
                self.run_tests([part])
            elif part == shared[0]:
                self.run_tests(shared)
        functions.result()

    def run_functions(self, parts: list[Part], idle: bool) -> None:
        for part in parts:
            if part.function and self.run.step(part.name, part.function, quiet=idle, idle=idle):
                self.record(part)

    def run_tests(self, parts: list[Part]) -> None:
        tests = " or ".join(f"({part.tests})" for part in parts)
        skips = self.run.skips.read_text()
        passed = self.run.step("+".join(part.name for part in parts), partial(nextest.run_tests, tests))
        if passed and skips == self.run.skips.read_text():
            for part in parts:
                self.record(part)

    def record(self, part: Part) -> None:
        if part in EXTENDED and self.commit and not self.run.selection:
            rotation.record(self.run, part).write_text(self.commit)


def install(components: list[str], step: Step) -> None:
    step.check("the installation", "tests/services/install.sh", *components)
