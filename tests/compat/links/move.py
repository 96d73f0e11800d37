"""Moves running applications from Kafka to Aquifer and back.

A broker of each cluster is killed in every state of the link.
"""

import itertools
import time

from applications import Flink, Java, Librdkafka, Streams, check_once, numbers
from clusters import AQUIFER, ROOT, Aquifer, Kafka, check, finish, say, spawn, until
from logs import producer, records, send

source, local = Kafka("4.4", 3), Aquifer(size=3)
rd, client, streams, flink = Librdkafka(), Java(), Streams(), Flink()
victims = itertools.cycle([0, 1, 0, 2])


def kill_brokers(state: str, *clusters: Kafka | Aquifer) -> None:
    """Aquifer's first broker, which drives promotions and reverts, is every second victim."""
    say("state:", state)
    index = next(victims)
    for cluster in clusters or [source, local]:
        cluster.kill(index)
    time.sleep(5)
    for cluster in clusters or [source, local]:
        cluster.start(index)
    source.wait()
    local.wait()


def kill_during(command: str, state: str, *words: str) -> None:
    """Kills brokers as soon as a topic is in the state, and repeats the command until it has succeeded."""
    start = [AQUIFER, "link", command, "old", *words, "-b", local.bootstrap]
    running = spawn(command, start)
    while state not in (states := local.states()):
        if running.poll() is not None:
            check(running.returncode != 0, command, "has passed", state, "unseen:", states)
            running = spawn(command, start)
    running.kill()
    kill_brokers(state)


def complete(command: str, state: str, *words: str) -> None:
    def is_complete() -> bool:
        say(local.link(command, *words, expect=None))
        return local.states() == {state}

    until(is_complete, command, 300)


def progress(cluster: Kafka | Aquifer) -> None:
    """Waits until every application has processed what has been sent so far."""
    sent, orders = rd.sent + 5, client.sent + 1
    until(lambda: len(set(rd.received)) >= sent, "the librdkafka consumer", 180)
    until(lambda: len(set(client.received)) >= orders, "the Java consumer", 180)
    until(lambda: streams.counted(cluster) >= sent // 5, "Kafka Streams", 240)
    until(lambda: len(numbers(cluster, "copies")) >= sent, "Flink", 240)
    say("all applications have processed", sent, "events on", cluster.name)


source.wait()
local.wait()
source.prepare_as_source()
for topic in ["events", "lines", "orders", "counts", "copies"]:
    source.run("topic", "create", topic, "--partitions", 3)
writer, stop_reader = rd.produce(source), rd.consume(source)
for application in client, streams, flink:
    application.start(source)
progress(source)

local.link("create", "--rate", "20KiB")
until(local.states, "the first topics")
kill_brokers("copying")
local.link("alter", "--rate", "100MiB")
until(
    lambda: "Change" in local.status().get("next_step", "").title(), lambda: local.link("status", expect=None)
)

say("moving the consumers and the producers")
stop_moved_reader = rd.consume(local)
until(lambda: "waiting to move here" in local.link("status", expect=None), "the second consumer to be held")
stop_reader()
client.stop()
client.start(local)
writer.stop()
writer = rd.produce(local)
kill_brokers("following, with forwarded producers")
progress(source)

say("moving the transactional applications")
streams.kill()
flink.kill()
flink.start(local)
PROMOTE = ["--keep-source-current", "--quiet-for", "5s"]
kill_during("promote", "fencing", *PROMOTE)
complete("promote", "returning", *PROMOTE)
streams.start(local)
kill_brokers("promoted, with the source kept current")
progress(local)
check("AUTHORIZATION" in send(producer(source), "events", [0])[0], "the source is not fenced")

say("returning")
streams.kill()
flink.stop_with_savepoint()
# The quota makes the revert last long enough for the kills.
source.run("quota", "alter", "--user", "link", "--set", "producer_byte_rate=4000")
until(lambda: sum(topic["lag"] or 0 for topic in local.status()["topics"]) > 300, "the throttling")
kill_during("revert", "reverting")
source.run("quota", "alter", "--user", "link", "--delete", "producer_byte_rate")
complete("revert", "following")
kill_brokers("following again")
stop_moved_reader()
client.stop()
writer.stop()
until(lambda: local.group_state("rd") == local.group_state("readers-orders") == "moved-idle", "the positions")
writer, stop_reader = rd.produce(source), rd.consume(source)
client.start(source)
streams.start(source)
# The sink's state would make it repeat its last commit, which Kafka does not know.
flink.start(source, sink_uid="returned")
progress(source)

writer.stop()
client.stop()
until(lambda: len(numbers(source, "copies")) >= rd.sent and len(rd.received) >= rd.sent, "the last events")
until(lambda: streams.counted(source) == rd.sent // 5, "the last counts")
stop_reader()
streams.kill()
flink.stop_with_savepoint()
check(not rd.errors, "librdkafka has reported", rd.errors[:3])
check_once("the librdkafka consumer", rd.received, rd.sent)
for topic, count in [("events", rd.sent), ("copies", rd.sent), ("orders", client.sent)]:
    check_once(topic, numbers(source, topic), count)
COMPARED = ["events", "orders", "counts", "copies"]
until(lambda: all(records(source, it) == records(local, it) for it in COMPARED), "equal copies")
say(local.verify())
check(not any("panicked" in log.read_text() for log in ROOT.glob("aquifer-*.log")), "a broker has panicked")
finish()
