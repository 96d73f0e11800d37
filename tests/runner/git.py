"""What the runner reads from Git."""

import shutil
import subprocess


def git(*arguments: str) -> str | None:
    if not shutil.which("git"):
        return None
    result = subprocess.run(["git", *arguments], capture_output=True, text=True)
    return result.stdout.strip() if result.returncode == 0 else None


def clean_commit() -> str | None:
    """The checked-out commit, unless the working tree differs from it."""
    return git("rev-parse", "HEAD") if git("status", "--porcelain") == "" else None


def fresh_seed() -> int:
    """A number that differs between commits, but not between the runs of one commit."""
    return int((git("rev-parse", "HEAD") or "0")[:7], 16)
