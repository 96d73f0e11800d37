"""The module aquifer.bare_metal.node. Its action plugin reads the files on the control host."""

import base64
import fcntl
import signal
from pathlib import Path
from typing import Any, Dict, List, Optional

from ansible.module_utils.basic import AnsibleModule

from ..module_utils import certificates, files, package, reload, restart, settings, trial
from ..module_utils.certificates import Certificates
from ..module_utils.change import Change
from ..module_utils.files import BINARY, CACHE_DIR, LOCAL_UNIT, File, Files
from ..module_utils.health import Node
from ..module_utils.restart import Rollout
from ..module_utils.system import NodeError

DOCUMENTATION = """
module: node
short_description: Tries and installs a node's files, and restarts the node if they require it
description:
  - The roles of this collection call this module. Its arguments can change in any release.
  - An update, its health checks and the rollback are one task, which ends even if the connection is lost.
author: The Aquifer authors
options:
  state:
    description:
      - C(tried) tests the files and describes the change. C(installed) also installs them.
      - C(started) installs files that have been tried, and makes the node use them.
    choices: [tried, installed, started]
    required: true
  program: {description: The binary or package on the control host. By default it is not changed., type: raw}
  files: {description: "The collection's files, with C(dest) and either C(src) or C(content).", type: list}
  site_files: {description: "The value of C(aquifer_files), if C(files) is set.", type: list}
  restart: {description: Whether to restart a node whose settings are unchanged., type: bool, default: false}
  concurrent: {description: "Forbids a restart, because other hosts run this task too.", type: bool}
  other_site: {description: The name of the link in C(aquifer_other_site)., type: str}
  rollout:
    description:
      - C(node_id), C(nodes) and C(brokers) have the ids in the inventory.
      - C(restarted) lists the nodes that this run has updated, and C(last_health) is the report after that.
      - C(skip_checks), C(start_seconds) and C(gate_seconds) have the values of the inventory's variables.
    type: dict
    required: true
"""

IDS = {"type": "list", "elements": "int", "default": []}
FILE = {"dest": {}, "content": {"no_log": True}, "absent": {"type": "bool"}}
ROLLOUT = {
    **dict.fromkeys(["node_id", "start_seconds", "gate_seconds"], {"type": "int", "required": True}),
    **dict.fromkeys(["nodes", "brokers", "restarted"], IDS),
    "last_health": {"type": "dict"},
    "skip_checks": {"type": "list", "elements": "str", "default": []},
}
ARGUMENTS = {
    "state": {"choices": ["tried", "installed", "started"], "required": True},
    "program": {"type": "raw"},
    "files": {"type": "list", "elements": "dict", "options": FILE, "default": []},
    "restart": {"type": "bool", "default": False},
    "concurrent": {"type": "bool", "default": False},
    "other_site": {"default": ""},
    "rollout": {"type": "dict", "options": ROLLOUT, "required": True},
}
# Keeps a new program between its trial and its installation.
UPLOAD = f"{CACHE_DIR}/upload"
LOCK = "/run/aquifer-ansible.lock"
# The turn of the hosts that are updated together, before all others.
CONCURRENT = 0


class ProgramNeeded(Exception):
    """The action plugin must transfer the program, and call the module again."""


def wanted_program(program: Dict[str, str], check_mode: bool) -> Files:
    path = {".deb": package.DEB, ".rpm": package.RPM}.get(program["suffix"], BINARY)
    if "transferred" in program:
        files.write(UPLOAD, files.new(UPLOAD, Path(program["transferred"]).read_bytes()))
    found = next(
        (it for it in map(files.read, [path, UPLOAD]) if it and it.digest == program["digest"]), None
    )
    if not found and not check_mode:
        raise ProgramNeeded
    file = files.new(path, found.content if found else None)
    # The unit of an earlier installation would hide that of the package.
    return {path: file} if path == BINARY else {path: file, LOCAL_UNIT: None}


def wanted_file(dest: str, content: Optional[str], absent: Optional[bool]) -> Optional[File]:
    return None if absent else files.new(dest, None if content is None else base64.b64decode(content))


def unused_link_files(change: Change, other_site: str) -> List[str]:
    """Only a standby uses its link. The other site of a primary may be lost, or may not have the user yet."""
    links = Node().links() if other_site and change.was_active else []
    is_used = any(link["name"] == other_site and not link.get("failover") for link in links)
    path = f"{settings.links_directory(change.options)}{other_site}.properties"
    return [path] if other_site and not is_used else []


def try_change(change: Change, rollout: Rollout, other_site: str, check_mode: bool) -> List[str]:
    """Returns notes for the operator."""
    if "data-location" not in rollout.skip_checks:
        change.require_same_data()
    if not change.paths and not change.reasons:
        return []
    notes = Certificates(change, rollout.skip_checks).require_usable_files()
    missing = trial.missing(change) if check_mode else []
    if missing:
        return [*notes, f"the settings were not tried, because only a real run provides {', '.join(missing)}"]
    warnings = trial.perform(change, rollout.skip_checks, unused_link_files(change, other_site))
    trial.reject_new_warnings(warnings, change, rollout.skip_checks)
    return notes + warnings


def reload_turn(node: Node, change: Change) -> int:
    """Reloads precede the restarts."""
    # Without a quorum, the files may be the remedy that all nodes need, such as valid certificates.
    if not node.has_quorum():
        return CONCURRENT
    # A node needs its new certificate before the other nodes learn that the old one is revoked.
    return 1 if settings.NODE_KEYSTORE in change.paths else 2


def turn(node: Node) -> int:
    """Nodes that do not serve restart first, and the leader of the quorum last."""
    if node.unready():
        return 3
    # If the controllers' addresses change, a broker can start only after one of them has its new address.
    if "controller" not in node.options.get("process.roles", "controller"):
        return 5
    return 6 if node.leads_quorum() else 4


def converge(parameters: Dict[str, Any], check_mode: bool) -> Dict[str, Any]:
    state, rollout = parameters["state"], Rollout(**parameters["rollout"])
    wanted = wanted_program(parameters["program"], check_mode) if parameters["program"] else {}
    change = Change({**wanted, **{it["dest"]: wanted_file(**it) for it in parameters["files"]}})
    # A running node refuses a certificate that looks worse, but loads it at its start.
    if {certificates.ALL, certificates.AUTHORITY} & set(rollout.skip_checks):
        change.reasons += [path for path in change.paths if path.startswith(settings.LISTENER_KEYSTORE)]
    action = "install" if change.paths or change.enables else "none"
    if state != "installed" and not change.was_active:
        action = "start"
    elif state != "installed" and (change.reasons or parameters["restart"]):
        action = "restart"
    elif state != "installed" and change.paths:
        action = "reload"
    if action == "restart" and parameters["concurrent"]:
        raise NodeError("The node has become ready with its old settings meanwhile. Run the playbook again")
    notes = [] if state == "started" else try_change(change, rollout, parameters["other_site"], check_mode)
    result = {"node": rollout.node_id, "action": action}

    if state == "tried":
        node = Node()
        if action == "restart" and check_mode:
            notes += [f"the restart would wait, because {it}" for it in restart.obstacles(node, rollout)]
        place = turn(node) if action == "restart" else CONCURRENT
        if action == "reload":
            place = reload_turn(node, change)
        subjects = {"restart": change.reasons, "reload": change.paths}.get(action, [])
        subjects = ["the package" if it in package.PATHS else it for it in subjects if it != files.MANIFEST]
        order = [place, rollout.node_id]
        return dict(result, subjects=subjects, notes=notes, order=order, in_turn=place != CONCURRENT)
    if not check_mode:
        if change.has_process:
            settings.record(change.running)
        if action == "start":
            restart.start(change, rollout)
        elif action == "restart":
            restart.restart(change, rollout)
        elif action == "reload":
            reload.reload(change, rollout)
        else:
            change.install()
        files.write(UPLOAD, None)
        if action in ("start", "restart", "reload"):
            result["health"] = Node().report()
    return dict(result, changed=action != "none", diff=change.diff())


def main() -> None:
    module = AnsibleModule(argument_spec=ARGUMENTS, supports_check_mode=True)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        with open(LOCK, "w") as lock:
            # The task of an interrupted run may still be restarting the node.
            fcntl.flock(lock, fcntl.LOCK_EX)
            module.exit_json(**converge(module.params, module.check_mode))
    except ProgramNeeded:
        module.exit_json(program_needed=True)
    except (NodeError, OSError) as error:
        # After an interrupted run, only the journal has the result.
        module.log(str(error))
        module.fail_json(msg=str(error))


if __name__ == "__main__":
    main()
