"""The command line of tests/run, and the environment of its commands."""

import argparse
import os
import platform
import re
import signal
import sys
import tempfile
import time
import traceback
from pathlib import Path

from . import prerequisites, rotation
from .parts import DEPLOY, EXTENDED, STANDARD, Part
from .schedule import Schedule
from .step import Run
from .summary import summarize

USAGE = """tests/run [--full | --due] [PART ...]
       tests/run [--full] PART FILTER    only the part's tests whose names contain FILTER
       tests/run sim A..B                these seeds instead of 0..500"""

DESCRIPTION = """Installs what the tests need, runs them, and prints a summary. A failed part does not stop
the others. The exit status is 1 if a part failed, or if a check was skipped that tests/allowed-skips.txt
does not list.

The tier 'standard', which is the default:
{}
The tier 'extended':
{}
'deploy' selects ansible, packages and containers.
'tools' only installs nextest and the other build tools, 'install' only installs what the standard tier needs,
and 'build' only builds the binaries and the tests.
Debian packages are installed with apt-get. Everything else goes to $AQUIFER_TEST_CACHE
(default: ~/.cache/aquifer-tests)."""

# These words select no part. `binaries` is another name of `build`.
PREPARATIONS = ["tools", "install", "build", "binaries"]
WORDS: dict[str, list[Part]] = (
    {"standard": STANDARD, "extended": EXTENDED, "deploy": DEPLOY}
    | {part.name: [part] for part in STANDARD + EXTENDED}
    | {word: [] for word in PREPARATIONS}
)


def main() -> int:
    arguments = parse_arguments()
    words = arguments.parts or (["standard", "extended"] if arguments.full else ["standard"])
    parts = [part for part in STANDARD + EXTENDED if any(part in WORDS[word] for word in words)]
    installed = parts + (STANDARD if "install" in words else [])
    # A shell that was started with `su` lacks the directory of root's programs.
    os.environ["PATH"] += f"{os.pathsep}/usr/sbin"
    if missing := prerequisites.missing(installed + (EXTENDED if arguments.due else [])):
        print("tests/run: these prerequisites are missing:", *missing, sep="\n  ", file=sys.stderr)
        return 1

    run = create_run(arguments.full, arguments.selection)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    schedule = Schedule(run)
    build = arguments.due or "build" in words or "binaries" in words or any(p.needs_build for p in parts)
    try:
        if schedule.prepare(installed, build):
            schedule.execute(parts)
            if arguments.due and schedule.built:
                due = [part for part in rotation.due(run) if part not in parts]
                schedule.install("install-extended", due)
                schedule.execute(due)
    except KeyboardInterrupt:
        run.interrupt()
    except Exception:
        traceback.print_exc()
        run.interrupt()
    return 0 if summarize(run) else 1


def parse_arguments() -> argparse.Namespace:
    tiers = ("".join(f"  {p.name:<10} {p.description}\n" for p in tier) for tier in (STANDARD, EXTENDED))
    parser = argparse.ArgumentParser(
        "tests/run", USAGE, DESCRIPTION.format(*tiers), formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("parts", nargs="*", help=argparse.SUPPRESS)
    parser.add_argument(
        "--full",
        action="store_true",
        help="both tiers against the packaged build, with long fault tests and 20 000 seeds; it takes hours",
    )
    parser.add_argument(
        "--due",
        action="store_true",
        help="also the extended parts whose files have changed, or whose turn it is",
    )
    arguments = parser.parse_intermixed_args()
    words = arguments.parts
    arguments.selection = words.pop() if len(words) == 2 and is_selection(*words) else ""
    for word in words:
        if word.isdecimal() and "sim" in words:
            parser.error(f"seeds are a range; for this seed, run: tests/run sim {word}..{int(word) + 1}")
        if word not in WORDS:
            parser.error(f"unknown part '{word}'; tests/run --help lists the parts")
    if arguments.due and (arguments.full or arguments.selection):
        parser.error("--due cannot be combined with --full, a filter or seeds")
    return arguments


def is_selection(name: str, word: str) -> bool:
    if name == "sim":
        return re.fullmatch(r"\d+\.\.\d+", word) is not None
    # `balancing` is also a module of the fault tests, so the filter for them is `balancing::`.
    return word not in WORDS and any(part.name == name and part.tests for part in STANDARD + EXTENDED)


def create_run(full: bool, selection: str) -> Run:
    cache = Path(os.environ.get("AQUIFER_TEST_CACHE") or Path.home() / ".cache/aquifer-tests").absolute()
    target = Path(os.environ.get("CARGO_TARGET_DIR") or "target").absolute()
    for directory in (cache, target / "evidence"):
        directory.mkdir(parents=True, exist_ok=True)
    evidence = Path(tempfile.mkdtemp(prefix=time.strftime("%Y%m%d-%H%M%S-"), dir=target / "evidence"))
    run = Run(full, selection, cache, target, evidence)
    run.skips.touch()

    for name, path in {"PATH": "tools/bin", "PKG_CONFIG_PATH": "librdkafka"}.items():
        os.environ[name] = os.pathsep.join(filter(None, [str(cache / path), os.environ.get(name)]))
    os.environ.update(
        AQUIFER_TEST_CACHE=str(cache),
        AQUIFER_BIN=str(target / ("dist" if full else "debug") / "aquifer"),
        # The binary under test is linked against the oldest supported glibc, as the packaged binary is.
        AQUIFER_BUILD_SYSROOT=str(cache / f"glibc/{platform.machine()}-conda-linux-gnu/sysroot"),
        AQUIFER_EVIDENCE=str(evidence),
        AQUIFER_SKIP_LOG=str(run.skips),
    )
    os.environ.setdefault("AQUIFER_FAULTS_LOG", str(evidence / "measurements"))
    if full:
        os.environ["AQUIFER_FAULTS"] = "full"
    return run
