"""The checks that run no test."""

from .nextest import WORKSPACE
from .step import QUOTED_LINES, Step

DENY = ["cargo", "deny", "--log-level", "error", "check"]
ADVISORY_DATABASE = "https://github.com/RustSec/advisory-db"


def rust(step: Step) -> None:
    step.check("rustfmt", "cargo", "fmt", "--all", "--", "--check")
    step.check("licenses, bans and sources", *DENY, "bans", "licenses", "sources")
    options = ["--quiet", "--all-targets", "--keep-going"]
    step.check("clippy", "cargo", "clippy", *WORKSPACE, *options, "--", "-D", "warnings")


def advisories(step: Step) -> None:
    passed, lines = step.execute(*DENY, "advisories")
    if passed:
        return
    reachable, _ = step.execute("timeout", "20", "git", "ls-remote", "--quiet", ADVISORY_DATABASE, "HEAD")
    if reachable:
        step.fail("advisories", lines[-QUOTED_LINES:])
    else:
        step.skipped = True
        step.run.skip("cargo deny check advisories: the advisory database is unreachable")


def scripts(step: Step) -> None:
    step.check("formatting, lints and types", "tests/lint-scripts")
