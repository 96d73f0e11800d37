"""Starts or restarts the node with new files, and restores the previous ones if anything gets worse."""

import time
from typing import Dict, List, NamedTuple, Optional, Set

from . import conditions, files, health, settings, system
from .certificates import Certificates
from .change import Change
from .conditions import DOWN, NOT_READY, SLOW, Condition
from .health import Node, Report
from .system import UNIT, NodeError, listed, require

# How long the cluster must be free of new conditions. Nodes report reduced copies after 8 s.
OBSERVE_SECONDS = 10
# The time limit for an obstacle that waiting is unlikely to remove.
PATIENCE_SECONDS = 30
# A node that repairs one of its disks exits once, and it has two disks.
MAX_STARTS = 3
RESTORE_ADVICE = "If these hosts are to replace the lost cluster of this store, run the playbook restore."


class Rollout(NamedTuple):
    """The position of this host in a run. The module `node` describes the fields."""

    node_id: int
    nodes: List[int]
    brokers: List[int]
    restarted: List[int]
    last_health: Optional[Report]
    skip_checks: List[str]
    start_seconds: int
    gate_seconds: int


class StillStarting(NodeError):
    """The node is running, but is not ready yet."""


def start(change: Change, rollout: Rollout) -> None:
    """Starts a node that does not serve. A start that is in progress with the right settings continues."""
    certificates = Certificates(change, rollout.skip_checks)
    if change.reasons or not change.has_process:
        _stop()
    try:
        change.install()
        _start(change, rollout)
        certificates.require_no_worse()
    except (NodeError, OSError) as error:
        advice = f"\n{RESTORE_ADVICE}" if "run `aquifer restore`" in str(error) else ""
        # A new node may only be waiting for the others, and has no better files to return to.
        if not change.paths or (isinstance(error, StillStarting) and not change.before[files.CONFIG]):
            outcome = "Correct the inventory or the host, and run site again."
            raise NodeError(f"{error}\n{outcome}{advice}") from None
        _stop()
        change.revert()
        outcome = "The previous files were restored, and the node is stopped."
        raise NodeError(f"{error}\n{outcome}{advice}") from None


def restart(change: Change, rollout: Rollout) -> None:
    node = Node()
    seconds = min(rollout.gate_seconds, PATIENCE_SECONDS)
    found = health.wait(seconds, lambda: obstacles(node, rollout))
    if found and not conditions.named(node.report(), DOWN):
        found = health.wait(rollout.gate_seconds - seconds, lambda: obstacles(node, rollout))
    if found:
        raise NodeError(listed("The node was not restarted, and its files are unchanged:", found))
    before = node.report()
    stoppable = safe_to_stop(node, rollout)
    certificates = Certificates(change, rollout.skip_checks)
    reachable = [name for name, error in node.listener_errors().items() if not error]
    # The node hands over its partitions, uploads its WAL, and transfers the leadership of the quorum.
    _stop()
    try:
        change.install()
        _start(change, rollout)
        if "advertised-listeners" not in rollout.skip_checks:
            _require_listeners(reachable)
        certificates.require_no_worse()
        observe(before, stoppable, rollout)
    except (NodeError, OSError) as error:
        raise NodeError(f"{error}\n{_roll_back(change, rollout)}") from None


def safe_to_stop(node: Node, rollout: Rollout) -> List[int]:
    return [other for other in rollout.nodes if not node.stop_obstacles(other)]


def late_conditions(report: Optional[Report], rollout: Rollout) -> List[str]:
    """The conditions that have appeared after the previous host passed its checks."""
    # A problem that precedes the first update may be the reason for the run.
    late = _added(rollout.last_health, report, rollout.restarted, rollout) if rollout.restarted else []
    return [f"since the previous host was updated: {line}" for line in conditions.describe(late)]


def obstacles(node: Node, rollout: Rollout) -> List[str]:
    """The reasons not to restart the node now."""
    report = node.report()
    found = late_conditions(report, rollout)
    mismatches = conditions.named(report, {"store-mismatch"} - set(rollout.skip_checks))
    found += [f"a broker would not start again: {line}" for line in conditions.describe(mismatches)]
    # A single node is never safe to stop.
    if len(rollout.nodes) == 1 or "safe-to-stop" in rollout.skip_checks:
        return found
    found += node.stop_obstacles(rollout.node_id)
    # For a node that is not ready itself, the restart may be the remedy.
    if not node.unready():
        found += conditions.describe(conditions.named(report, NOT_READY))
    down = conditions.named(report, DOWN)
    live = set(rollout.brokers) - {it["node"] for it in down}
    needed = int(node.options.get("min.insync.replicas", 1))
    if not found and rollout.node_id in live and len(live) <= needed < len(rollout.brokers):
        found.append(f"fewer than min.insync.replicas ({needed}) brokers would remain, so writes would fail")
    if found:
        found += [f"node {it['node']} is down: start, replace or decommission it first" for it in down]
    return found


def _stop() -> None:
    if system.unit()["ActiveState"] not in ("inactive", "failed"):
        require("systemctl", "stop", UNIT)


def _start(change: Change, rollout: Rollout) -> None:
    require("systemctl", "daemon-reload")
    # The unit of an earlier release may have reached its limit on starts.
    system.run("systemctl", "reset-failed", UNIT)
    previous = {"", system.unit()["InvocationID"]}
    # The unit becomes active only when the node serves, which can depend on other nodes.
    require("systemctl", "start", "--no-block", UNIT)
    starts: Set[str] = set()

    def unready() -> List[str]:
        unit = system.unit()
        starts.update({unit["InvocationID"]} - previous)
        if unit["ActiveState"] == "failed" or len(starts) > MAX_STARTS:
            raise NodeError(f"The node exits at its start. The end of its log:\n{system.last_log_lines()}")
        return (
            Node().unready() if unit["ActiveState"] == "active" else ["the node has not finished its start"]
        )

    found = health.wait(rollout.start_seconds, unready)
    if found:
        kind = StillStarting if len(starts) <= 1 else NodeError
        raise kind(
            f"After {rollout.start_seconds} s, {found[0]}. The end of its log:\n{system.last_log_lines()}"
        )
    settings.record(settings.read_at_start({path: files.read(path) for path in change.after}))


def _require_listeners(names: List[str]) -> None:
    """The nodes do not use each other's client listeners, so no condition shows a wrong address."""
    node = Node()
    found = health.wait(OBSERVE_SECONDS, lambda: [it for it in map(node.listener_errors().get, names) if it])
    if found:
        advice = "\nIf only the clients can reach it, add -e aquifer_skip_checks=advertised-listeners"
        raise NodeError(
            listed("A listener is no longer reachable at its advertised address:", found) + advice
        )


def observe(
    before: Optional[Report], stoppable: List[int], rollout: Rollout, seconds: int = OBSERVE_SECONDS
) -> None:
    """Waits until the cluster has been as healthy as before the change for this time."""
    node = Node()
    first_seen: Dict[str, float] = {}
    began = troubled = time.monotonic()
    while True:
        now = time.monotonic()
        added = _added(before, node.report(), [*rollout.restarted, rollout.node_id], rollout)
        found = conditions.describe(added) or node.unready()
        if found:
            troubled = now
        elif now - troubled >= seconds:
            found = [reason for other in stoppable for reason in node.stop_obstacles(other)]
            if not found:
                return
        names = sorted({it["condition"] for it in added})
        ages = [now - first_seen.setdefault(name, now) for name in names if name not in SLOW]
        if found and (now - began >= rollout.gate_seconds or max(ages, default=0) >= PATIENCE_SECONDS):
            advice = (
                f"\nIf that has another cause, add -e aquifer_skip_checks={','.join(names)}" if names else ""
            )
            raise NodeError(listed("The cluster is less healthy than before the change:", found) + advice)
        time.sleep(2 * health.POLL_SECONDS)


def _roll_back(change: Change, rollout: Rollout) -> str:
    """Returns a description of the result."""
    if not change.paths:
        return "This run has changed no file of the node, so there is nothing to restore."
    try:
        node = Node()
        # Another host may have failed meanwhile.
        if (
            not node.unready()
            and conditions.named(node.report(), DOWN)
            and node.stop_obstacles(rollout.node_id)
        ):
            change.revert()
            return (
                "The previous files were restored. The node still runs with the new ones, because it is "
                "not safe to stop while another node is down."
            )
        _stop()
        change.revert()
        _start(change, rollout)
    except (NodeError, OSError) as error:
        return f"The return to the previous files has failed too. {error}"
    return "The previous files were restored, and the node is ready again."


def _added(
    before: Optional[Report], now: Optional[Report], restarted: List[int], rollout: Rollout
) -> List[Condition]:
    return [
        it for it in conditions.added(before, now, restarted) if it["condition"] not in rollout.skip_checks
    ]
