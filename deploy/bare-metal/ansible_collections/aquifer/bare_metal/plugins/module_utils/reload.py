"""Gives a running node files that need no restart, and restores the previous ones if anything gets worse."""

import time
from typing import Dict, List, Set

from . import conditions, health, restart, settings
from .certificates import ADVICE, ALL, Certificates
from .change import Change
from .files import CONFIG, MANIFEST
from .health import Node
from .restart import OBSERVE_SECONDS, PATIENCE_SECONDS, Rollout
from .settings import CONTROLLERS, LISTENER_KEYSTORE, NODE_KEYSTORE
from .system import NodeError, listed

# The node checks certificates and the files of links every 10 s, and the directory's password every 15 s.
LOAD_SECONDS = 16


def reload(change: Change, rollout: Rollout) -> None:
    node = Node()
    found = health.wait(PATIENCE_SECONDS, lambda: restart.late_conditions(node.report(), rollout))
    if found:
        raise NodeError(listed("The node's files are unchanged:", found))
    if CONFIG in change.paths and "controllers" not in rollout.skip_checks:
        _require_controllers(settings.options(change.before[CONFIG]), change.options)
    # If the files let a node serve again, the conditions that then become visible are not their fault.
    serves = not node.unready() and node.has_quorum()
    before, stoppable = node.report(), restart.safe_to_stop(node, rollout)
    has_link_files = any(path.startswith(settings.links_directory(change.options)) for path in change.paths)
    links = node.links() if has_link_files and "links" not in rollout.skip_checks else []
    listeners = Certificates(change, rollout.skip_checks)
    try:
        change.install()
        is_confirmed = _await_load(node, change, listeners, watches_links=bool(links))
        _require_links(node, {link["name"] for link in links if not link["problems"]})
        if serves:
            restart.observe(before, stoppable, rollout, 0 if is_confirmed else OBSERVE_SECONDS)
    except (NodeError, OSError) as error:
        raise NodeError(f"{error}\n{_roll_back(change, listeners)}") from None


def _await_load(node: Node, change: Change, listeners: Certificates, watches_links: bool) -> bool:
    """Returns whether the effect of the files is known, so that no late condition is to be expected."""
    loaded = [path for path in change.paths if path.startswith(settings.RELOADED) and path != MANIFEST]
    # Only a new certificate shows that the node has read a file. For the others, time has to pass.
    has_other_files = watches_links or not all(path.startswith(LISTENER_KEYSTORE) for path in loaded)
    deadline = time.monotonic() + LOAD_SECONDS
    unchanged = health.wait(LOAD_SECONDS, listeners.unchanged)
    if unchanged:
        _require_loaded(node, listeners)
    listeners.require_no_worse()
    if has_other_files:
        time.sleep(max(0.0, deadline - time.monotonic()))
    affects_nodes = bool({NODE_KEYSTORE, change.options.get("ssl.crl.location")} & set(loaded))
    return not unchanged and not affects_nodes


def _require_loaded(node: Node, listeners: Certificates) -> None:
    """A file that the node has refused must not stay, because the next start would load it."""
    refusals = conditions.named(node.report(), {"certificate-refused"})
    found = [it["message"] for it in refusals if str(it["node"]) == node.options.get("node.id")]
    if not found:
        names = health.wait(PATIENCE_SECONDS - LOAD_SECONDS, listeners.not_loaded)
        found = [f"listener {name} presents another certificate; see the node's log" for name in names]
    if found:
        raise NodeError(listed("The node has not loaded the new certificate:", found) + f"\n{ADVICE[ALL]}")


def _require_controllers(old: Dict[str, str], new: Dict[str, str]) -> None:
    """The node reads the list only at its next start, when a wrong one would keep it out of the cluster."""
    if old.get(CONTROLLERS) != new.get(CONTROLLERS) and not _reaches_others(new) and _reaches_others(old):
        raise NodeError(
            f"This host reaches no other controller in {new.get(CONTROLLERS)}, so the node could not join "
            "the cluster after a restart. Its files are unchanged.\nCorrect the inventory. If the "
            "controllers are only stopped, add -e aquifer_skip_checks=controllers"
        )


def _reaches_others(options: Dict[str, str]) -> bool:
    own = settings.advertised(options).values()
    listed_ones = [settings.endpoints(f"a://{it.strip()}") for it in options.get(CONTROLLERS, "").split(",")]
    others = [address for entry in listed_ones for address in entry.values() if address not in own]
    return any(not health.connection_error(*address) for address in others)


def _require_links(node: Node, names: Set[str]) -> None:
    """These links had no problem before. A condition reports a link's problem only much later."""

    def problems() -> List[str]:
        links = [link for link in node.links() if link["name"] in names]
        return [
            f"{link['name']}: {it['subject']}: {it['cause']}" for link in links for it in link["problems"]
        ]

    found = health.wait(PATIENCE_SECONDS, problems) if names else []
    if found:
        advice = "\nIf the change is intended, add -e aquifer_skip_checks=links"
        raise NodeError(listed("A link no longer works:", found) + advice)


def _roll_back(change: Change, listeners: Certificates) -> str:
    """Returns a description of the result."""
    try:
        change.revert()
    except (NodeError, OSError) as error:
        return f"The return to the previous files has failed too. {error}"
    remaining = health.wait(PATIENCE_SECONDS, listeners.not_restored)
    if remaining:
        return (
            f"The previous files were restored, but listener {', '.join(remaining)} does not present its "
            "previous certificate. See the node's log."
        )
    return "The previous files were restored, and the node has kept running."
