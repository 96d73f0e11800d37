"""The difference between a host's installation and the inventory."""

import os
from pathlib import Path
from typing import Dict, List

from . import files, package, settings, system
from .files import BINARY, CONFIG, CONFIG_DIR, LOCAL_UNIT, MANIFEST, PACKAGED_UNIT, SECRETS, Files
from .system import UNIT, NodeError, require

# Each data directory, the role that needs it, and a file that shows that a node has used it.
DATA = [("wal.dir", "broker", "disk.id"), ("metadata.dir", "controller", "log/db")]


class Change:
    def __init__(self, wanted: Files) -> None:
        """Files that `wanted` does not name stay as they are."""
        if MANIFEST in wanted:
            wanted = {**dict.fromkeys(files.text(files.read(MANIFEST)).splitlines()), **wanted}
        self.options = settings.options(wanted.get(CONFIG) or files.read(CONFIG))
        # The operator may have installed the files that these options name by other means.
        named = [value for name, value in self.options.items() if name.startswith(("store.", "ldap."))]
        places = [Path(value) for value in named if value.startswith(f"{CONFIG_DIR}/")]
        named = [str(path) for place in places for path in [place, *place.glob("*.xml")] if path.is_file()]
        paths = sorted({BINARY, CONFIG, SECRETS, LOCAL_UNIT, PACKAGED_UNIT, *named, *wanted})

        self.before: Files = {path: files.read(path) for path in paths}
        for path in package.PATHS:
            # An earlier run may have ended after it copied the package.
            if self.before.get(path) and not package.is_installed(path):
                self.before[path] = None
        self.after: Files = {**self.before, **wanted}
        self.paths = [path for path in paths if self.before[path] != self.after[path]]
        if not self.after[CONFIG]:
            raise NodeError("Aquifer is not installed on this host. Run the playbook site or replace first")

        unit = system.unit()
        self.enables = CONFIG in wanted and unit["UnitFileState"] != "enabled"
        self.was_active = unit["ActiveState"] == "active"
        self.has_process = unit["ActiveState"] in ("active", "activating") and unit["MainPID"] != "0"
        self.running = (
            settings.running(self.before) if self.has_process else settings.read_at_start(self.before)
        )
        self.reasons = settings.differences(self.running, settings.read_at_start(self.after))

    def require_same_data(self) -> None:
        """Refuses options with which the node would not find its data."""
        old, new = self.running.get(CONFIG) or settings.options(self.before[CONFIG]), self.options
        for option, role, entry in DATA:
            if not all(option in it and role in it.get("process.roles", role) for it in (old, new)):
                continue
            has_data = os.path.exists(f"{old[option]}/{entry}")
            if has_data and old.get("node.id", new.get("node.id")) != new.get("node.id"):
                raise NodeError(
                    f"{old[option]} holds the data of node {old['node.id']}. Correct aquifer_node_id, or "
                    "decommission and uninstall that node first. Nothing was installed"
                )
            is_same = os.path.realpath(old[option]) == os.path.realpath(new[option])
            is_moved = not self.has_process and os.path.exists(f"{new[option]}/{entry}")
            if (has_data or self._is_deployed()) and not is_same and not is_moved:
                raise NodeError(
                    f"{option} would change, but the node's data has not moved. On one host at a time, stop "
                    f"the node, run `mv -T {old[option]} {new[option]}`, check that {new[option]}/{entry} "
                    "exists, and run site with --limit. If the data is lost, add "
                    "-e aquifer_skip_checks=data-location. Nothing was installed"
                )

    def _is_deployed(self) -> bool:
        """Whether the configuration is neither the package's sample nor written by hand."""
        return files.text(self.before[CONFIG]).startswith("# Written by Ansible")

    def install(self) -> None:
        self._write({path: self.after[path] for path in self.paths})
        if self.enables:
            require("systemctl", "enable", UNIT)

    def revert(self) -> None:
        if self.enables:
            system.run("systemctl", "disable", UNIT)
        previous = {path: self.before[path] for path in self.paths}
        # A package has also replaced these files, and its predecessor may not have been a package.
        previous.update({path: self.before[path] for path in (BINARY, PACKAGED_UNIT) if self.before[path]})
        self._write({path: file for path, file in previous.items() if files.read(path) != file})

    def _write(self, wanted: Files) -> None:
        # The package comes first, because it contains a sample configuration.
        for path in sorted(wanted, key=lambda path: path not in package.PATHS):
            files.write(path, wanted[path])
            if path in package.PATHS and wanted[path]:
                package.install(path)
        if any("/systemd/" in path for path in wanted):
            require("systemctl", "daemon-reload")

    def diff(self) -> List[Dict[str, str]]:
        """The output of --diff. Only the options and the units are known to contain no secret."""
        found = []
        for path in sorted(set(self.paths) - {MANIFEST}):
            old, new = self.before[path], self.after[path]
            # A configuration that was written by hand may contain secrets.
            is_public = path == CONFIG and (not old or self._is_deployed())
            if (is_public or "/systemd/" in path) and files.text(old) != files.text(new):
                texts = {"before": files.text(old), "after": files.text(new)}
                found.append(dict(texts, before_header=path, after_header=path))
            else:
                found.append(
                    {"prepared": f"{path} is {'changed' if old and new else 'new' if new else 'removed'}\n"}
                )
        return found
