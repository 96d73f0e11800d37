"""The arguments and the output format that the Python drivers share."""

import sys

BOOTSTRAP, NAME, *TOPICS = sys.argv[1:]
MODE = TOPICS.pop(0) if TOPICS and TOPICS[0].startswith("--") else None
CODECS = TOPICS if MODE == "--write" else []
PARTITIONS = 3
VALUES = [str(number).encode() for number in range(20)]
EXCHANGED = [(f"{key}".encode(), f"{NAME}/{key}/{'x' * 100}".encode()) for key in range(3)]
END = b"end"


def text(data: bytes | None) -> str:
    """Only the key and the value of a transaction marker start with a zero byte."""
    return "marker" if data and data[0] == 0 else (data or b"").decode()


def report(
    topic: str | None, offset: int | None, timestamp: int | None, key: bytes | None, value: bytes | None
) -> None:
    print(topic, offset, timestamp or -1, text(key), text(value), flush=True)
