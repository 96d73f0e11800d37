"""Decides which health conditions a restart has added. Pure."""

from typing import Any, Dict, Iterable, List, Optional, Set

from .health import Report

Condition = Dict[str, Any]

DOWN = {"node-down", "node-unreachable"}
NOT_READY = {"node-starting", "node-not-ready"}
# These depend only on a node's own host and settings. On a node that still has the old settings, they may
# be the reason for the run, such as a password that has expired.
LOCAL = {
    "broker-degraded",
    "certificate-refused",
    "clock-skew",
    "crl-unusable",
    "directory-degraded",
    "directory-unavailable",
    "disk-suspect",
    "identity-provider-unavailable",
    "store-rejected",
    "store-unavailable",
    "uploads-behind",
}
# These follow sooner or later while any broker cannot use the store.
OF_OUTAGE = {
    "compaction-late",
    "erasure-late",
    "merges-behind",
    "restore-point-broken",
    "restore-point-overdue",
}
# These can take minutes to clear after a harmless restart.
SLOW = OF_OUTAGE | {
    "broker-degraded",
    "link-source-behind",
    "spool-copies-reduced",
    "standby-behind",
    "uploads-behind",
    "wal-copies-reduced",
}


def named(report: Optional[Report], names: Set[str]) -> List[Condition]:
    return [it for it in report["conditions"] if it["condition"] in names] if report else []


def added(before: Optional[Report], now: Optional[Report], restarted: Iterable[int]) -> List[Condition]:
    """The conditions that the restart of these nodes may have caused."""
    if now is None:
        return []
    known = {_identity(it) for it in before["conditions"]} if before else set()
    known |= OF_OUTAGE if named(now, {"store-rejected", "store-unavailable"}) else set()
    new = [it for it in now["conditions"] if _identity(it) not in known]
    if before is None:
        return [it for it in new if it["node"] in [None, *restarted]]
    return [it for it in new if it["condition"] not in LOCAL or it["node"] in restarted]


def describe(conditions: Iterable[Condition]) -> List[str]:
    place = "{condition} on node {node}: {message}"
    return [("{condition}: {message}" if it["node"] is None else place).format(**it) for it in conditions]


def _identity(condition: Condition) -> str:
    name, node = str(condition["condition"]), condition["node"]
    if name in DOWN | NOT_READY:
        return f"unavailable {node}"
    if name == "link-stopped":
        return str(condition["message"])
    # The other conditions move from node to node with the partitions.
    return f"{name} {node}" if name in LOCAL else name
