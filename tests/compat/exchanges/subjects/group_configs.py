"""The dynamic configuration of groups."""

from brokers import KAFKA_4
from exchange import GROUP_RESOURCE, TOPIC_RESOURCE, Exchange

RELEASES = [KAFKA_4]

SET, DELETE, APPEND, SUBTRACT = range(4)
# Valid and invalid values, mostly at the bounds that the broker options set.
VALUES: dict[str, list[object]] = {
    "consumer.session.timeout.ms": [5_000, 5_001, 60_000, 60_001, "text", "", " 50000 "],
    "consumer.heartbeat.interval.ms": [99, 100, 15_000, 15_001],
    "consumer.assignment.interval.ms": [-1, 0, 15_000, 15_001],
    "consumer.assignor.offload.enable": ["TRUE", "yes"],
    "share.session.timeout.ms": [5_000, 60_000, 60_001],
    "share.heartbeat.interval.ms": [99, 100, 15_001],
    "share.record.lock.duration.ms": [999, 1_000, 60_000, 60_001],
    "share.delivery.count.limit": [1, 2, 10, 11],
    "share.partition.max.record.locks": [99, 100, 4_000, 4_001],
    "share.auto.offset.reset": [
        "earliest",
        "EARLIEST",
        "none",
        "by_duration",
        "by_duration:",
        "by_duration:P1DT2H3M4.5S",
        "by_duration:pt1h",
        "by_duration:-PT1H",
        "by_duration:P1M",
    ],
    "share.isolation.level": ["read_committed", "READ_COMMITTED", "other"],
    "share.renew.acknowledge.enable": ["false", "0"],
    "share.assignment.interval.ms": [-1, 15_001],
    "streams.session.timeout.ms": [5_000, 60_000, 60_001],
    "streams.heartbeat.interval.ms": [99, 100, 15_001],
    "streams.num.standby.replicas": [-1, 2, 3],
    "streams.num.warmup.replicas": [-1, 0, 20, 21],
    "streams.initial.rebalance.delay.ms": [-1, 0, 1_000_000],
    "streams.task.offset.interval.ms": [14_999, 15_000],
    "streams.acceptable.recovery.lag": [-1, 0, 2**40],
    "streams.rack.aware.assignment.tags": ["", "a,b", "a,a", "a,,b"],
    "streams.assignor.name": ["sticky", "unknown", ""],
    "errors.deadletterqueue.topic.name": ["", "dlq.a", "other", "__internal", "a b"],
    "errors.deadletterqueue.copy.record.enable": ["true", "other"],
    "retention.ms": [1],
}


def alter(x: Exchange, label: str, *changes: tuple[str, int, object], validate_only: bool = False) -> None:
    configs = [
        {"Name": name, "ConfigOperation": operation, "Value": None if value is None else str(value)}
        for name, operation, value in changes
    ]
    resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": x.group, "Configs": configs}
    x.note_errors(
        label, x.call("IncrementalAlterConfigs", 1, Resources=[resource], ValidateOnly=validate_only)
    )


def note_config(x: Exchange, label: str, name: str) -> None:
    x.settle()
    x.note(label, x.configs(GROUP_RESOURCE, x.group)[name])


def list_configured(x: Exchange, label: str) -> None:
    x.settle()
    resources = x.require("ListConfigResources", 1, ResourceTypes=[GROUP_RESOURCE])["ConfigResources"]
    x.note(label, [resource for resource in resources if resource["ResourceName"] == x.group])


def scenario_defaults(x: Exchange) -> None:
    for name, config in sorted(x.configs(GROUP_RESOURCE, x.group).items()):
        x.note(name, config | {"Name": None})
    resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": ""}
    x.step("an empty group id", "DescribeConfigs", 4, Resources=[resource])
    resource |= {"ResourceName": x.group, "ConfigurationKeys": ["share.isolation.level", "unknown"]}
    x.step("selected keys", "DescribeConfigs", 4, Resources=[resource])


def scenario_values(x: Exchange) -> None:
    for name, values in VALUES.items():
        for value in values:
            alter(x, f"{name}='{value}'", (name, SET, value), validate_only=True)


def scenario_changes(x: Exchange) -> None:
    timeout, interval = "consumer.session.timeout.ms", "consumer.heartbeat.interval.ms"
    tags = "streams.rack.aware.assignment.tags"
    list_configured(x, "list before")
    alter(x, "set", (timeout, SET, 2_000), (interval, SET, 500))
    note_config(x, "after set", timeout)
    list_configured(x, "list after")
    alter(x, "conflict with a stored value", (interval, SET, 2_000))
    alter(x, "a deletion that leaves a conflict", (interval, DELETE, None))
    alter(x, "the same key twice", (timeout, SET, 3_000), (timeout, SET, 4_000))
    alter(x, "a null value", (timeout, SET, None))
    alter(x, "append to a number", (timeout, APPEND, 1))
    alter(x, "append", (tags, APPEND, "a,b"))
    alter(x, "subtract", (tags, SUBTRACT, "a"))
    note_config(x, "after subtract", tags)
    alter(x, "delete", (timeout, DELETE, None), ("unknown", DELETE, None))
    note_config(x, "after delete", timeout)
    resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": x.group}
    configs = [{"Name": "share.auto.offset.reset", "Value": "earliest"}]
    x.step("replace", "AlterConfigs", 2, Resources=[resource | {"Configs": configs}])
    note_config(x, "the interval after replace", interval)
    note_config(x, "the reset after replace", "share.auto.offset.reset")
    unnamed = resource | {"ResourceName": "", "Configs": configs}
    x.step("an empty group id", "IncrementalAlterConfigs", 1, Resources=[unnamed])


def scenario_dead_letter_topic(x: Exchange) -> None:
    name = "errors.deadletterqueue.group.enable"
    x.note("the default", x.configs(TOPIC_RESOURCE, x.create_topic("t").name)[name])
    x.note("enabled", x.configs(TOPIC_RESOURCE, x.create_topic("u", configs={name: "true"}).name)[name])
