"""The parts of the two tiers: what each part runs, what it needs, and when CI runs it."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

from . import cargo, lint, nextest, simulation
from .step import Step


@dataclass(frozen=True)
class Part:
    # The text before a hyphen selects all parts that begin with it.
    name: str
    description: str
    # A part is either a nextest filter or a function.
    tests: str = ""
    function: Callable[[Step], None] | None = None
    # The function has no time limits, so it can run beside tests at idle priority.
    idle: bool = False
    # Components of tests/services/install.sh, and words of prerequisites.py, separated by spaces.
    installs: str = ""
    needs: str = ""
    needs_build: bool = True
    # For the extended tier: the Git pathspecs that make the part due, separated by spaces,
    # and the part's duration on two cores.
    covers: str = ""
    minutes: int = 0


# What building and running the whole workspace's tests takes.
NEXTEST = "nextest python librdkafka glibc"
HOSTS = "root namespaces loop io_uring"
COMPAT = "tests/compat/tests/compat"
DEPLOYED = "tests/deploy tests/services/install* broker/node broker/serving/daemon broker/serving/settings"
FAULT_TOOLS = f"{NEXTEST} system minio mc hdfs kafka streams clients kcat kerberos faketime uml"
SIMULATED = "tests/sim metadata broker/log broker/coordination broker/serving/lifecycle storage-backends/wal"


def matching(crate: str, *patterns: str) -> str:
    return f"package(aquifer-{crate}) and test(/{'|'.join(patterns)}/)"


def ansible(name: str, description: str, pattern: str, services: str = "") -> Part:
    return Part(
        f"ansible-{name}",
        f"the Ansible collection {description}",
        tests=matching("deploy", pattern),
        installs=f"{NEXTEST} system openssl kcat ansible hosts {services}",
        needs=HOSTS,
        covers=f"{DEPLOYED} deploy/bare-metal broker/serving/admin",
        minutes=4,
    )


def upgrade(release: str, commit: str, *patterns: str) -> Part:
    return Part(
        f"upgrade-{release}",
        f"the rolling upgrade from release {release}",
        tests=matching("compat", f"^upgrade::nodes_of_{release.replace('.', '_')}_", *patterns),
        installs=f"{NEXTEST} system kafka released-{commit}",
        needs="git",
        covers=f"{COMPAT}/upgrade.rs tests/services/build-released metadata broker/log storage-backends/wal",
        minutes=5,
    )


DEPLOY = [
    ansible("site", "deploys and changes a cluster on MinIO", "three_empty_hosts", "minio mc"),
    ansible("mistakes", "rejects mistakes, or rolls them back", "a_mistake_is", "minio mc"),
    ansible("dead", "works with a dead host", "a_dead_first_host", "minio mc"),
    ansible("hdfs", "deploys a cluster on HDFS with Kerberos", "a_host_on_hdfs", "hdfs kerberos"),
    replace(ansible("recovery", "recovers a cluster", "a_deployed_cluster_is_recovered"), minutes=8),
    replace(ansible("security", "secures a cluster", "a_running_cluster", "slapd"), minutes=8),
    ansible("standby", "sets up a standby, and switches between two sites", "a_standby_is_set_up"),
    ansible("unit", "passes its linters, and its unit outlasts failures", "the_collection_passes|::unit::"),
    Part(
        "packages",
        "the .deb, the .rpm and the archive",
        tests=matching("deploy", "^packages::"),
        installs=f"{NEXTEST} system ansible hosts rpmhosts nfpm",
        needs=f"git {HOSTS}",
        covers=f"{DEPLOYED} deploy/bare-metal",
        minutes=6,
    ),
    Part(
        "containers",
        "the container image, the chart, and the glibc and system calls of older hosts",
        tests=matching("deploy", "^(containers|older_systems)::"),
        installs=f"{NEXTEST} system openssl minio containers",
        needs=f"git {HOSTS}",
        covers=f"{DEPLOYED} deploy/container deploy/helm storage-backends/disk Cargo.lock",
        minutes=3,
    ),
]

# A test that guards against lost, duplicated or exposed records belongs in the standard tier.
# Divide a part that takes more than six minutes, because CI runs at least one part regardless of the time.
EXTENDED = [
    Part(
        "commands",
        "diagnostic and administrative commands, also against Apache Kafka, and quotas",
        tests=matching(
            "compat",
            "^(balance_commands|doctor|incidents|kafka_configuration|quotas)::",
            "commands_work_with_kafka|the_command_line_works_with_kafka|apache_kafka_is_recognised",
            "kafkas_tools_query_a_follower|the_group_tool_lists|a_bundle_includes_the_log",
            "a_directory_and_minio_are_probed|minio_is_found_by|temporary_keys_are_shown",
        ),
        installs=f"{NEXTEST} system openssl kafka minio mc",
        needs="root",
        covers=f"{COMPAT} broker/tools/cli broker/node broker/kafka-client broker/serving "
        "storage-backends/objects",
        minutes=3,
    ),
    Part(
        "monitoring",
        "metrics, alerts and health checks",
        tests=matching(
            "compat",
            "^(monitoring|group_tools)::",
            "the_http_port_serves_liveness|any_node_lists_the_legacy_clients",
        ),
        installs=f"{NEXTEST} system prometheus kafka",
        covers=f"{COMPAT} deploy/bare-metal/monitoring broker/serving/daemon broker/tools",
        minutes=2,
    ),
    Part(
        "browser",
        "the layout and the diagnosis pages of the web console in Chromium",
        tests=matching("compat", "the_console_explains_why|an_open_cluster_shows_all_pages"),
        installs=f"{NEXTEST} system browser",
        covers=f"{COMPAT}/console* tests/compat/scripts broker/tools/console broker/kafka-client "
        "broker/services/schema-registry",
        minutes=3,
    ),
    Part(
        "java",
        "the Java releases of the client matrix that the standard tier leaves out",
        tests=matching("compat", "^client_matrix::extended::"),
        installs=f"{NEXTEST} system matrix kafka",
        covers=f"{COMPAT}/client_matrix tests/compat/matrix broker/protocol broker/serving/server "
        "broker/serving/group-apis",
        minutes=3,
    ),
    upgrade("0.1", "26b5416"),
    upgrade("0.2", "e404473", "of_the_previous_release"),
    upgrade("0.3", "cb0ca156"),
    upgrade("0.4", "9a409390"),
    *DEPLOY,
    Part(
        "links-sources",
        "links from Kafka 3.9 and from Aquifer",
        tests=matching("compat", "^links::extended::"),
        installs=f"{NEXTEST} kafka kafka3",
        covers=f"{COMPAT}/links.rs tests/compat/links broker/services/link",
        minutes=3,
    ),
    Part(
        "links-move",
        "applications that move through a link and back while brokers are killed",
        tests=matching("compat", "applications_move_there_and_back"),
        installs=f"{NEXTEST} kafka streams flink",
        covers=f"{COMPAT}/links.rs tests/compat/links broker/services/link broker/log/partition",
        minutes=6,
    ),
    Part(
        "links-routine",
        "the routine events of a long migration",
        tests=matching("compat", "^links::routine::"),
        installs=f"{NEXTEST} kafka streams",
        covers=f"{COMPAT}/links.rs tests/compat/links broker/services/link",
        minutes=5,
    ),
    Part(
        "links-standby",
        "a standby link, its failover under load, the return, and interrupted switches",
        tests=matching("compat", "^links::standby::"),
        installs=f"{NEXTEST} kafka",
        covers=f"{COMPAT}/links.rs tests/compat/links broker/services/link",
        minutes=6,
    ),
    Part(
        "links-waves",
        "a migration of Kafka Streams and Kafka Connect in two waves, with TLS and HDFS",
        tests=matching("compat", "migrate_in_two_waves"),
        installs=f"{NEXTEST} hdfs kafka streams applications",
        covers=f"{COMPAT}/links.rs tests/compat/links broker/services/link",
        minutes=6,
    ),
    Part(
        "compliance",
        "Samba's Active Directory with Kerberos",
        tests=matching("compat", "^compliance::extended::"),
        installs=f"{NEXTEST} system openssl kafka kerberos slapd samba",
        needs="root namespaces",
        covers=f"{COMPAT}/compliance.rs tests/compat/compliance tests/services/install* broker/security/ldap",
        minutes=2,
    ),
    Part(
        "tables",
        "Spark reads a table on HDFS, and a table stays small for 10 000 commits",
        tests=f"({matching('compat', '^tables::spark_')}) or ({nextest.LONG_TABLE})",
        installs=f"{NEXTEST} hdfs pyiceberg spark",
        covers=f"{COMPAT}/tables.rs tests/compat/tables broker/services/tables broker/protocol/iceberg "
        "broker/tools/console/src/catalog",
        minutes=5,
    ),
    Part(
        "stores",
        "Ceph, Garage and SeaweedFS, the examples for nginx and HAProxy, and the S3 policy",
        tests=nextest.VENDORS,
        installs=f"{NEXTEST} system minio mc ceph garage seaweedfs proxies",
        covers="storage-backends/objects tests/services/src/s3.rs tests/services/install* "
        "deploy/bare-metal/s3-policy.json deploy/bare-metal/store-proxy",
        minutes=3,
    ),
    Part(
        "plan",
        "the planner's figures, compared with a running cluster",
        tests=matching("compat", "^plan::"),
        installs=f"{NEXTEST} system kafka",
        covers=f"{COMPAT}/plan.rs broker/tools/planner broker/tools/cli/src/plan* broker/log/maintenance",
        minutes=3,
    ),
    Part(
        "bench-scenarios",
        "a short run of each benchmark",
        tests="package(aquifer-bench) and kind(test)",
        installs=f"{NEXTEST} system kafka minio",
        covers="tests/bench",
        minutes=5,
    ),
    Part(
        "bench-pauses",
        "the pauses of writes while nodes fail",
        tests=matching("faults", "^interruptions::"),
        installs=f"{NEXTEST} system minio clients",
        needs=HOSTS,
        covers="tests/faults/src tests/faults/tests/faults/interruptions.rs metadata/heartbeat",
        minutes=3,
    ),
    Part(
        "store-change",
        "a cluster moves from MinIO to HDFS and back while nodes are killed",
        tests=matching("faults", "^recovery::store_change::"),
        installs=FAULT_TOOLS,
        covers="broker/log/recovery/src/change broker/log/maintenance metadata/image/src/store_change.rs "
        "tests/faults/tests/faults/recovery/store_change.rs",
        minutes=4,
    ),
    Part(
        "balancing",
        "the simulation's balancing scenarios",
        function=simulation.balancing,
        idle=True,
        covers="tests/sim metadata/controller metadata/heartbeat metadata/rebalancing",
        minutes=3,
    ),
    *(
        Part(
            f"seeds-{third + 1}",
            "a third of the simulation's seeds 500 to 1 999, and of those with links or a slow broker",
            function=partial(simulation.more_seeds, third),
            idle=True,
            covers=SIMULATED,
            minutes=6,
        )
        for third in range(3)
    ),
    Part(
        "fresh-sim",
        "seeds of the simulation that differ for each commit",
        function=simulation.fresh_seeds,
        idle=True,
        needs="git",
        minutes=3,
    ),
    Part(
        "fresh-tests",
        "the property tests and the random faults, with a seed that differs for each commit",
        function=nextest.fresh_seeds,
        installs=FAULT_TOOLS,
        needs=f"git {HOSTS}",
        minutes=6,
    ),
    Part(
        "features",
        "the demo passes in an unoptimized build without the features that only tests enable",
        function=cargo.first_command,
        needs_build=False,
        covers="Cargo.toml Cargo.lock broker metadata storage-backends",
        minutes=6,
    ),
    Part(
        "advisories",
        "security advisories for the dependencies",
        function=lint.advisories,
        idle=True,
        installs="deny",
        needs="git",
        needs_build=False,
        covers=".",
    ),
]

SEPARATE = [upgrade("0.5", "64b62f0c")]


def remaining(part: Part) -> Part:
    """Leaves out the tests that have a part of their own. A new test therefore joins the standard tier."""
    others = " or ".join(f"({other.tests})" for other in SEPARATE + EXTENDED if other.tests)
    return replace(part, tests=f"({part.tests}) and not ({others})")


UNIT = Part("unit", "cargo test", function=cargo.test)
FAULTS = remaining(
    Part(
        "faults",
        "kills, network partitions, failing stores and disks, clock jumps and power cuts",
        tests="package(aquifer-faults)",
        installs=FAULT_TOOLS,
        needs=f"{HOSTS} fuse",
    )
)

# `sim` comes before `lint`, because clippy locks the build directory, which `cargo test` needs at its start.
STANDARD = [
    UNIT,
    Part(
        "ignored",
        "the tests that cargo test ignores, because they need a service, root, Git or io_uring",
        function=nextest.ignored,
        installs=f"{NEXTEST} system openssl minio mc hdfs kms kerberos",
        needs="git root io_uring",
    ),
    remaining(
        Part(
            "compat",
            "real Kafka clients and tools against the binary",
            tests=f"{nextest.SUITES} and not package(aquifer-faults)",
            installs=f"{NEXTEST} system openssl minio hdfs kafka kafka2 streams applications clients "
            "matrix kcat kerberos logins browser slapd pyiceberg",
            needs="root loop",
        )
    ),
    FAULTS,
    *SEPARATE,
    Part(
        "sim",
        "the simulation up to seed 499, restores of clusters and of topics, tables, drills and links",
        function=simulation.standard,
        idle=True,
    ),
    Part(
        "lint",
        "rustfmt, cargo-deny and clippy",
        function=lint.rust,
        idle=True,
        installs="deny librdkafka",
        needs_build=False,
    ),
    Part(
        "scripts",
        "formatting, lints and types of the code in other languages",
        function=lint.scripts,
        idle=True,
        installs="linters matrix kafka",
        needs="git",
        needs_build=False,
    ),
]


def divided(part: Part, patterns: dict[str, str]) -> list[Part]:
    """One part for the tests that match each pattern, and one for all other tests."""
    filters = {name: f"test(/{pattern}/)" for name, pattern in patterns.items()}
    filters["other"] = f"not ({' or '.join(filters.values())})"
    return [
        replace(part, name=f"{part.name}-{name}", tests=f"({part.tests}) and {tests}")
        for name, tests in filters.items()
    ]


# The full form of the fault tests takes too long to be repeated as a whole after one failure.
LONG_FAULTS = divided(
    FAULTS,
    {
        "hosts": "^(hosts|kills|powercut)::",
        "stores": "^(hdfs|store|tiers)::",
        "recovery": "^recovery::",
        "damage": "^damage::",
        "soak": "^soak::",
        "outage": "^outage::a_silent_store",
    },
)
FULL = [part for part in STANDARD if part != FAULTS] + LONG_FAULTS + EXTENDED
