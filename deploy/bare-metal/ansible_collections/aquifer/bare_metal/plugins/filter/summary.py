"""The lines with which a playbook ends: the cluster's status, its addresses, and the next command."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ..module_utils import conditions
from .inventory import endpoint

Nodes = Mapping[str, Mapping[str, Any]]
LOOPBACK = ("127.", "localhost:", "[::1]:")
ALL_INTERFACES = ("", "0.0.0.0", "[::]")


def status(nodes: Nodes, hosts: list[str], health: Mapping[str, Any]) -> list[str]:
    problems = conditions.describe(health["conditions"])
    problems += [f"{host}: {it}" for host, node in nodes.items() for it in node["problems"]]
    unchecked = [f"not checked: {it}" for it in health["not_checked"]]
    left_out = [host for host in hosts if host not in nodes]
    unchecked += [f"not checked: the listeners of {', '.join(left_out)}"] if left_out else []
    verdict = "needs attention" if problems else "unknown" if health["not_checked"] else "healthy"
    ready = sum(not node["problems"] for node in nodes.values())
    warnings = [f"{host}: {it}" for host, node in nodes.items() for it in node["warnings"]]
    first = f"Status: {verdict}. {ready} of {len(nodes)} checked nodes are ready and accept connections."
    return [first, *problems, *warnings, *unchecked]


def bootstrap_servers(nodes: Nodes) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for host, node in nodes.items():
        for name, (address, port) in node["listeners"].items():
            found.setdefault(name, []).append(endpoint(address or host, port))
    return found


def console(nodes: Nodes) -> list[str]:
    for host, node in nodes.items():
        if node["http"] and node["listeners"]:
            scheme = "https" if node["is_https"] else "http"
            bound, _, port = node["http"].rpartition(":")
            address = next(iter(node["listeners"].values()))[0] or host
            if node["http"].startswith(LOOPBACK):
                tunnel = f"ssh -L {port}:{node['http']} {address}"
                return [f"Console: {scheme}://localhost:{port}/console, after `{tunnel}`"]
            place = endpoint(address if bound in ALL_INTERFACES else bound, port)
            return [f"Console: {scheme}://{place}/console"]
    return []


def summary(
    checked: list[str],
    hostvars: Mapping[str, Any],
    hosts: list[str],
    health: Mapping[str, Any],
    security: Mapping[str, Any],
) -> list[str]:
    """`security` has the `protocols` of the listeners, and the `ca` if the collection has created it."""
    nodes = {host: hostvars[host]["survey_described"]["node"] for host in sorted(checked)}
    servers = bootstrap_servers(nodes)
    lines = status(nodes, hosts, health)
    lines += [f"Bootstrap servers ({name}): {','.join(addresses)}" for name, addresses in servers.items()]
    if security["ca"] and any("SSL" in it for it in security["protocols"]):
        lines.append(f"Clients must trust {security['ca']}")
    lines += console(nodes)
    for addresses in list(servers.values())[:1]:
        login = "" if security["protocols"][0] == "PLAINTEXT" else " --command-config CLIENT.properties"
        lines.append(f"Next: aquifer cluster status --bootstrap-server {addresses[0]}{login}")
    return lines


class FilterModule:
    def filters(self) -> dict[str, object]:
        return {"summary": summary}
