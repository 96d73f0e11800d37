"""The administrative versions that Kafka 4 removed, and SASL without SaslAuthenticate."""

from brokers import KAFKA_3, PASSWORD
from clients import commit, offsets_of
from codec import Message
from exchange import BROKER_RESOURCE, TOPIC_RESOURCE, Exchange
from formats import Record, batch

RELEASES = [KAFKA_3]

ANY, PREFIXED, READ, ALLOW = 1, 4, 3, 3


def scenario_topics(x: Exchange) -> None:
    def topic(name: str, **fields: object) -> Message:
        return {"Name": x.topic_name(name), "NumPartitions": 1, "ReplicationFactor": 1} | fields

    for version in (0, 1):
        topics = [
            topic(f"plain{version}", Configs=[{"Name": "retention.ms", "Value": "1000000"}]),
            topic(
                f"assigned{version}", NumPartitions=-1, ReplicationFactor=-1, Assignments=[{"BrokerIds": [1]}]
            ),
            topic(f"defaults{version}", NumPartitions=-1, ReplicationFactor=-1),
            topic("no-partitions", NumPartitions=0),
            topic("no-replicas", ReplicationFactor=0),
            topic("invalid name"),
            topic("invalid-config", Configs=[{"Name": "unknown", "Value": "1"}]),
        ]
        x.step(f"create {version}", "CreateTopics", version, Topics=topics)
        x.step(f"create {version} again", "CreateTopics", version, Topics=topics[:1])
    x.step("validate only", "CreateTopics", 1, Topics=[topic("validated")], validateOnly=True)
    created = x.await_topic(x.topic_name("plain0"), 1)
    x.step(
        "delete", "DeleteTopics", 0, TopicNames=[created.name, x.topic_name("validated")], TimeoutMs=30_000
    )


def scenario_describe_configs(x: Exchange) -> None:
    topic = x.create_topic("t", configs={"segment.ms": "1000000"})
    keys = ["segment.ms", "retention.ms", "cleanup.policy"]
    for label, kind, name, selected in [
        ("a topic", TOPIC_RESOURCE, topic.name, keys),
        ("an absent topic", TOPIC_RESOURCE, x.absent_topic().name, keys),
        ("a broker", BROKER_RESOURCE, "1", ["node.id", "num.partitions", "delegation.token.secret.key"]),
    ]:
        resource = {"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": selected}
        x.step(label, "DescribeConfigs", 0, Resources=[resource])


def scenario_acls(x: Exchange) -> None:
    principal = f"User:{x.name}-user"
    acl = {
        "ResourceType": TOPIC_RESOURCE,
        "Principal": principal,
        "Host": "*",
        "Operation": READ,
        "PermissionType": ALLOW,
    }
    x.step("create", "CreateAcls", 0, Creations=[acl | {"ResourceName": name} for name in ("literal", "*")])
    x.step(
        "create an invalid ACL",
        "CreateAcls",
        0,
        Creations=[acl | {"ResourceName": "t", "Principal": "plain"}],
    )
    x.require("CreateAcls", 1, Creations=[acl | {"ResourceName": "lit", "ResourcePatternType": PREFIXED}])
    own = {"ResourceTypeFilter": ANY, "PrincipalFilter": principal, "Operation": ANY, "PermissionType": ANY}

    def count() -> int:
        return len(x.require("DescribeAcls", 1, PatternTypeFilter=ANY, **own)["Resources"])

    x.until("the broker knows the ACLs", count, lambda found: found == 3)
    x.step("describe omits prefixed ACLs", "DescribeAcls", 0, **own)
    x.step("describe by name", "DescribeAcls", 0, ResourceNameFilter="literal", **own)
    x.step("delete", "DeleteAcls", 0, Filters=[own])
    x.until("the literal ACLs are deleted", count, lambda found: found == 1)
    x.step("the prefixed ACL remains", "DescribeAcls", 1, PatternTypeFilter=ANY, **own)


def scenario_leader_epochs(x: Exchange) -> None:
    topic = x.create_topic("t")
    x.produce(topic, batch([Record(b"v")] * 3))
    for version in (0, 1):
        for label, name, partition in [
            ("the current epoch", topic.name, {"LeaderEpoch": 0}),
            ("a future epoch", topic.name, {"LeaderEpoch": 9}),
            ("an absent topic", x.absent_topic().name, {}),
        ]:
            topics = [{"Topic": name, "Partitions": [partition]}]
            x.step(f"{label} in version {version}", "OffsetForLeaderEpoch", version, Topics=topics)


def scenario_log_dirs(x: Exchange) -> None:
    topic = x.create_topic("t")
    x.produce(topic, batch([Record(b"value")]))
    response = x.call("DescribeLogDirs", 0, Topics=[{"Topic": topic.name, "Partitions": [0]}])
    directory = response["Results"][0]["LogDir"]
    x.aliases[directory] = "directory"
    x.note("describe", response)
    topics = [{"Name": topic.name, "Partitions": [0]}]
    for label, path in {"the same directory": directory, "an unknown directory": "/unknown"}.items():
        x.step(f"move to {label}", "AlterReplicaLogDirs", 0, Dirs=[{"Path": path, "Topics": topics}])


def scenario_offsets(x: Exchange) -> None:
    topic = x.create_topic("t")
    wanted = [{"Name": topic.name, "PartitionIndexes": [0]}]
    for version in (1, 0):
        offsets = offsets_of(topic, offset=5 + version)
        offsets[0]["Partitions"][0]["CommitTimestamp"] = -1
        commit(x, f"commit {version}", "", -1, offsets, version)
        x.step(f"fetch {version}", "OffsetFetch", version, GroupId=x.group, Topics=wanted)


def scenario_sasl(x: Exchange) -> None:
    for label, password in {"the right password": PASSWORD, "a wrong password": "wrong"}.items():
        x.connection = x.connect(x.broker.sasl_port)
        x.step(f"the handshake for {label}", "SaslHandshake", 0, Mechanism="PLAIN")
        x.connection.send_frame(f"\0admin\0{password}".encode())
        try:
            x.note(label, f"a token of {len(x.connection.receive_frame())} bytes")
        except ConnectionError:
            x.note(label, "disconnected")
    x.connection = x.connect(x.broker.sasl_port)
    x.step("a mechanism that is not enabled", "SaslHandshake", 0, Mechanism="GSSAPI")
    x.connection = x.connect(x.broker.sasl_port)
    x.connection.send_frame(b"\x60\x82\x02\x00" + b"\xff" * 512)
    try:
        x.note("a Kerberos token while GSSAPI is not enabled", x.connection.receive_frame())
    except ConnectionError:
        x.note("a Kerberos token while GSSAPI is not enabled", "disconnected")


def scenario_delegation_tokens(x: Exchange) -> None:
    def step(label: str, api: str, **request: object) -> Message:
        response = x.call(f"{api}DelegationToken", 0, **request)
        x.note(label, [name for name, value in response.items() if value not in (0, -1, "", b"", [])])
        x.note_errors(f"{label}, error", response)
        return response

    step("create without a login", "Create", MaxLifetimeMs=-1)
    x.log_in("admin")
    renewers = [{"PrincipalType": "User", "PrincipalName": "renewer"}]
    token = step("create", "Create", Renewers=renewers, MaxLifetimeMs=-1)
    x.until("the broker knows the token", lambda: x.require("DescribeDelegationToken", 1)["Tokens"])
    x.note("renewers", step("describe", "Describe")["Tokens"][0]["Renewers"])
    step("renew", "Renew", Hmac=token["Hmac"], RenewPeriodMs=60_000)
    step("renew an unknown token", "Renew", Hmac=b"unknown", RenewPeriodMs=60_000)
    step("expire", "Expire", Hmac=token["Hmac"], ExpiryTimePeriodMs=-1)
