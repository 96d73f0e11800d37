#!/usr/bin/env python3
"""Compares Aquifer's responses with recorded responses of Apache Kafka.

Each module in subjects/ names its reference releases in RELEASES. Each of its functions whose name starts
with `scenario_` sends requests and writes the normalized responses to a transcript. The subjects share one
broker, except that those with DEFAULT_OPTIONS get a second broker with mostly default options.
"""

import argparse
import importlib
import sys
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from types import ModuleType

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[3] / "broker/protocol/messages/generator"))

import brokers  # noqa: E402
import transcripts  # noqa: E402
from exchange import Exchange  # noqa: E402
from transcripts import FAILURE, Transcript  # noqa: E402

SUBJECTS = sorted(file.stem for file in (transcripts.HERE / "subjects").glob("*.py"))
PREFIX = "scenario_"
# Scenarios mostly wait for timeouts and long polls.
CONCURRENCY = 6


def load(subject: str) -> ModuleType:
    return importlib.import_module(f"subjects.{subject}")


def run_scenario(
    broker: brokers.Broker, subject: str, name: str, scenario: Callable[[Exchange], None]
) -> Transcript:
    x = Exchange(broker, f"{subject}-{name}".replace("_", "-"))
    try:
        scenario(x)
    except Exception as error:
        frames = [frame for frame in traceback.extract_tb(error.__traceback__) if subject in frame.filename]
        x.transcript[FAILURE] = f"line {frames[0].lineno}: {error!r}"
    finally:
        x.close()
    return {f"{name}: {label}": response or "ok" for label, response in x.transcript.items()}


def run_subjects(broker: brokers.Broker, subjects: list[str]) -> dict[str, Transcript]:
    x = Exchange(broker, "start")
    x.require("FindCoordinator", 4, CoordinatorKeys=[x.group])
    x.require("OffsetFetch", 8, Groups=[{"GroupId": x.group}])
    x.require("FindCoordinator", 4, KeyType=1, CoordinatorKeys=[x.name])
    x.close()
    with ThreadPoolExecutor(CONCURRENCY) as pool:
        futures = {
            subject: [
                pool.submit(run_scenario, broker, subject, name.removeprefix(PREFIX), scenario)
                for name, scenario in vars(load(subject)).items()
                if name.startswith(PREFIX)
            ]
            for subject in subjects
        }
    return {
        subject: {step: response for future in scenarios for step, response in future.result().items()}
        for subject, scenarios in futures.items()
    }


def run_on(
    start: Callable[[bool], AbstractContextManager[brokers.Broker]], subjects: list[str]
) -> dict[str, Transcript]:
    results: dict[str, Transcript] = {}
    for defaults in (False, True):
        if selected := [
            name for name in subjects if getattr(load(name), "DEFAULT_OPTIONS", False) == defaults
        ]:
            with start(defaults) as broker:
                results |= run_subjects(broker, selected)
    return results


def record(subjects: list[str]) -> bool:
    complete = True
    for release in brokers.JARS:
        selected = [subject for subject in subjects if release in load(subject).RELEASES]
        for subject, transcript in run_on(partial(brokers.kafka, release), selected).items():
            transcripts.write_transcript(subject, release, transcript)
            print(f"{subject}: recorded {len(transcript)} responses of Kafka {release}")
            for step in (step for step in transcript if step.endswith(FAILURE)):
                print(f"{subject}: {step}: {transcript[step]}")
                complete = False
    return complete


def replay(binary: Path, subjects: list[str]) -> bool:
    equal = True
    for subject, actual in run_on(partial(brokers.aquifer, binary), subjects).items():
        expected = transcripts.read_expected(subject, load(subject).RELEASES)
        reports = transcripts.compare(expected, transcripts.read_deliberate(subject), actual)
        print(f"== {subject}: {len(reports)} of {len(expected)} responses differ", *reports, sep="\n")
        equal &= not reports
    return equal


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    recording = commands.add_parser("record", help="start Apache Kafka and rewrite the transcripts")
    replaying = commands.add_parser(
        "replay", help="start Aquifer and compare its responses with the transcripts"
    )
    replaying.add_argument("binary", type=Path, help="the aquifer binary")
    for command in (recording, replaying):
        command.add_argument("subjects", nargs="*", help=f"the default is all: {' '.join(SUBJECTS)}")
    arguments = parser.parse_args()
    if unknown := set(arguments.subjects) - set(SUBJECTS):
        parser.error(f"unknown subjects: {' '.join(sorted(unknown))}")
    subjects = arguments.subjects or SUBJECTS
    passed = record(subjects) if arguments.command == "record" else replay(arguments.binary, subjects)
    sys.exit(0 if passed else 1)


if __name__ == "__main__":
    main()
