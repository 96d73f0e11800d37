"""Builds the test programs, runs them with nextest, and keeps the evidence of each failed test."""

import shutil
import subprocess
from pathlib import Path
from xml.etree import ElementTree

from .step import QUOTED_LINES, Step, Test

WORKSPACE = ["--locked", "--workspace", "--features", "aquifer-bench/librdkafka"]
PROGRAMS = "programs.json"


def build(step: Step) -> None:
    # This also builds the binaries, because their crates have integration tests.
    step.check("the build", "cargo", "nextest", "run", *WORKSPACE, "--no-run")
    if step.run.full:
        options = ["--locked", "--profile", "dist", "-p", "aquifer-node"]
        step.check("the build for packages", "cargo", "build", *options)
    if not step.failed:
        # With this list, nextest does not wait for the build directory, which clippy locks meanwhile.
        options = ["--cargo-quiet", "--list-type", "binaries-only", "--message-format", "json"]
        programs = subprocess.check_output(["cargo", "nextest", "list", *WORKSPACE, *options])
        (step.run.evidence / PROGRAMS).write_bytes(programs)


def run_tests(tests: str, step: Step) -> None:
    profile = "full" if step.run.full else "default"
    # nextest ignores CARGO_TARGET_DIR for its reports.
    report = Path(f"target/nextest/{profile}/junit.xml")
    report.unlink(missing_ok=True)
    if step.run.selection:
        tests = f"({tests}) and test({step.run.selection})"
    command = f"cargo nextest run --profile {profile} --retries 0 --binaries-metadata".split()
    passed, lines = step.execute(*command, step.run.evidence / PROGRAMS, "-E", tests)
    if report.exists():
        read_report(step, report)
    if not step.failed and not (passed and step.tests):
        step.fail("nextest", lines[-QUOTED_LINES:])


def read_report(step: Step, report: Path) -> None:
    for case in ElementTree.parse(report).iter("testcase"):
        failures = case.findall("failure") + case.findall("error")
        test = Test(case.attrib["name"], float(case.attrib["time"]), passed=not failures)
        step.tests.append(test)
        if failures:
            directory = evidence_of(step, test)
            directory.mkdir(exist_ok=True)
            output = case.findtext("system-out", "") + case.findtext("system-err", "")
            with (directory / "output.txt").open("a") as file:
                file.write(output)
            subject = f"{case.get('classname')} {test.name} ({failures[0].get('type')})"
            step.fail(subject, [*cause(output), f"evidence: {directory}"])
    failed = [test for test in step.tests if not test.passed]
    step.notes.insert(0, f"{len(step.tests) - len(failed)} tests passed, {len(failed)} failed")
    for test in step.tests:
        # Tests of different crates may have the same name.
        if not (evidence_of(step, test) / "output.txt").exists():
            shutil.rmtree(evidence_of(step, test), ignore_errors=True)


def evidence_of(step: Step, test: Test) -> Path:
    """The directory to which the test's nodes, services and clients write their logs."""
    return step.run.evidence / test.name.replace("::", ".")


def cause(output: str) -> list[str]:
    """The first panic and the lines before it, which are often the last messages of a client."""
    lines = [line for line in output.split("\nstack backtrace:")[0].splitlines() if line.strip()]
    panic = next((number for number, line in enumerate(lines) if " panicked at " in line), None)
    return lines[-QUOTED_LINES:] if panic is None else lines[max(panic - 3, 0) :][:QUOTED_LINES]
