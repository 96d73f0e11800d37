"""Rejects values that would reach a node as another text than the one in the inventory.

YAML reads an unquoted 01234567 as 342391, and `no` as false. Ansible keeps only the result, so the spelling
is read from the inventory's files again.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from datetime import date
from pathlib import Path
from typing import Any, NamedTuple

import yaml
from ansible import context
from ansible.errors import AnsibleError
from ansible.plugins.action import ActionBase

OPTIONS = ("aquifer_options", "aquifer_host_options")
# The options for which yes, no, on and off can only mean true and false.
SWITCHES = re.compile(
    r"[.](enabled?|required|no.acl.found|logins|unverified.\w+|compressed|blank|bucket.key|path.style|payload"
    r"|anonymous.changes)$"
)
# The argument specification does not describe the entries of these variables.
ENTRIES = ("aquifer_users", "aquifer_acls", "aquifer_files")
ENTRY_SWITCHES = ("absent", "cluster", "deny", "prefixed")
ENTRY_LISTS = ("mechanisms", "operations")
# An expression that inserts a variable as it is.
REFERENCE = re.compile(r"{{\s*([A-Za-z_][\w.]*)\s*(?:\|\s*string\s*)?}}")
MAX_DEPTH = 20
KINDS = [
    (type(None), "empty"),
    (bool, "a boolean"),
    ((int, float), "a number"),
    (date, "a date"),
    (bytes, "binary"),
    ((list, tuple), "a list"),
    (Mapping, "a mapping"),
]


class Spelling(NamedTuple):
    """An unquoted value that is not a text. Its place consists of the keys and indexes that lead to it."""

    place: tuple[object, ...]
    text: str
    value: object


def spellings(node: yaml.Node | None, place: tuple[object, ...] = ()) -> Iterator[Spelling]:
    if len(place) > MAX_DEPTH:
        return
    if isinstance(node, yaml.MappingNode):
        for key, value in node.value:
            yield from spellings(value, place if key.value == "<<" else (*place, key.value))
    elif isinstance(node, yaml.SequenceNode):
        for index, item in enumerate(node.value):
            yield from spellings(item, (*place, index))
    elif node is not None and re.search(":(bool|int|float)$", node.tag):
        yield Spelling(place, node.value, yaml.safe_load(node.value))


def kind_of(value: object) -> str:
    """A value from ansible-vault is a text, but not a `str`."""
    return next((name for kind, name in KINDS if isinstance(value, kind)), "a text")  # type: ignore[arg-type]


def allowed_kinds(place: tuple[Any, ...], specification: Mapping[str, Any]) -> list[str]:
    """The kinds of value that keep their meaning at a place. The first one is the usual one."""
    variable, key = place[0], place[-1]
    if variable == "aquifer_secret_options" and len(place) > 1:
        return ["a text"]
    if variable in OPTIONS and len(place) > 1:
        return ["a text", "a number", "a boolean", *(["a list"] if len(place) == 2 else [])]
    if variable in ENTRIES and len(place) > 2:
        if key in ENTRY_SWITCHES:
            return ["a boolean"]
        if key in ENTRY_LISTS:
            return ["a list", "a text"]
        return ["a text", *(["a number"] if key == "content" else [])]
    described: Mapping[str, Any] = {"options": specification}
    for key in place:
        if isinstance(key, int):
            described = {**described, "type": described.get("elements")}
        else:
            described = described.get("options", {}).get(key, {})
    if key == "password":
        return ["a text"]
    by_type = {"bool": ["a boolean", "a number"], "list": ["a list", "a number"], "dict": ["a mapping"]}
    return [*by_type.get(described.get("type", ""), ["a text", "a number"]), "a text"]


def is_switch(place: tuple[Any, ...], specification: Mapping[str, Any]) -> bool:
    if place[0] in OPTIONS:
        return bool(SWITCHES.search(str(place[-1])))
    return allowed_kinds(place, specification)[0] == "a boolean"


def keeps_its_text(spelling: Spelling) -> bool:
    has_digit_groups = bool(re.fullmatch(r"-?[1-9]\d{0,2}(_\d{3})+", spelling.text))
    return has_digit_groups or spelling.text.lower() == str(spelling.value).lower()


def name_of(place: tuple[Any, ...]) -> str:
    below = [f"entry {key + 1}" if isinstance(key, int) else str(key) for key in place[1:]]
    return " of ".join([*reversed(below), place[0]])


class Values:
    """The variables of a host before templating. No message contains a value, because it may be a secret."""

    def __init__(
        self, raw: Mapping[str, Any], spelt: Iterable[Spelling], specification: Mapping[str, Any]
    ) -> None:
        self._raw = raw
        self._altered = [it for it in spelt if not keeps_its_text(it)]
        self._specification = specification

    def faults(self, place: tuple[Any, ...], raw: object, value: object) -> Iterator[str]:
        """`value` is the result of templating `raw`."""
        kind, allowed = kind_of(value), allowed_kinds(place, self._specification)
        # Before version 2.19, Ansible converts a templated text that looks like JSON. It is written as JSON.
        takes_json = place[-1] == "content" or (place[0] in OPTIONS and len(place) == 2)
        is_json = takes_json and isinstance(raw, str) and kind in ("a list", "a mapping")
        if kind == "empty":
            yield f"{name_of(place)} has no value: set one, or remove the line"
        elif kind not in allowed and not is_json:
            advice = "put it in quotes where it is defined" if allowed[0] == "a text" else "correct it"
            yield f"{name_of(place)} must be {allowed[0]}, but YAML reads it as {kind}: {advice}"
        elif kind in allowed and isinstance(value, (Mapping, list)):
            origin, written = self._followed(place, raw)
            for key, item in value.items() if isinstance(value, Mapping) else enumerate(value):
                own = _at(written, [key], item)
                yield from self.faults((*place, key), own, item)
                if origin != place and self._is_altered((*origin, key), own, (*place, key)):
                    yield _unquoted((*origin, key), own)
        else:
            yield from self._spelling_faults(place, raw, place)

    def _spelling_faults(
        self, place: tuple[Any, ...], raw: object, use: tuple[Any, ...], depth: int = 0
    ) -> Iterator[str]:
        """Also covers the variables that a template inserts."""
        if raw is None:
            yield f"{name_of(place)}, which {name_of(use)} uses, has no value"
        elif self._is_altered(place, raw, use):
            yield _unquoted(place, raw)
        elif isinstance(raw, str) and depth < MAX_DEPTH:
            for name in REFERENCE.findall(raw):
                keys = tuple(name.split("."))
                yield from self._spelling_faults(keys, _at(self._raw, keys, ""), use, depth + 1)

    def _is_altered(self, place: tuple[Any, ...], raw: object, use: tuple[Any, ...]) -> bool:
        if isinstance(raw, bool) and is_switch(use, self._specification):
            return False
        same = [it for it in self._altered if it.place[-len(place) :] == place and it.value == raw]
        return any(kind_of(it.value) == kind_of(raw) for it in same)

    def _followed(self, place: tuple[Any, ...], raw: object) -> tuple[tuple[Any, ...], object]:
        """The variable that holds a list or a mapping, if the value only refers to it."""
        found = REFERENCE.fullmatch(raw) if isinstance(raw, str) else None
        keys = tuple(found[1].split(".")) if found else ()
        return (keys, _at(self._raw, keys, raw)) if keys else (place, raw)


def _unquoted(place: tuple[Any, ...], value: object) -> str:
    return f"YAML reads {name_of(place)} as {kind_of(value)}, which changes its text: put it in quotes"


def _at(value: Any, keys: Iterable[Any], default: object) -> object:  # noqa: ANN401
    for key in keys:
        is_index = isinstance(value, list) and isinstance(key, int) and key < len(value)
        if not is_index and not (isinstance(value, Mapping) and key in value):
            return default
        value = value[key]
    return value


def variable_files(variables: Mapping[str, Any], extra: Iterable[str]) -> list[Path]:
    """The YAML files that can define the variables of a host."""
    sources = [Path(it) for it in variables.get("ansible_inventory_sources", [])]
    places = [*sources, *(Path(it[1:]) for it in extra if it.startswith("@"))]
    names = [f"group_vars/{it}" for it in ["all", *variables["group_names"]]]
    names.append(f"host_vars/{variables['inventory_hostname']}")
    for directory in {Path(variables["playbook_dir"]), *(it if it.is_dir() else it.parent for it in sources)}:
        for name in names:
            places += [directory / f"{name}{suffix}" for suffix in ("", ".yml", ".yaml")]
    found = {path for it in places for path in [it, *it.rglob("*")] if path.is_file()}
    return sorted(path for path in found if path.suffix in ("", ".yml", ".yaml"))


class ActionModule(ActionBase):
    def run(self, tmp: None = None, *, task_vars: dict[str, Any]) -> dict[str, Any]:
        specification = self._task.args["specification"]
        paths = variable_files(task_vars, context.CLIARGS.get("extra_vars") or [])
        values = Values(task_vars, [it for path in paths for it in self.spellings_in(path)], specification)
        faults: list[str] = []
        for name in self._task.args["names"] or specification:
            if name in task_vars and specification[name]["type"] != "raw":
                faults += values.faults((name,), task_vars[name], self._templar.template(task_vars[name]))
        return {"failed": True, "msg": "\n".join(dict.fromkeys(faults))} if faults else {}

    def spellings_in(self, path: Path) -> list[Spelling]:
        """An inventory can also be a script, or in another format."""
        try:
            # The loader decrypts a file from ansible-vault into a temporary one.
            readable = self._loader.get_real_file(str(path.resolve()))
            try:
                return list(spellings(yaml.compose(Path(readable).read_bytes(), yaml.SafeLoader)))
            finally:
                self._loader.cleanup_tmp_file(readable)
        except (AnsibleError, OSError, ValueError, yaml.YAMLError):
            return []
