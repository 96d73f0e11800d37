"""What the steady drivers in Python share. scripts/moves_felt.py describes their input and output."""

import os
import sys
from collections.abc import Callable
from threading import Thread

BOOTSTRAP, NAME = sys.argv[1:]
INPUT, OUTPUT = f"{NAME}-in", f"{NAME}-out"


def report(*words: object) -> None:
    """Prints a line with one system call, so that the lines of different threads do not mix."""
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def run(write: Callable[[str], None], *background: Callable[[], None]) -> None:
    for work in background:
        Thread(target=work, daemon=True).start()
    for line in sys.stdin:
        write(line.strip())
