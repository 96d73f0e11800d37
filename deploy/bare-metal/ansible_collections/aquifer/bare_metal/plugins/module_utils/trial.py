"""Tries new files before they are installed.

`aquifer check` runs in a temporary copy of the node's unit. That unit has the new secrets, and sees a staged
directory at /etc/aquifer. The running node sees neither.
"""

import glob
import os
import re
import tempfile
from typing import Iterable, List

from . import files, package
from .change import Change
from .files import BINARY, CONFIG, CONFIG_DIR, LOCAL_UNIT, PACKAGED_UNIT, SECRETS, Files
from .system import NodeError, require, run

# The values of `aquifer check --skip`.
SERVICES = ("store", "directory", "identity-provider", "links")
# /run and /var may be mounted with noexec.
NEW_BINARY = "/usr/bin/aquifer-trial"
LIMIT_SECONDS = 180
JOURNAL_SECRET = "store.journal.secret"
# These settings would act on the node, or belong to a service that keeps running.
NOT_COPIED = re.compile(
    "Exec(St|Reload|Condition)|Type|Restart|Timeout|Watchdog|Standard|PIDFile|RuntimeDirectory"
)


def service_settings(texts: Iterable[str]) -> List[str]:
    """The lines of a unit and its drop-in files that define the environment and the sandbox."""
    lines = []
    for text in texts:
        section = ""
        for line in re.sub(r"(?m)^\s*[#;].*\n?", "", text).replace("\\\n", " ").splitlines():
            if line.strip().startswith("["):
                section = line.strip()
            elif section == "[Service]" and line.strip() and not NOT_COPIED.match(line.strip()):
                lines.append(line.strip())
    return lines


def missing(change: Change) -> List[str]:
    """The files and directories that the trial needs, and that check mode has not created."""
    writable = re.findall("(?m)^ReadWritePaths=(/[^ \n]*)", "\n".join(_unit_texts(change.after)))
    absent = [path for path in [CONFIG_DIR, *writable] if not os.path.exists(path)]
    return absent or [path for path, file in change.after.items() if file and file.content is None]


def reject_new_warnings(warnings: List[str], change: Change, skipped: List[str]) -> None:
    """A retired source or an old restore point is harmless, unless this run has changed the setting."""
    edited = [os.path.basename(path) for path in change.paths if change.before[path]]
    for warning in warnings:
        if warning.startswith("warning: links: ") and os.path.basename(warning) in edited:
            check = "links"
        elif JOURNAL_SECRET in warning and JOURNAL_SECRET in change.reasons:
            check = "journal-secret"
        else:
            continue
        if check not in skipped:
            advice = f"If the change is intended, add -e aquifer_skip_checks={check}"
            raise NodeError(f"A changed setting does not work. Nothing was installed.\n{warning}\n{advice}")


def perform(change: Change, skipped: List[str], hidden: List[str]) -> List[str]:
    """Returns the warnings, or fails if the node could not work with the new files, except `hidden`."""
    new = dict(change.after)
    for path in package.PATHS:
        file = new[path] if path in change.paths else None
        if file:
            new.update(package.unpack(path, file.content or b""))
    binary = BINARY if new[BINARY] == change.before[BINARY] else NEW_BINARY
    with tempfile.TemporaryDirectory(prefix="aquifer-trial-", dir="/run") as stage:
        name = f"{os.path.basename(stage)}.service"
        unit = f"/run/systemd/system/{name}"
        try:
            if binary == NEW_BINARY:
                files.write(binary, new[BINARY])
            _stage(change, stage)
            for path in hidden:
                files.write(stage + path, None)
            lines = [line.replace(SECRETS, stage + SECRETS) for line in service_settings(_unit_texts(new))]
            lines += [
                "Type=oneshot",
                f"TimeoutStartSec={LIMIT_SECONDS}",
                "ConfigurationDirectory=",
                f"BindReadOnlyPaths={stage}{CONFIG_DIR}:{CONFIG_DIR}",
                f"StandardOutput=file:{stage}/output",
                *_commands(binary, change, skipped),
            ]
            files.write(unit, files.new(unit, "\n".join(["[Service]", *lines, ""]).encode()))
            passed = run("systemctl", "start", name).status == 0
            output = files.text(files.read(f"{stage}/output")).strip()
        finally:
            run("systemctl", "reset-failed", name)
            files.write(unit, None)
            files.write(NEW_BINARY, None)
    if passed:
        return [line for line in output.splitlines() if line.startswith("warning: ")]
    output = re.sub("(?m)^(ok|warning): .*\n?", "", output).strip()
    output = output or run("journalctl", f"--unit={name}", "--no-pager", "--output=cat").stdout
    failed = [service for service in SERVICES if re.search(f"(?m)^[ -]*{service}: ", output)]
    if failed:
        output += "\nCorrect the inventory. Only if the service itself is down, add -e aquifer_skip_checks="
        output += ",".join(failed)
    raise NodeError(f"The node cannot work with these settings. Nothing was installed.\n{output}")


def _stage(change: Change, stage: str) -> None:
    os.makedirs(stage + CONFIG_DIR)
    require("cp", "--archive", f"{CONFIG_DIR}/.", stage + CONFIG_DIR)
    for path in change.paths:
        if path.startswith(f"{CONFIG_DIR}/"):
            if not os.path.realpath(os.path.dirname(stage + path)).startswith(stage):
                raise NodeError(f"{path} is below a symbolic link. Remove the link, or choose another dest")
            files.write(stage + path, change.after[path])


def _unit_texts(new: Files) -> List[str]:
    """The unit and its drop-in files, including the operator's, in systemd's order."""
    patterns = [f"{root}/systemd/system/aquifer.service.d/*.conf" for root in ("/usr/lib", "/run", "/etc")]
    drop_ins = {os.path.basename(path): files.read(path) for it in patterns for path in glob.glob(it)}
    drop_ins.update(
        {os.path.basename(path): new[path] for path in new if path.startswith(f"{LOCAL_UNIT}.d/")}
    )
    ordered = [new[LOCAL_UNIT] or new[PACKAGED_UNIT], *(drop_ins[name] for name in sorted(drop_ins))]
    return [files.text(file) for file in ordered]


def _commands(binary: str, change: Change, skipped: List[str]) -> List[str]:
    check = f"{binary} check --config {CONFIG}"
    if "--connect" in require(binary, "check", "--help"):
        return [f"ExecStart={check} --connect" + "".join(f" --skip {it}" for it in SERVICES if it in skipped)]
    # Before release 0.5.0, only the probe tests the store.
    if "store" in skipped or "broker" not in change.options.get("process.roles", "broker"):
        return [f"ExecStart={check}"]
    probe = f"{binary} store probe --config {CONFIG}"
    url = change.options.get("store.url", "").replace("%", "%%")
    return [f"""ExecStart=/bin/sh -c '{check} && {probe} "$$0"' "{url}\""""]
