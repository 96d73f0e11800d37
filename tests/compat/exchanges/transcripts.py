"""Reads and writes transcripts, and compares Aquifer's responses with them."""

import re
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
ARROW = " -> "
# The label of the last step of a scenario that raised an exception.
FAILURE = "the scenario failed"

# The normalized response for each step. A step is named "scenario: label".
Transcript = dict[str, str]


def transcript_file(subject: str, release: str) -> Path:
    return HERE / "transcripts" / f"{subject}-{release}.txt"


def write_transcript(subject: str, release: str, transcript: Transcript) -> None:
    lines = [f"{step}{ARROW}{response}\n" for step, response in transcript.items()]
    transcript_file(subject, release).write_text("".join(lines))


def parse(lines: list[str]) -> Transcript:
    return {step: response for step, _, response in (line.partition(ARROW) for line in lines)}


def read_expected(subject: str, releases: list[str]) -> Transcript:
    """The responses of the first release that has the step. Version ranges are joined over all releases."""
    expected: Transcript = {}
    for release in releases:
        for step, response in parse(transcript_file(subject, release).read_text().splitlines()).items():
            both = f"{expected.setdefault(step, response)} {response}"
            if ranges := re.fullmatch(r"versions (\d+)-(\d+) versions (\d+)-(\d+)", both):
                bounds = [int(bound) for bound in ranges.groups()]
                expected[step] = f"versions {min(bounds)}-{max(bounds)}"
    return expected


def read_deliberate(subject: str) -> Transcript:
    """Aquifer's responses where it differs on purpose. Each paragraph starts with its reason in a comment."""
    file = HERE / "differences" / f"{subject}.txt"
    deliberate: Transcript = {}
    for paragraph in file.read_text().strip().split("\n\n") if file.exists() else []:
        if not paragraph.startswith("# "):
            sys.exit(f"{file}: this difference has no reason:\n{paragraph}")
        deliberate |= parse([line for line in paragraph.splitlines() if not line.startswith("#")])
    return deliberate


def compare(expected: Transcript, deliberate: Transcript, actual: Transcript) -> list[str]:
    """A report for each step that differs without a listed reason, and for each stale entry of the list."""
    reports = []
    failed = tuple(step.removesuffix(FAILURE) for step in actual if step.endswith(FAILURE))
    for step in expected | actual | deliberate:
        if step not in actual and step.startswith(failed):
            continue
        kafka, aquifer = expected.get(step, "absent"), actual.get(step, "absent")
        responses = f"{step}\n    Kafka   {kafka}\n    Aquifer {aquifer}"
        if step not in deliberate:
            reports += [responses] if aquifer != kafka else []
        elif aquifer == kafka:
            reports.append(f"{step}\n    no longer differs: remove it from the list of differences")
        elif aquifer != deliberate[step]:
            reports.append(f"{responses}\n    listed  {deliberate[step]}")
    return reports
