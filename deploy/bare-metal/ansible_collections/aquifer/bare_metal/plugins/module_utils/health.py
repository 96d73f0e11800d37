"""Queries the node on this host, at the addresses with which it was started."""

import base64
import http.client
import json
import socket
import ssl
import time
from pathlib import Path
from typing import Any, Callable, Dict, List, Optional, Tuple

from . import settings, system
from .files import BINARY
from .system import Output

QUERY_SECONDS = 30
CONNECT_SECONDS = 3
POLL_SECONDS = 0.5
# Exit codes of `aquifer`.
UNKNOWN_COMMAND = 2
NOT_NOW = 3

# The output of `aquifer node conditions`; see docs/operate/monitoring.md#checking-cluster-health.
Report = Dict[str, Any]
# An entry in the output of `aquifer link status`.
Link = Dict[str, Any]


def wait(seconds: float, obstacles: Callable[[], List[str]]) -> List[str]:
    """Waits until there is no obstacle, and returns those that remain after the time limit."""
    deadline = time.monotonic() + seconds
    while True:
        found = obstacles()
        if not found or time.monotonic() >= deadline:
            return found
        time.sleep(POLL_SECONDS)


def connection_error(host: str, port: int) -> str:
    try:
        socket.create_connection((host or "localhost", port), CONNECT_SECONDS).close()
    except OSError as error:
        return str(error)
    return ""


class Node:
    def __init__(self) -> None:
        self.options = settings.running_options()

    def unready(self) -> List[str]:
        """The reason why the node cannot serve, if any."""
        state = system.unit()["ActiveState"]
        status, body = self._get("/readyz") if state == "active" else (0, f"its unit is {state}")
        return [] if status == 200 else [f"the node is not ready: {body}"]

    def listener_errors(self) -> Dict[str, str]:
        """For each listener, why this host cannot connect to its advertised address, or an empty string."""
        errors = {}
        for name, (host, port) in settings.advertised(self.options).items():
            error = connection_error(host, port)
            errors[name] = error and f"{name}://{host}:{port}: {error}"
        return errors

    def links(self) -> List[Link]:
        """The links of the cluster. It has none that are known if the node does not respond."""
        output = self._admin("link", "status")
        return list(json.loads(output.stdout)) if output.status in (0, NOT_NOW) else []

    def leads_quorum(self) -> bool:
        return "aquifer_quorum_leader 1" in self._get("/metrics")[1].splitlines()

    def has_quorum(self) -> bool:
        return self._command("status", self.options.get("node.id", "")).status == 0

    def stop_obstacles(self, node: int) -> List[str]:
        output = self._command("safe-to-stop", str(node))
        reasons = json.loads(output.stdout)["reasons"] if output.status in (0, NOT_NOW) else [output.stderr]
        return [f"node {node} is not safe to stop: {reason}" for reason in reasons]

    def report(self) -> Optional[Report]:
        """The conditions of the whole cluster, or None if the node's release does not report them."""
        output = self._command("conditions")
        if output.status in (0, NOT_NOW):
            return dict(json.loads(output.stdout))
        if output.status == UNKNOWN_COMMAND or self.has_quorum():
            return None
        node = int(self.options.get("node.id", 0))
        silent = {"condition": "node-unreachable", "node": node, "message": output.stderr}
        return {"conditions": [silent], "not_checked": ["the other nodes"]}

    def _command(self, *arguments: str) -> Output:
        return self._admin("node", *arguments)

    def _admin(self, *arguments: str) -> Output:
        admin = f"--socket={self.options.get('metadata.dir')}/admin.sock"
        return system.run(BINARY, *arguments, admin, "--format=json", timeout=QUERY_SECONDS)

    def _get(self, path: str) -> Tuple[int, str]:
        """Unlike urllib, http.client ignores the proxy in the environment."""
        host, _, port = self.options.get("http.listen", "127.0.0.1:9644").rpartition(":")
        address = f"{host or '127.0.0.1'}:{port}"
        if self.options.get("http.security.protocol", "").upper() == "SSL":
            # The request is local, and the certificate need not name the local address.
            context = ssl._create_unverified_context()
            connection: Any = http.client.HTTPSConnection(address, timeout=QUERY_SECONDS, context=context)
        else:
            connection = http.client.HTTPConnection(address, timeout=QUERY_SECONDS)
        try:
            connection.request("GET", path, headers=_authorization())
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace").strip()
        except (OSError, http.client.HTTPException) as error:
            return 0, f"{address}: {error}"
        finally:
            connection.close()


def _authorization() -> Dict[str, str]:
    """The password of the running process, which the secrets file may no longer have."""
    for variable in Path(f"/proc/{system.unit()['MainPID']}/environ").read_bytes().split(b"\0"):
        name, _, password = variable.partition(b"=")
        if name == b"AQUIFER_CONFIG_HTTP_PASSWORD":
            return {"Authorization": "Basic " + base64.b64encode(b"ansible:" + password).decode()}
    return {}
