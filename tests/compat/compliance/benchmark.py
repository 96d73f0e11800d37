"""The cost of the audit of access. The arguments are the number of rounds and their seconds.

A node with the audit and a node without it get the same load at the same time, so that a change in the
host's speed affects both.
"""

import json
import os
import statistics
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from common import ROOT, Aquifer, finish, say

ROUNDS, SECONDS = (int(word) for word in sys.argv[1:] or ["30", "3"])
# Small batches are the worst case, because each of them is counted.
LOADS = {
    "produce": ["--record-size", "1KiB", "--batch-size", "16KiB", "--duration", f"{SECONDS}s"],
    "consume": ["--from-beginning"],
}
COMMON: dict[str, object] = {"wal.size": "256MiB"}
AUDIT: dict[str, object] = {
    "audit.log": ROOT / "audit.log",
    "audit.access.topics": "*",
    "audit.logins": "true",
    "audit.secret": "a secret of the auditors",
}


def cpu_seconds(cluster: Aquifer) -> float:
    fields = Path(f"/proc/{cluster.processes[0].pid}/stat").read_text().split()
    return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def measure(load: str, cluster: Aquifer) -> dict[str, float]:
    before = cpu_seconds(cluster)
    report = json.loads(cluster.run("perf", load, "load", *LOADS[load], "--format", "json").splitlines()[0])
    return {
        f"{load} MB/s": report["bytes_per_second"] / 1e6,
        f"{load} CPU-s/GB": (cpu_seconds(cluster) - before) / report["bytes"] * 1e9,
    }


def compare(number: int) -> dict[str, tuple[float, float]]:
    """Each round has new processes, because two equal ones can differ by more than the audit costs."""
    order = 1 if number % 2 else -1
    variants = [("off", COMMON), ("on", COMMON | AUDIT)][::order]
    nodes = [Aquifer(f"{name}{number}", more=options) for name, options in variants]
    for node in nodes:
        node.wait()
        node.run("topic", "create", "load", "--partitions", 12)
    pairs: dict[str, tuple[float, float]] = {}
    # The first load only warms up.
    for load in ["produce", "produce", "consume"]:
        with ThreadPoolExecutor() as pool:
            off, on = list(pool.map(partial(measure, load), nodes))[::order]
        pairs |= {figure: (off[figure], on[figure]) for figure in off}
    for node in nodes:
        node.stop()
    for path in ROOT.glob(f"o*{number}-*/**/*"):
        if path.is_file():
            path.unlink()
    return pairs


rounds = [compare(number) for number in range(ROUNDS)]
for figure in rounds[0]:
    ratios = [on / off for off, on in (pairs[figure] for pairs in rounds)]
    ratio = f"{statistics.mean(ratios):.3f} ± {statistics.stdev(ratios) / ROUNDS**0.5:.3f}"
    without = statistics.median(pairs[figure][0] for pairs in rounds)
    say(f"{figure}: {without:.2f} without the audit, and {ratio} times that with it")
finish()
