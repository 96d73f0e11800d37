"""Builds the test programs, runs them with nextest, and keeps the evidence of each failed test."""

import json
import os
import platform
import re
import shutil
import subprocess
from pathlib import Path
from xml.etree import ElementTree

from .git import fresh_seed, git
from .step import QUOTED_LINES, Step, Test, cause

WORKSPACE = ["--locked", "--workspace", "--features", "aquifer-bench/librdkafka"]
# The crates that are not among the workspace's default members.
SUITES = "package(/^aquifer-(bench|compat|deploy|faults|harness)$/)"
# The ignored tests of default members that belong to the extended tier.
VENDORS = "package(aquifer-objects) and test(/^vendors::/)"
LONG_TABLE = "package(aquifer-tables) and test(10_000_commits)"
PROGRAMS = "programs.json"
SLOWEST_CRATES = 10


def build(step: Step) -> None:
    # The binary under test is linked against the oldest supported glibc, as the packaged binary is.
    sysroot = step.run.cache / f"glibc/{platform.machine()}-conda-linux-gnu/sysroot"
    os.environ["AQUIFER_BUILD_SYSROOT"] = str(sysroot)
    step.check("the build", "cargo", "test", *WORKSPACE, "--no-run", "--timings")
    note_slowest_crates(step)
    if step.run.full:
        step.check("the build for packages", "deploy/bare-metal/packages/build", "--sysroot", sysroot)
    if not step.failed:
        # With this list, nextest does not wait for the build directory, which clippy locks meanwhile.
        options = ["--cargo-quiet", "--list-type", "binaries-only", "--message-format", "json"]
        programs = subprocess.check_output(["cargo", "nextest", "list", *WORKSPACE, *options])
        (step.run.evidence / PROGRAMS).write_bytes(programs)


def note_slowest_crates(step: Step) -> None:
    report = step.run.target / "cargo-timings/cargo-timing.html"
    if report.exists() and (data := re.search(r"UNIT_DATA = (\[.*?\]);", report.read_text(), re.DOTALL)):
        for unit in sorted(json.loads(data[1]), key=lambda unit: -unit["duration"])[:SLOWEST_CRATES]:
            if unit["duration"]:
                step.notes.append(f"{unit['duration']:4.0f} s  {unit['name']}{unit['target']}")


def ignored(step: Step) -> None:
    run_tests(f"not {SUITES} and not ({VENDORS}) and not ({LONG_TABLE})", step, run_ignored="only")


def fresh_seeds(step: Step) -> None:
    files = (git("grep", "--files-with-matches", "proptest!", "*.rs") or "").split()
    # Only a property test has arguments.
    pattern = re.compile(r"#\[test\]\s+fn (\w+)\(\s*[^\s)]")
    names = [name for file in files for name in pattern.findall(Path(file).read_text())]
    names += ["under_random_faults", "random_moments", "power_cuts", "^recovery::(bank|majority|undelete)::"]
    seeds = [f"{name}={fresh_seed()}" for name in ["PROPTEST_RNG_SEED", "AQUIFER_FAULTS_SEED"]]
    step.notes.append(" ".join(seeds))
    run_tests(f"test(/{'|'.join(names)}/)", step, "env", "AQUIFER_FAULTS=short", *seeds)


def run_tests(tests: str, step: Step, *prefix: str, run_ignored: str = "all") -> None:
    profile = "full" if step.run.full else "default"
    # nextest ignores CARGO_TARGET_DIR for its reports.
    report = Path(f"target/nextest/{profile}/junit.xml")
    report.unlink(missing_ok=True)
    if step.run.selection:
        tests = f"({tests}) and test({step.run.selection})"
    command = f"cargo nextest run --profile {profile} --retries 0 --run-ignored {run_ignored}".split()
    programs = f"--binaries-metadata={step.run.evidence / PROGRAMS}"
    passed, lines = step.execute(*prefix, *command, programs, "-E", tests)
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
    for test in step.tests:
        # Tests of different crates may have the same name.
        if not (evidence_of(step, test) / "output.txt").exists():
            shutil.rmtree(evidence_of(step, test), ignore_errors=True)


def evidence_of(step: Step, test: Test) -> Path:
    """The directory to which the test's nodes, services and clients write their logs."""
    return step.run.evidence / test.name.replace("::", ".")
