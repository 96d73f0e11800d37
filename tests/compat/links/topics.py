"""Moved clients create and delete topics and records while a link follows its source."""

import signal
import time

from confluent_kafka import KafkaError, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from applications import SCRIPTS, STREAMS_JARS
from clusters import (
    ROOT,
    Aquifer,
    Cluster,
    Kafka,
    aquifer,
    check,
    compile_java,
    java,
    run_cases,
    spawn,
    until,
)
from logs import produce, producer, records

AUTOMATIC: dict[str, object] = {"auto.create.topics.enable": "true"}
source = Kafka("4.4", 1, AUTOMATIC | {"num.partitions": 2, "super.users": "User:kafka"})
local = Aquifer(size=3, more=AUTOMATIC)


def names(cluster: Cluster) -> set[str]:
    return set(producer(cluster).list_topics(timeout=60).topics)


def linked() -> dict[str, int]:
    return {it["topic"]: it["partitions"] for it in local.status()["topics"]}


def change(*words: str) -> None:
    """Changes the link. The status waits until every broker has the change."""
    local.link(*words)
    local.status()


def create(name: str, partitions: int = -1, validate_only: bool = False, **options: object) -> str:
    """Returns the error, if there is one."""
    topic = NewTopic(name, partitions, **options)
    return str(admin.create_topics([topic], validate_only=validate_only)[name].exception() or "")


def delete_records(topic: str, offset: int) -> str:
    (result,) = admin.delete_records([TopicPartition(topic, 0, offset)]).values()
    return str(result.exception() or "")


def start(cluster: Cluster, topic: str) -> int:
    return sum(it["earliest"] for it in cluster.json("topic", "offsets", topic))


def copied(topic: str) -> None:
    source.run("topic", "create", topic, "--partitions", 1)
    produce(source, topic, range(10))
    check("ALREADY_EXISTS" in create(topic) and topic in linked(), topic, "is not a copy")


def automatic_creation() -> None:
    produce(local, "tuesday", range(10))
    check(linked().get("tuesday") == 2 and len(records(source, "tuesday")) == 10, "the topic has split")
    produce(local, "own-log", range(10))
    check("own-log" not in names(source), "an excluded topic was created on the source")


def explicit_creation() -> None:
    check("REPLICATION_FACTOR" in create("wide", 1, True, replication_factor=3), "the source was not asked")
    check("REPLICATION_FACTOR" in create("wide", 1, replication_factor=3), "the refusal was ignored")
    check(not create("tried", validate_only=True), "the validation has failed")
    check(not create("default", config={"retention.ms": "123456789"}), "the creation has failed")
    check(not create("assigned", 3, replica_assignment=[[3], [2], [1]]), "the assignment was rejected")
    check("lacks the topic" not in (status := local.link("status", expect=None)), status)
    check(linked().items() >= {("default", 2), ("assigned", 3)}, linked())
    check("123456789" in source.run("config", "describe", "topic", "default"), "the config is missing")
    local.run("acl", "create", "--deny", "--principal=User:*", "--operation=create", "--topic=secret")
    local.run("acl", "create", "--principal=User:*", "--operation=all", "--cluster")
    local.run("acl", "create", "--deny", "--principal=User:*", "--operation=create", "--cluster")
    until(lambda: "AUTHORIZATION" in create("secret", validate_only=True), "the ACL")
    check("AUTHORIZATION" in create("secret"), "the client was not authorized")
    producer(local).list_topics("secret", 60)
    check(not {"wide", "tried", "secret"} & (names(source) | names(local)), "a rejected topic exists")


def streams_group() -> None:
    copied("lines")
    compile_java(STREAMS_JARS, SCRIPTS / "WordCount.java")
    options = ["group.protocol=streams", "processing.guarantee=at_least_once"]
    options += ["commit.interval.ms=500", "repartition.purge.interval.ms=500"]
    process = spawn("streams", java(STREAMS_JARS, "WordCount", local.bootstrap, *options))
    (topic,) = until(lambda: [it for it in linked() if it.endswith("-repartition")], "the internal topics")
    until(lambda: start(source, topic) >= 10, "the purge on the source", 180)
    process.kill()


def deletion_of_records() -> None:
    copied("a-repartition")
    for offset, expected in (4, 4), (-1, 10):
        check(not (error := delete_records("a-repartition", offset)), error)
        check(
            start(source, "a-repartition") == start(local, "a-repartition") == expected, "the starts differ"
        )
    check("OUT_OF_RANGE" in delete_records("a-repartition", 11), "an offset beyond the end was accepted")
    copied("kept")
    check("POLICY" in delete_records("kept", -1) and start(source, "kept") == 0, "the original was purged")


def deletion_of_topics() -> None:
    copied("scratch")
    check("would copy it again" in local.run("topic", "delete", "scratch", "--yes", expect=1), "no reason")
    change("alter", "--exclude-topics", "own-*,scratch")
    local.run("topic", "delete", "scratch", "--yes")
    check(len(records(source, "scratch")) == 10, "the source has lost records")
    change("alter", "--exclude-topics", "own-*")


def missing_permissions() -> None:
    copied("denied-repartition")
    source.run("acl", "create", "--principal=User:*", "--operation=all", "--cluster")
    deny = ["acl", "create", "--deny", "--principal=User:link"]
    source.run(*deny, "--operation=create", "--cluster")
    source.run(*deny, "--operation=create,delete,describe-configs", "--topic=denied-new")
    source.run(*deny, "--operation=create,delete", "--topic=denied-repartition")
    until(lambda: "POLICY" in delete_records("denied-repartition", 0), "the ACLs")
    check("the link's user lacks the Create permission" in (error := create("denied-new")), error)
    status = local.link("status", expect=3)
    check("the Create permission" in status and "the Delete permission" in status, status)
    report = aquifer("link", "check", "--source-config", ROOT / "links/old.properties", expect=None)
    check("lacks Delete on them: denied-repartition" in report, report)
    check("lacks Create on topics such as: denied-repartition" in report, report)
    source.run("topic", "create", "denied-new")
    check(create("denied-new") and "denied-new" not in names(local), "the topic has split")
    check("has not copied it" in local.verify("--topics", "denied-new", expect=3), "no reason")
    source.run("topic", "delete", "denied-new", "--yes")


def name_clash() -> None:
    copied("promoted")
    for cluster in source, local:
        cluster.run("topic", "create", "own-twice")
    change("alter", "--exclude-topics", "")
    until(lambda: "own-twice" in str(local.status()["problems"]), "the problem")
    check("own-twice" in local.verify(expect=3), "the topic is not named")
    until(lambda: local.status()["clashing_topics"] == ["own-twice"], "the clash")
    until(lambda: {it["topic"]: it["is_current"] for it in local.status()["topics"]}["promoted"], "the copy")
    promotion = local.link("promote", "--topics", "promoted", "--quiet-for", "0s", "--yes")
    for output in promotion, local.link("delete", expect=1):
        check("of the same names: own-twice" in output, output)
    change("alter", "--exclude-topics", "own-*")


def second_link() -> None:
    other = Aquifer("other")
    other.wait()
    (ROOT / "links/other.properties").write_text(f"bootstrap.servers={other.bootstrap}\n")
    local.run("link", "create", "other", "--topics", "both-*,own-other-*", "--groups", "none")
    check("Several links" in (error := create("both-new")), error)
    other.run("topic", "create", "both-old")
    check("ALREADY_EXISTS" in create("both-old") and "both-old" not in names(source), "the wrong source")
    check(not create("own-other-a") and "own-other-a" in names(other), "the topic has split")
    unknown = producer(local).list_topics("own-other-b", 60).topics["own-other-b"].error
    check(unknown == KafkaError.UNKNOWN_TOPIC_OR_PART, "the source creates no topics, but got", unknown)
    other.kill(0)
    (result,) = admin.create_topics([NewTopic("own-other-c")]).values()
    time.sleep(1)
    other.start(0)
    check(not result.exception(), "a creation does not outlast a restart:", result.exception())
    local.run("link", "delete", "other", "--force", "--yes")
    local.status()
    other.stop()


def handover() -> None:
    """Comes last, because it stops the source."""
    copied("first")
    until(lambda: local.status()["pending_topics"] == 0, "all copies")
    change("detach", "--topics", "*", "--force", "--yes")
    check(not create("afterwards") and "afterwards" not in names(source), "the source still gets topics")
    copied("next-wave")
    source.processes[0].send_signal(signal.SIGSTOP)
    waiting = producer(local).list_topics("unreachable", 60).topics["unreachable"].error
    check(waiting == KafkaError.LEADER_NOT_AVAILABLE, waiting)
    source.stop()
    check("TIMED_OUT" in (error := create("unreachable")) and "link 'old'" in error, error)
    local.run("topic", "delete", "first", "--yes")
    until(lambda: not create("first"), "a local topic with a name that was handed over")
    change("detach", "--topics", "*", "--force", "--yes")
    until(lambda: not create("unreachable"), "a local topic without the source")


source.wait()
local.wait()
source.prepare_as_source()
change("create", "--exclude-topics", "own-*")
admin = AdminClient({"bootstrap.servers": local.bootstrap, "log_level": 2})
run_cases(
    automatic_creation,
    explicit_creation,
    streams_group,
    deletion_of_records,
    deletion_of_topics,
    missing_permissions,
    name_clash,
    second_link,
    handover,
)
