"""Reads the files for the module `node`, and transfers the program if the host lacks it."""

from __future__ import annotations

import base64
import json
import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from ansible.errors import AnsibleActionFail
from ansible.plugins.action import ActionBase

from ..filter.inventory import site_path
from ..module_utils.files import CONFIG_DIR, MANIFEST, digest


def entry(dest: str, content: bytes | None) -> dict[str, Any]:
    return {"dest": dest, "content": None if content is None else base64.b64encode(content).decode()}


class ActionModule(ActionBase):
    def run(self, tmp: None = None, *, task_vars: dict[str, Any]) -> dict[str, Any]:
        super().run(tmp, task_vars)
        arguments = dict(self._task.args)
        program, site_files = arguments.pop("program", None), arguments.pop("site_files", [])
        try:
            if arguments.get("files"):
                own = [
                    entry(file["dest"], self.content(file))
                    for file in arguments["files"]
                    if not file.get("unless")
                ]
                arguments["files"] = own + self.site_entries(site_files, own, task_vars)
            if program:
                arguments["program"] = {
                    "suffix": Path(program).suffix,
                    "digest": digest(Path(program).read_bytes()),
                }
            result = self._execute_module(module_args=arguments, task_vars=task_vars)
            if result.get("program_needed"):
                directory = self._connection._shell.tmpdir or self._make_tmp_path()
                arguments["program"]["transferred"] = self._transfer_file(program, f"{directory}/program")
                result = self._execute_module(module_args=arguments, task_vars=task_vars)
        except OSError as error:
            raise AnsibleActionFail(f"A file on the control host cannot be read: {error}") from None
        finally:
            self._remove_tmp_path(self._connection._shell.tmpdir)
        if result.get("program_needed"):
            raise AnsibleActionFail(f"{program} has changed during the run. Run the playbook again")
        return dict(result)

    def content(self, file: Mapping[str, Any]) -> bytes | None:
        if "content" in file:
            # Before version 2.19, Ansible converts a templated text that looks like JSON.
            value = file["content"]
            return (json.dumps(value) if isinstance(value, (dict, list)) else str(value)).encode()
        if self._task.check_mode and not os.path.exists(file["src"]):
            return None
        # The loader decrypts a file from ansible-vault into a temporary one.
        path = self._loader.get_real_file(file["src"])
        try:
            return Path(path).read_bytes()
        finally:
            self._loader.cleanup_tmp_file(path)

    def site_entries(
        self, site_files: list[Any], own: list[Any], variables: dict[str, Any]
    ) -> list[dict[str, Any]]:
        """The files of aquifer_files, and their list."""
        directories = [variables["inventory_dir"], variables["playbook_dir"]]
        taken, entries = {MANIFEST, *(it["dest"] for it in own)}, []
        for file in (it for given in site_files for it in expanded(given, directories)):
            dest = os.path.normpath(os.path.join(CONFIG_DIR, file["dest"]))
            if not dest.startswith(f"{CONFIG_DIR}/") or dest in taken:
                raise AnsibleActionFail(
                    f"aquifer_files: {dest} must be below {CONFIG_DIR}, and no other file's path"
                )
            taken.add(dest)
            entries.append(entry(dest, self.content(file)))
        manifest = "".join(sorted(f"{it['dest']}\n" for it in entries))
        return [*entries, dict(entry(MANIFEST, manifest.encode()), absent=not entries)]


def expanded(file: Mapping[str, Any], directories: list[str]) -> Iterator[Mapping[str, Any]]:
    """The files of one entry of aquifer_files, which can name a directory."""
    if set(file) not in ({"dest", "src"}, {"dest", "content"}):
        raise AnsibleActionFail(
            f"aquifer_files: an entry needs dest, and either src or content; it has {sorted(file)}"
        )
    if "content" in file:
        yield file
        return
    source = Path(site_path(file["src"], directories))
    found = [path for path in [source, *sorted(source.rglob("*"))] if path.is_file()] if file["src"] else []
    if not found:
        raise AnsibleActionFail(f"aquifer_files: the control host has no file at '{source}'")
    for path in found:
        name = path.name if path == source and file["dest"].endswith("/") else path.relative_to(source)
        yield {"src": str(path), "dest": os.path.join(file["dest"], name)}
