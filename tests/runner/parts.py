"""The parts of the two tiers: what each part runs, what it needs, and when CI runs it."""

from collections.abc import Callable
from dataclasses import dataclass, replace

from . import lint, simulation
from .step import Step


@dataclass(frozen=True)
class Part:
    name: str
    description: str
    # A part is either a nextest filter, or a function that needs nothing but CPU time.
    tests: str = ""
    function: Callable[[Step], None] | None = None
    # Components of tests/services/install.sh, separated by spaces.
    installs: str = ""
    needs_build: bool = True
    # For the extended tier: the Git pathspecs that make the part due, separated by spaces,
    # and the part's duration on two cores, including its installation.
    covers: str = ""
    minutes: int = 0
    always_due: bool = False


COMPAT = "tests/compat/tests/compat"
DEPLOYED = "tests/deploy broker/node broker/serving/daemon broker/serving/settings"

DEPLOY = [
    Part(
        "ansible",
        "the Ansible collection, on Debian hosts booted by systemd-nspawn",
        tests="package(aquifer-deploy) and not test(/^(packages|containers|older_systems)::/)",
        installs="kcat ansible hosts",
        covers=f"{DEPLOYED} deploy/bare-metal broker/serving/admin",
        minutes=18,
    ),
    Part(
        "packages",
        "the .deb, the .rpm and the archive",
        tests="package(aquifer-deploy) and test(/^packages::/)",
        installs="ansible hosts rpmhosts nfpm",
        covers=f"{DEPLOYED} deploy/bare-metal",
        minutes=8,
    ),
    Part(
        "containers",
        "the container image, the chart, and the glibc and system calls of older hosts",
        tests="package(aquifer-deploy) and test(/^(containers|older_systems)::/)",
        installs="minio containers",
        covers=f"{DEPLOYED} deploy/container deploy/helm storage-backends/disk Cargo.lock",
        minutes=2,
    ),
]

# A test that guards against lost, duplicated or exposed records belongs in the standard tier.
EXTENDED = [
    Part(
        "seeds",
        "the simulation's seeds 500 to 1 999, and more seeds with 100 brokers",
        function=simulation.more_seeds,
        covers="tests/sim metadata broker/log broker/coordination broker/serving/lifecycle "
        "storage-backends/wal",
        minutes=18,
    ),
    Part(
        "balancing",
        "the simulation's balancing scenarios",
        function=simulation.balancing,
        covers="tests/sim metadata/controller metadata/heartbeat metadata/rebalancing",
        minutes=3,
    ),
    Part(
        "upgrade",
        "rolling upgrades from released commits",
        tests="package(aquifer-compat) and test(/^upgrade::|of_the_previous_release/)",
        installs="released kafka",
        # It guards records. It is outside the standard tier only because it builds the released binaries.
        always_due=True,
        minutes=6,
    ),
    *DEPLOY,
    Part(
        "browser",
        "the web console's diagnosis pages in Chromium",
        tests="package(aquifer-compat) and test(the_console_explains_why)",
        installs="browser",
        covers=f"{COMPAT}/console* tests/compat/scripts broker/tools/console broker/kafka-client",
        minutes=3,
    ),
    Part(
        "links",
        "links from Kafka 3.9 and Aquifer, and applications that move while brokers are killed",
        tests="package(aquifer-compat) and test(/^links::extended::/)",
        installs="kafka kafka3 streams flink",
        covers=f"{COMPAT}/links.rs tests/compat/links broker/services/link",
        minutes=10,
    ),
    Part(
        "compliance",
        "Samba's Active Directory with Kerberos, and erasure from MinIO across an outage",
        tests="package(aquifer-compat) and test(/^compliance::extended::/)",
        installs="kafka kerberos slapd samba minio",
        covers=f"{COMPAT}/compliance.rs tests/compat/compliance broker/security/ldap broker/log/erasure",
        minutes=3,
    ),
    Part(
        "plan",
        "the planner's figures, compared with a running cluster",
        tests="package(aquifer-compat) and test(/^plan::/)",
        installs="kafka",
        covers=f"{COMPAT}/plan.rs broker/tools/planner broker/tools/cli/src/plan* broker/log/maintenance",
        minutes=3,
    ),
    Part(
        "bench",
        "a short run of each benchmark",
        tests="package(aquifer-bench) and kind(test)",
        installs="kafka",
        covers="tests/bench",
        minutes=5,
    ),
    Part(
        "features",
        "the binary compiles without the features that only tests enable",
        function=lint.release_features,
        needs_build=False,
        covers="Cargo.toml Cargo.lock broker metadata storage-backends",
        minutes=3,
    ),
]


def without_extended_tests(part: Part) -> Part:
    extended = " or ".join(f"({other.tests})" for other in EXTENDED if other.tests)
    return replace(part, tests=f"({part.tests}) and not ({extended})")


UNIT = without_extended_tests(
    Part(
        "unit",
        "unit, property, conformance and house-rule tests",
        tests="not (package(aquifer-compat) or package(aquifer-faults))",
        installs="minio hdfs kms kafka kerberos",
    )
)

STANDARD = [
    Part("lint", "rustfmt, cargo-deny and clippy", function=lint.rust, needs_build=False),
    Part(
        "scripts",
        "formatting, lints and types of the code in other languages",
        function=lint.scripts,
        installs="linters matrix kafka",
        needs_build=False,
    ),
    UNIT,
    without_extended_tests(
        Part(
            "compat",
            "real Kafka clients and tools against the binary",
            tests="package(aquifer-compat)",
            installs="minio hdfs kafka streams applications clients matrix kcat kerberos logins prometheus "
            "browser kafka2 slapd",
        )
    ),
    Part(
        "faults",
        "kills, network partitions, failing stores and disks, clock jumps and power cuts",
        tests="package(aquifer-faults)",
        installs="minio hdfs kafka streams clients kcat kerberos faketime uml",
    ),
    Part("sim", "500 seeds, restores, drills, links and every planted bug", function=simulation.standard),
]
