"""Reports variables that are neither `known` to the collection nor `derived` by it."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from difflib import get_close_matches
from typing import Any

from ansible.plugins.action import ActionBase
from ansible.utils.display import Display

PREFIX = "aquifer_"
SIMILARITY = 0.75


def words(value: object) -> Iterator[str]:
    """The words in the templates of a value."""
    if isinstance(value, str) and "{" in value:
        yield from re.findall(r"\w+", value)
    elif isinstance(value, (dict, list)):
        for item in value.values() if isinstance(value, dict) else value:
            yield from words(item)


def unknown(variables: Mapping[str, object], known: list[str]) -> Iterator[tuple[str, str | None]]:
    """Each unknown name, with the name that was probably meant."""
    # A variable that another one uses belongs to the site.
    used = {word for name in variables if name != "vars" for word in words(variables[name])}
    endings = [name[len(PREFIX) :] for name in known]
    for name in sorted(set(map(str, variables)) - used - set(known)):
        first, _, ending = name.lower().replace("-", "_").partition("_")
        if get_close_matches(f"{first}_", [PREFIX], cutoff=SIMILARITY):
            similar = get_close_matches(ending, endings, cutoff=SIMILARITY)
            # A further word, as in aquifer_binary_url, is no spelling mistake.
            similar = [it for it in similar if not ending.startswith(f"{it}_")]
            yield name, PREFIX + similar[0] if similar else None


class ActionModule(ActionBase):
    def run(self, tmp: None = None, *, task_vars: dict[str, Any]) -> dict[str, Any]:
        errors = []
        for name, meant in unknown(task_vars, self._task.args["known"]):
            if name in self._task.args["derived"]:
                continue
            if meant:
                errors.append(f"The variable {name} is unknown. Did you mean {meant}?")
            else:
                Display().warning(f"The variable {name} is unknown to aquifer.bare_metal, and has no effect.")
        advice = "If the site uses such a variable itself, add variable-names to aquifer_skip_checks."
        return {"failed": True, "msg": "\n".join([*errors, advice])} if errors else {}
