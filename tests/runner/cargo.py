"""The README's two commands."""

import re
import tempfile

from .step import QUOTED_LINES, Step, Test, cause

# Cargo does not end a test that hangs.
TEST_LIMIT = "40m"


def build(step: Step) -> None:
    # This also builds the binaries, because their crates have integration tests.
    step.check("the build", "cargo", "test", "--locked", "--no-run")


def test(step: Step) -> None:
    options = ["--locked", "--no-fail-fast", *step.run.selection.split()]
    passed, lines = step.execute("timeout", TEST_LIMIT, "cargo", "test", *options)
    output = "\n".join(lines)
    for name, verdict in re.findall(r"^test (.+) \.\.\. (ok|FAILED)$", output, re.MULTILINE):
        step.tests.append(Test(name, 0, passed=verdict == "ok"))
        if verdict != "ok":
            step.fail(name, cause(output.partition(f"---- {name} stdout ----")[2].partition("\n---- ")[0]))
    if not step.failed and not (passed and step.tests):
        step.fail("no test has run" if passed else "cargo test", lines[-QUOTED_LINES:])


def first_command(step: Step) -> None:
    # In the usual directory, this build would replace the binary under test.
    options = ["--locked", "--quiet", "-p", "aquifer-node", f"--target-dir={step.run.target}/unoptimized"]
    with tempfile.TemporaryDirectory() as directory:
        demo = ["quickstart", "--demo", f"--dir={directory}", "--listen=127.0.0.1:0"]
        step.check("the demo", "cargo", "run", *options, "--", *demo)
