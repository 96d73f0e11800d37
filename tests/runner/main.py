"""The command line of tests/run, and the environment of its commands."""

import argparse
import os
import re
import signal
import sys
import tempfile
import time
import traceback
from pathlib import Path

from . import pieces, prerequisites, rotation, simulation
from .git import clean_commit
from .parts import DEPLOY, EXTENDED, FAULTS, FULL, LONG_FAULTS, NEXTEST, STANDARD, Part
from .schedule import Schedule, components
from .step import Run
from .summary import summarize

USAGE = """tests/run [--full [--since COMMIT] | --due] [PART ...]
       tests/run [--full] PART FILTER    only the part's tests whose names contain FILTER
       tests/run sim A..B                only these seeds"""

DESCRIPTION = """Installs what the tests need, runs them, and prints a summary. A failed part does not stop
the others. The exit status is 1 if a part failed, or if a check was skipped that tests/allowed-skips.txt
does not list.

The tier 'standard', which is the default:
{}
The tier 'extended':
{}
The text before a hyphen, such as 'upgrade', selects all parts that begin with it.
With --full, 'faults' runs in these pieces:
  {}
'deploy' selects ansible, packages and containers.
'tools' only installs nextest and the other build tools, 'install' only installs what the standard tier needs,
and 'build' only builds the binaries and the tests.
Debian packages are installed with apt-get. Everything else goes to $AQUIFER_TEST_CACHE
(default: ~/.cache/aquifer-tests)."""

PARTS = STANDARD + EXTENDED
BUILD = Part("build", "", installs=NEXTEST)
# These words run no part, and install what the listed parts need. `binaries` is another name of `build`.
PREPARATIONS = {"tools": [BUILD], "install": STANDARD, "build": [BUILD], "binaries": [BUILD]}
GROUPS = {"standard": STANDARD, "extended": EXTENDED, "deploy": DEPLOY}
GROUPS |= {part.name: [part] for part in LONG_FAULTS}


def selected(word: str) -> list[Part]:
    return GROUPS.get(word) or [part for part in PARTS if word in (part.name, part.name.partition("-")[0])]


def is_known(word: str) -> bool:
    return word in PREPARATIONS or bool(selected(word))


def chosen(arguments: argparse.Namespace) -> list[Part]:
    words = arguments.parts or (["standard", "extended"] if arguments.full else ["standard"])
    named = [part for word in words for part in selected(word)]
    if arguments.full and not arguments.selection:
        return [part for part in FULL if part in named or (part in LONG_FAULTS and FAULTS in named)]
    return [part for part in PARTS + LONG_FAULTS if part in named]


def main() -> int:
    arguments = parse_arguments()
    words, parts = arguments.parts, chosen(arguments)
    installed = parts + [part for word in words for part in PREPARATIONS.get(word, [])]
    # A shell that was started with `su` lacks the directory of root's programs.
    os.environ["PATH"] += f"{os.pathsep}/usr/sbin"
    if missing := prerequisites.missing(installed + (EXTENDED if arguments.due else [])):
        print("tests/run: these prerequisites are missing:", *missing, sep="\n  ", file=sys.stderr)
        print("`cargo test` and `tests/run sim` need only Rust and a C compiler.", file=sys.stderr)
        return 1

    run = create_run(arguments.full, arguments.selection)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    schedule = Schedule(run)
    since = arguments.since or schedule.commit
    if run.full and not since:
        print("tests/run: the working tree has uncommitted changes, so this run cannot be resumed")
    if run.full and since and (arguments.since or not words):
        parts = [part for part in parts if not pieces.passed(run, part, since)]
    build = arguments.due or "build" in words or "binaries" in words or any(p.needs_build for p in parts)
    waiting = [part for part in rotation.queue(run) if part not in parts] if arguments.due else []
    # The part that has waited longest runs regardless of the time, so that no part can starve.
    turn, waiting = waiting[:1], waiting[1:]
    try:
        if schedule.prepare(installed + turn + [BUILD] * arguments.due, build):
            schedule.execute(parts + turn)
            for part in rotation.changed(run, waiting if schedule.built else []):
                schedule.install(f"install for {part.name}", components([part]))
                schedule.execute([part])
    except KeyboardInterrupt:
        run.interrupt()
    except Exception:
        traceback.print_exc()
        run.interrupt()
    if run.full and since:
        pieces.report(run, since)
    return 0 if summarize(run) else 1


def parse_arguments() -> argparse.Namespace:
    tiers = ("".join(f"  {p.name:<17} {p.description}\n" for p in tier) for tier in (STANDARD, EXTENDED))
    description = DESCRIPTION.format(*tiers, " ".join(part.name for part in LONG_FAULTS))
    parser = argparse.ArgumentParser(
        "tests/run", USAGE, description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("parts", nargs="*", help=argparse.SUPPRESS)
    parser.add_argument(
        "--full",
        action="store_true",
        help="both tiers against the packaged build, with long fault tests and more seeds; without PART, "
        "it omits the parts that have passed at this commit",
    )
    parser.add_argument(
        "--since", metavar="COMMIT", help="with --full, omit the parts that have passed at COMMIT or later"
    )
    parser.add_argument(
        "--due",
        action="store_true",
        help="also the extended part that has waited longest, and those whose files have changed",
    )
    arguments = parser.parse_intermixed_args()
    words = arguments.parts
    arguments.selection = words.pop() if len(words) == 2 and is_selection(*words) else ""
    if arguments.selection and words != ["sim"]:
        print(f"tests/run: selecting the tests whose names contain '{arguments.selection}'")
    elif arguments.selection and not simulation.parse_seeds(arguments.selection):
        parser.error(f"{arguments.selection} contains no seed; A..B includes A, but not B")
    for word in words:
        if word.isdecimal() and "sim" in words:
            parser.error(f"seeds are a range; for this seed, run: tests/run sim {word}..{int(word) + 1}")
        if not is_known(word):
            parser.error(f"unknown part '{word}'; tests/run --help lists the parts")
    if arguments.due and (arguments.full or arguments.selection):
        parser.error("--due cannot be combined with --full, a filter or seeds")
    if arguments.since and (not arguments.full or arguments.selection):
        parser.error("--since requires --full, and cannot be combined with a filter or seeds")
    if arguments.since and not (clean_commit() and pieces.precedes(arguments.since, "HEAD")):
        parser.error("--since requires HEAD or one of its ancestors, and no uncommitted changes")
    return arguments


def is_selection(name: str, word: str) -> bool:
    if name == "sim":
        return re.fullmatch(r"\d+\.\.\d+", word) is not None
    # `balancing` is also a module of the fault tests, so the filter for them is `balancing::`.
    return not is_known(word) and name not in GROUPS and any(not part.idle for part in selected(name))


def create_run(full: bool, selection: str) -> Run:
    cache = Path(os.environ.get("AQUIFER_TEST_CACHE") or Path.home() / ".cache/aquifer-tests").absolute()
    target = Path(os.environ.get("CARGO_TARGET_DIR") or "target").absolute()
    for directory in (cache, target / "evidence"):
        directory.mkdir(parents=True, exist_ok=True)
    evidence = Path(tempfile.mkdtemp(prefix=time.strftime("%Y%m%d-%H%M%S-"), dir=target / "evidence"))
    run = Run(full, selection, cache, target, evidence)
    run.skips.touch()

    for name, path in [("PATH", "nfpm"), ("PATH", "tools/bin"), ("PKG_CONFIG_PATH", "librdkafka")]:
        os.environ[name] = os.pathsep.join(filter(None, [str(cache / path), os.environ.get(name)]))
    os.environ.update(
        AQUIFER_TEST_CACHE=str(cache),
        AQUIFER_BIN=str(target / ("dist" if full else "debug") / "aquifer"),
        AQUIFER_EVIDENCE=str(evidence),
        AQUIFER_SKIP_LOG=str(run.skips),
    )
    os.environ.setdefault("AQUIFER_FAULTS_LOG", str(evidence / "measurements"))
    if full:
        os.environ["AQUIFER_FAULTS"] = "full"
    return run
