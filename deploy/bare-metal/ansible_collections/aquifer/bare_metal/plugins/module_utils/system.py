"""Commands and systemd on a node's host.

The code in module_utils and modules runs on the hosts, where RHEL 8 has only Python 3.6.
"""

import subprocess
from typing import Dict, List, NamedTuple, Optional

UNIT = "aquifer.service"


class NodeError(Exception):
    """Ends the task. The message is for the operator."""


def listed(title: str, lines: List[str]) -> str:
    return "\n  - ".join([title, *lines])


class Output(NamedTuple):
    status: int
    stdout: str
    stderr: str


def run(*command: str, timeout: Optional[float] = None) -> Output:
    try:
        done = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            encoding="utf-8",
            errors="replace",
            timeout=timeout,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return Output(1, "", str(error))
    return Output(done.returncode, done.stdout.strip(), done.stderr.strip())


def require(*command: str) -> str:
    """Runs a command that must succeed, and returns its output."""
    output = run(*command)
    if output.status != 0:
        raise NodeError(f"`{' '.join(command)}` failed: {output.stderr or output.stdout}")
    return output.stdout


def unit() -> Dict[str, str]:
    """The state of the node's unit, which need not exist."""
    lines = require("systemctl", "show", "--property=ActiveState,InvocationID,MainPID,UnitFileState", UNIT)
    return dict(
        {"InvocationID": "", "UnitFileState": ""}, **dict(it.split("=", 1) for it in lines.splitlines())
    )


def start_time() -> float:
    """When the node's process began. Before version 248, systemctl prints only whole seconds."""
    name, path = "org.freedesktop.systemd1", "/org/freedesktop/systemd1/unit/aquifer_2eservice"
    reply = require("busctl", "get-property", name, path, f"{name}.Service", "ExecMainStartTimestamp")
    return int(reply.split()[1]) / 1e6


def last_log_lines() -> str:
    return run("journalctl", f"_SYSTEMD_UNIT={UNIT}", "--lines=10", "--no-pager", "--output=cat").stdout
