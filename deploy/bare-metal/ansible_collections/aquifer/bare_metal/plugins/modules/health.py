"""The module aquifer.bare_metal.health."""

from typing import Any, Dict, List

from ansible.module_utils.basic import AnsibleModule

from ..module_utils import certificates, settings
from ..module_utils.health import Node, wait
from ..module_utils.system import NodeError

DOCUMENTATION = """
module: health
short_description: Queries the node on a host, and waits until it is healthy
description:
  - The roles of this collection call this module. Its arguments can change in any release.
  - It returns C(has_quorum), and the output of C(aquifer node conditions) as C(health).
  - With C(describe), it returns C(node), which has the addresses and the problems that a client finds.
author: The Aquifer authors
options:
  ready: {description: Whether the node must be ready., type: bool, default: false}
  safe_to_stop: {description: The nodes that must be safe to stop., type: list, elements: int, default: []}
  describe: {description: Whether to connect to the node's listeners., type: bool, default: false}
  seconds: {description: How long to wait for both requirements., type: int, default: 0}
"""

ARGUMENTS = {
    "ready": {"type": "bool", "default": False},
    "safe_to_stop": {"type": "list", "elements": "int", "default": []},
    "describe": {"type": "bool", "default": False},
    "seconds": {"type": "int", "default": 0},
}
UNKNOWN = {"conditions": [], "not_checked": ["all nodes (the node runs a release before 0.5.0)"]}


def describe(node: Node) -> Dict[str, Any]:
    problems = node.unready()
    problems += [f"this host cannot connect to {it}" for it in node.listener_errors().values() if it]
    warnings = []
    for listener in certificates.listeners(node.options):
        seen = None if listener.is_internal else certificates.served(listener, certificates.reader({}))
        if seen:
            warnings += certificates.warnings(listener, seen)
    internal = node.options.get("controller.listener.names", "CONTROLLER").upper().split(",")
    has_console = node.options.get("console.enable", "true") != "false"
    return {
        "problems": problems,
        "warnings": warnings,
        "listeners": {
            name: it for name, it in settings.advertised(node.options).items() if name not in internal
        },
        "http": node.options.get("http.listen", "127.0.0.1:9644") if has_console else "",
        "is_https": node.options.get("http.security.protocol", "").upper() == "SSL",
    }


def main() -> None:
    module = AnsibleModule(argument_spec=ARGUMENTS, supports_check_mode=True)

    def obstacles() -> List[str]:
        unready = node.unready() if module.params["ready"] else []
        return unready or [it for other in module.params["safe_to_stop"] for it in node.stop_obstacles(other)]

    try:
        node = Node()
        if module.params["describe"]:
            module.exit_json(node=describe(node))
        found = wait(module.params["seconds"], obstacles)
        if found:
            module.fail_json(msg="\n".join(found))
        module.exit_json(has_quorum=node.has_quorum(), health=node.report() or UNKNOWN)
    except (NodeError, OSError) as error:
        module.fail_json(msg=str(error))


if __name__ == "__main__":
    main()
