"""Compares the settings of the running node with those in a set of files."""

import json
import os
import re
from typing import Dict, List, Optional, Tuple

from . import files, system
from .files import CONFIG, CONFIG_DIR, MANIFEST, SECRETS, File, Files

CONTROLLERS = "controller.quorum.bootstrap.servers"
# The settings of the running process. It is needed once a file has been replaced without a restart.
RECORD = "/run/aquifer-settings.json"
# The node also reloads truststore.pem, but only a restart shows whether the other nodes accept a new CA.
LISTENER_KEYSTORE = f"{CONFIG_DIR}/listener-keystore"
NODE_KEYSTORE = f"{CONFIG_DIR}/keystore.pem"
RELOADED = (f"{CONFIG_DIR}/listener-", NODE_KEYSTORE, f"{CONFIG_DIR}/ldap-password", MANIFEST)

# The settings of each file by name. None means that the file has changed since the node read it.
Settings = Dict[str, Optional[Dict[str, str]]]


def options(config: Optional[File]) -> Dict[str, str]:
    """Parses a properties file with one option on each line."""
    lines = re.findall(r"^[ \t]*([^#!=:\s]+)[ \t]*[=: ][ \t]*(.*?)\r?$", files.text(config), re.MULTILINE)
    return {name: re.sub(r"\\u([0-9a-f]{4})", lambda it: chr(int(it[1], 16)), value) for name, value in lines}


def endpoints(value: str) -> Dict[str, Tuple[str, int]]:
    """The host and the port of each listener in an option such as `listeners`."""
    found = re.findall(r"(\w+)://\[?([^],]*)]?:([0-9]+)", value)
    return {name.upper(): (host, int(port)) for name, host, port in found}


def advertised(options: Dict[str, str]) -> Dict[str, Tuple[str, int]]:
    return endpoints(f"{options.get('listeners', '')},{options.get('advertised.listeners', '')}")


def links_directory(options: Dict[str, str]) -> str:
    """The path ends with a slash."""
    return os.path.join(options.get("link.config.dir", f"{CONFIG_DIR}/links"), "")


def of_file(path: str, file: Optional[File]) -> Dict[str, str]:
    if file is None:
        return {}
    if path == CONFIG:
        found = options(file)
        # A running node learns the controllers from the quorum, but a node that is alone has other defaults.
        found[CONTROLLERS] = "several" if "," in found.get(CONTROLLERS, "") else "one"
        return found
    if path == SECRETS:
        variables = re.findall(
            r"""^[ \t]*(\w+)=("(?:\\.|[^"\\])*"|'[^']*'|.*)""", files.text(file), re.MULTILINE
        )
        return {_option_name(name): files.digest(value.encode()) for name, value in variables}
    return {path: file.digest}


def read_at_start(installation: Files) -> Settings:
    """The settings that only a restart applies."""
    reloaded = (*RELOADED, links_directory(options(installation[CONFIG])))
    return {path: of_file(path, file) for path, file in installation.items() if not path.startswith(reloaded)}


def running(installed: Files) -> Settings:
    """The settings with which the current process was started."""
    started, recorded = system.start_time(), _recorded()
    return {
        path: recorded.get(path, None if installed[path] and os.stat(path).st_ctime > started else found)
        for path, found in read_at_start(installed).items()
    }


def running_options() -> Dict[str, str]:
    return _recorded().get(CONFIG) or options(files.read(CONFIG))


def differences(current: Settings, wanted: Settings) -> List[str]:
    """The names of the options, secrets and files that differ."""
    names = []
    for path, new in wanted.items():
        old = current.get(path)
        if old is None or new is None:
            names.append(path)
        else:
            names += [name for name in {*old, *new} if old.get(name) != new.get(name)]
    return sorted(names)


def record(current: Settings) -> None:
    content = json.dumps({system.unit()["InvocationID"]: {**_recorded(), **current}})
    files.write(RECORD, files.new(SECRETS, content.encode()))


def _option_name(variable: str) -> str:
    _, prefix, name = variable.partition("AQUIFER_CONFIG_")
    return name.lower().replace("_", ".").replace("...", "-").replace("..", "_") if prefix else variable


def _recorded() -> Settings:
    by_process: Dict[str, Settings] = json.loads(files.text(files.read(RECORD)) or "{}")
    return by_process.get(system.unit()["InvocationID"], {})
