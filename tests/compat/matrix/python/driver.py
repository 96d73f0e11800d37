"""The arguments and the output format that the Python drivers share."""

import sys

BOOTSTRAP, NAME, *TOPICS = sys.argv[1:]
PARTITIONS = 3
VALUES = [str(number).encode() for number in range(20)]
END = b"end"


def report(topic: str | None, offset: int | None, value: bytes | None) -> None:
    """Prints a record. Only a transaction marker has a value that starts with a zero byte."""
    text = "marker" if value and value[0] == 0 else (value or b"").decode()
    print(topic, offset, text, flush=True)
