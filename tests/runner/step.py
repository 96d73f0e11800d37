"""A step of a run: its commands, its log, and its lines in the summary."""

import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

QUOTED_LINES = 25
LEADING_LINES = 8
POLL_SECONDS = 1
IS_ROOT = os.getuid() == 0


@dataclass
class Run:
    """The settings and the state that all steps share."""

    full: bool
    # The test filter or the range of seeds on the command line.
    selection: str
    cache: Path
    target: Path
    evidence: Path
    started: float = field(default_factory=time.monotonic)
    steps: list["Step"] = field(default_factory=list)
    processes: set["subprocess.Popen[bytes]"] = field(default_factory=set)
    interrupted: threading.Event = field(default_factory=threading.Event)

    @property
    def seconds(self) -> float:
        return time.monotonic() - self.started

    @property
    def skips(self) -> Path:
        return self.evidence / "skips"

    def step(
        self, name: str, action: Callable[["Step"], None], *, quiet: bool = False, idle: bool = False
    ) -> bool:
        """Runs a step, and returns whether it has passed. A quiet step writes only to its log."""
        step, started = Step(self, name, quiet=quiet, idle=idle), self.seconds
        self.steps.append(step)
        announce(f"{name}: started" + (f" in the background, with the log {step.log}" if quiet else ""))
        try:
            action(step)
        finally:
            step.seconds = self.seconds - started
        step.outcome = "FAILED" if step.failed else "skipped" if step.skipped else "passed"
        announce(f"{name}: {step.outcome}")
        return not step.failed

    def omit(self, name: str, reason: str) -> None:
        self.steps.append(Step(self, name, outcome="NOT RUN", notes=[reason]))

    def skip(self, reason: str) -> None:
        with self.skips.open("a") as skips:
            skips.write(f"SKIPPED: {reason}\n")

    def skipped(self) -> list[str]:
        return sorted({line.removeprefix("SKIPPED: ") for line in self.skips.read_text().splitlines()})

    def interrupt(self) -> None:
        self.interrupted.set()
        for process in list(self.processes):
            with suppress(ProcessLookupError):
                (os.killpg if IS_ROOT else os.kill)(process.pid, signal.SIGTERM)

    def follow(self, words: list[str], idle: bool, on_output: Callable[[str], None]) -> bool:
        """Runs a command, and returns whether it has succeeded."""

        def prepare() -> None:
            # A process group can be terminated as a whole, but sudo could not use the terminal in it.
            if IS_ROOT:
                os.setpgrp()
            if idle:
                os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))

        # A pipe would stay open as long as any process that the command has left behind.
        with tempfile.NamedTemporaryFile("a") as output, open(output.name, errors="replace") as reader:
            process = subprocess.Popen(
                words, stdin=subprocess.DEVNULL, stdout=output, stderr=output, preexec_fn=prepare
            )
            self.processes.add(process)
            while process.returncode is None:
                with suppress(subprocess.TimeoutExpired):
                    process.wait(POLL_SECONDS)
                on_output(reader.read())
        self.processes.discard(process)
        return process.returncode == 0


@dataclass(frozen=True)
class Test:
    name: str
    seconds: float
    passed: bool


@dataclass
class Step:
    run: Run
    name: str
    quiet: bool = False
    # The commands get only the CPU time that other processes leave unused.
    idle: bool = False
    outcome: str = "INTERRUPTED"
    failed: bool = False
    skipped: bool = False
    seconds: float = 0
    notes: list[str] = field(default_factory=list)
    causes: list[str] = field(default_factory=list)
    tests: list[Test] = field(default_factory=list)

    @property
    def log(self) -> Path:
        return self.run.evidence / f"{self.name}.log"

    def execute(self, *command: str | Path) -> tuple[bool, list[str]]:
        """Returns whether the command has succeeded, and its output."""
        if self.run.interrupted.is_set():
            raise KeyboardInterrupt
        words = [os.fspath(word) for word in command]
        output = []
        with self.log.open("a", buffering=1) as log:

            def on_output(text: str) -> None:
                output.append(text)
                log.write(text)
                if not self.quiet:
                    print(text, end="", flush=True)

            log.write(f"$ {' '.join(words)}\n")
            passed = self.run.follow(words, self.idle, on_output)
        if self.run.interrupted.is_set():
            raise KeyboardInterrupt
        return passed, "".join(output).splitlines()

    def check(self, subject: str, *command: str | Path) -> list[str]:
        """Returns the command's output. If the command fails, the step continues, and fails at its end."""
        passed, lines = self.execute(*command)
        if not passed:
            self.fail(subject, lines[-QUOTED_LINES:])
        return lines

    def fail(self, subject: str, details: list[str]) -> None:
        self.failed = True
        self.causes += [f"failed: {subject}", *(f"  {line[:500]}" for line in details if line.strip())]


def cause(output: str) -> list[str]:
    """The first panic and the end of the output, where a panic that quotes a log has the error."""
    lines = [line for line in output.split("\nstack backtrace:")[0].splitlines() if line.strip()]
    panic = next((number for number, line in enumerate(lines) if " panicked at " in line), None)
    # The lines before a panic are often the last messages of a client.
    lines = lines[-QUOTED_LINES:] if panic is None else lines[max(panic - 3, 0) :]
    if len(lines) > QUOTED_LINES:
        lines[LEADING_LINES : LEADING_LINES - QUOTED_LINES] = ["[...]"]
    return lines


def announce(text: str) -> None:
    sys.stdout.write(f"\n== {text} ({time.strftime('%T')})\n")
    sys.stdout.flush()
