"""The summary at the end of a run."""

import shutil
from fnmatch import fnmatchcase
from pathlib import Path

from .step import Run, announce

ALLOWED_SKIPS = Path("tests/allowed-skips.txt")
SLOWEST_TESTS = 10


def summarize(run: Run) -> bool:
    """Returns whether the run has passed. Only a run that has not passed keeps its evidence."""
    if (measurements := run.evidence / "measurements").exists():
        announce("measurements of the fault tests")
        print(measurements.read_text())
    announce("summary")
    tests = [test for step in run.steps for test in step.tests]
    if timed := [test for test in tests if test.seconds]:
        print("  the slowest tests")
        for test in sorted(timed, key=lambda test: -test.seconds)[:SLOWEST_TESTS]:
            print(f"  {test.seconds:7.0f} s  {test.name}")
        print()
    for step in run.steps:
        print(
            f"  {step.name:<18} {step.outcome:<11} {step.seconds:5.0f} s", *["(at idle priority)"] * step.idle
        )
        if step.tests:
            passed = sum(test.passed for test in step.tests)
            print(f"      {passed} tests passed, {len(step.tests) - passed} failed")
        for note in step.notes:
            print(f"      {note}")
    print(f"  {'total':<30} {run.seconds:5.0f} s\n")

    failures = [step.name for step in run.steps if step.outcome not in ("passed", "skipped")]
    if unlisted := report_skips(run):
        failures.append(f"{unlisted} skipped that {ALLOWED_SKIPS} does not list")
    if run.interrupted.is_set():
        failures.append("the run was interrupted")
    # A CI system may keep only the end of the output.
    for step in run.steps:
        if step.causes:
            print(f"\n  {step.name}", *step.causes, sep="\n    ")
    if tests:
        passed = sum(test.passed for test in tests)
        print(f"\ntests: {passed} passed, {len(tests) - passed} failed")
    if failures:
        print(f"\nThe logs are in {run.evidence}\nFAILED: {', '.join(failures)}")
    else:
        shutil.rmtree(run.evidence)
        print("\nPASSED")
    return not failures


def unlisted_skips(run: Run) -> list[str]:
    patterns = [line for line in ALLOWED_SKIPS.read_text().splitlines() if line and not line.startswith("#")]
    return [skip for skip in run.skipped() if not any(fnmatchcase(skip, pattern) for pattern in patterns)]


def report_skips(run: Run) -> int:
    """Prints the skips, and returns the number of those that are not allowed."""
    skips, unlisted = run.skipped(), unlisted_skips(run)
    print(f"  {len(skips)} skipped")
    for skip in skips:
        print(f"      {'NOT ALLOWED' if skip in unlisted else 'allowed'}: {skip}")
    return len(unlisted)
