"""Filters that derive values from the inventory."""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Mapping
from typing import Any


def site_path(path: str, directories: list[str]) -> str:
    """Resolves a path from the first of these directories, unless only another place has the file."""
    if not path:
        return ""
    places = [*filter(None, directories), os.path.join(directories[-1], "files"), os.getcwd()]
    candidates = [os.path.join(place, os.path.expanduser(path)) for place in places]
    return next(filter(os.path.exists, candidates), candidates[0])


def with_role(hosts: Iterable[str], hostvars: Mapping[str, Any], role: str) -> list[str]:
    """The brokers or the controllers among these hosts. hostvars lacks the defaults of roles."""
    return [host for host in hosts if role in hostvars[host].get("aquifer_process_roles", role)]


def endpoint(host: str, port: int | str) -> str:
    return f"[{host.strip('[]')}]:{port}" if ":" in host else f"{host}:{port}"


def internal_endpoints(hosts: Iterable[str], hostvars: Mapping[str, Any]) -> list[str]:
    """The internal ports of these hosts, in an order that does not depend on the inventory's."""
    found = []
    for host in hosts:
        given = hostvars[host]
        names = ["aquifer_internal_address", "aquifer_address", "ansible_host"]
        address = next((given[name] for name in names if name in given), host)
        found.append(
            (
                int(given.get("aquifer_node_id", 0)),
                endpoint(address, given.get("aquifer_internal_port", 9093)),
            )
        )
    return [address for _, address in sorted(found)]


def listener_list(listeners: Iterable[Mapping[str, Any]], address: str, unbound: Iterable[str] = ()) -> str:
    """A value of the option `listeners`. An address in `unbound` is replaced with all interfaces."""
    entries = []
    for listener in listeners:
        host = listener.get("address", address)
        name = listener.get("name") or listener["protocol"]
        entries.append(f"{name}://{endpoint('' if host in unbound else host, listener['port'])}")
    return ",".join(entries)


def property_value(value: object) -> str:
    """A value in a properties file, whose escapes are those of JSON."""
    if isinstance(value, (list, tuple)):
        return ",".join(map(property_value, value))
    if value is None or isinstance(value, (bool, dict)):
        value = json.dumps(value)
    # Before version 2.19, a value from ansible-vault is not a string.
    return json.dumps(str(value))[1:-1]


def scram_login(user: object, password: object) -> str:
    """A value of the client option `sasl.jaas.config`."""
    name, secret = (json.dumps(str(it), ensure_ascii=False) for it in (user, password))
    module = "org.apache.kafka.common.security.scram.ScramLoginModule"
    return f"{module} required username={name} password={secret};"


class FilterModule:
    def filters(self) -> dict[str, object]:
        return {
            it.__name__: it
            for it in (site_path, with_role, internal_endpoints, listener_list, property_value, scram_login)
        }
