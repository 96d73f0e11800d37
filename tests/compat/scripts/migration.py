"""Runs the commands of docs/start/migration.md, except those for users, ACLs and quotas.

The argument is a JSON object with a working directory, the clusters' addresses, and the programs.
"""

import json
import os
import re
import shlex
import subprocess
import sys
import textwrap
import time
from pathlib import Path

from confluent_kafka import Producer

from talk import check, say, until

SITE = json.loads(sys.argv[1])
GUIDE = (Path(__file__).resolve().parents[3] / "docs/start/migration.md").read_text()
TOPICS = ["orders", "logs", "documents", "reminders", "device-heartbeats"]
END = "end of the output"
NOW_MS = int(time.time() * 1000)

os.chdir(SITE["directory"])
# The shell exits when this script closes its input, even if the script is killed.
BASH = subprocess.Popen(
    ["bash"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
)


def blocks(heading: str) -> list[str]:
    section = GUIDE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return [textwrap.dedent(block) for block in re.findall(r"```sh\n(.*?) *```", section, re.S)]


def shell(commands: str) -> str:
    print(f"{{ {commands}\n}} < /dev/null; echo {END}", file=BASH.stdin, flush=True)
    output = ""
    while (line := BASH.stdout.readline()) != f"{END}\n":
        check(line, "the shell has exited:", output)
        output += line
    say("$", commands.splitlines()[0], "\n", output[:1000])
    return output


def run(*steps: str) -> str:
    output = "".join(map(shell, steps))
    check(not re.search(r"error|not found|not translated|^aquifer: (?!warning)", output, re.M), output)
    return output


def until_silent(commands: str) -> None:
    until(lambda: not shell(f"sleep 2; {commands}"), f"no output from {commands}", 240)


def produce(cluster: str, topic: str, values: list[str], timestamp: int = NOW_MS) -> None:
    options = {"compression.type": "zstd", "message.max.bytes": 4_000_000, "linger.ms": 1000}
    producer = Producer({"bootstrap.servers": SITE["clusters"][cluster], **options})
    for value in values:
        producer.produce(
            topic, value, timestamp=timestamp, on_delivery=lambda error, _: check(not error, error)
        )
    check(producer.flush(120) == 0, "cannot write to", topic)


def numbers(start: int, end: int) -> list[str]:
    return [str(number) for number in range(start, end)]


def check_groups_read(cluster: str, start: int, end: int, share_start: int | None = None) -> None:
    for group, first in [("--group billing", start), ("--share-group workers", share_start or start)]:
        values = run(f"on {cluster} consume orders {group} -n {end - first}").split()
        check(values == numbers(first, end), group, "read", values, "on", cluster)


def stored_share_start(cluster: str) -> int:
    """The value at the share group's stored start offset, which can trail the acknowledgements."""
    offset = f"on {cluster} group describe workers --format json | jq '.[].partitions[].start'"
    return int(run(f"on {cluster} consume orders -n 1 --offset $({offset})"))


def check_word_count(cluster: str, total: int) -> None:
    """Runs Kafka Streams until it has counted all records, and leaves one more record unread."""
    options = "group.protocol=streams repartition.purge.interval.ms=100"
    run(f"rm -rf state; word-count {SITE['clusters'][cluster]} {options} > streams.log 2>&1 &")
    group = f"on {cluster} group describe word-count --format json"
    counts = f"records {cluster} counts 0 --from-beginning | jq -r .value"
    until(lambda: len(run(f"sleep 1; {counts}").split()) >= total, "the counts", 240)
    until_silent(f"{group} | jq '.[].partitions[] | select(.lag != 0)'")
    shell("kill $!; wait $!")
    until_silent(f"{group} | jq '.[].member_details[]'")
    check(run(counts).split() == numbers(1, total + 1), "wrong counts on", cluster)
    produce(cluster, "lines", ["word"], NOW_MS + total)


def check_equal(command: str) -> None:
    kafka, aquifer = (run(command.replace("CLUSTER", cluster)) for cluster in ["kafka", "aquifer"])
    check(kafka == aquifer, "the clusters differ in", command)


def check_copies() -> None:
    for topic in TOPICS:
        check_equal(f"on CLUSTER consume {topic} --from-beginning --until-end --show time | cksum")
        # Kafka sets min.insync.replicas for the cluster, and MirrorMaker turns it into a topic option.
        check_equal(f"options CLUSTER topic {topic} | grep -v min.insync.replicas")
    for group in ["workers", "word-count"]:
        check_equal(f"options CLUSTER group {group}")


def move_groups(*steps: str) -> None:
    for group in ["billing", "workers", "word-count"]:
        run(*(step.replace("billing", group) for step in steps))


def prepare() -> None:
    Path("bin").mkdir()
    for name, words in SITE["programs"].items():
        Path("bin", name).write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
        Path("bin", name).chmod(0o755)
    for name, address in SITE["clusters"].items():
        Path(f"{name}.properties").write_text(f"bootstrap.servers={address}\n")
    run("PATH=$PWD/bin:$PATH; trap 'kill -KILL $(jobs -p)' EXIT", *blocks("Preparing"), "REPLICAS=1")
    run(
        "create() { on kafka topic create --partitions 1 --replication-factor 1 $@; }",
        "for topic in orders documents device-heartbeats lines counts; do create $topic; done",
        "create logs --config retention.bytes=1000000",
        "create tight --config retention.bytes=100",
        "create reminders --config message.timestamp.after.max.ms=2d",
        "on kafka config alter group workers --set share.auto.offset.reset=earliest",
        "on kafka config alter group word-count "
        "--set=streams.{session.timeout.ms=6000,heartbeat.interval.ms=500}",
    )
    # Neither offsets nor timestamps identify the copies of these records.
    produce("kafka", "orders", numbers(0, 100))
    run("on kafka topic delete-records orders --before-offset 10 --execute")
    # These records fit their topics' limits only if they are compressed.
    produce("kafka", "logs", [number + "x" * 10_000 for number in numbers(0, 300)])
    produce("kafka", "documents", ["x" * 1_400_000])
    produce("kafka", "tight", numbers(0, 100))
    produce("kafka", "reminders", ["tomorrow"], NOW_MS + 86_400_000)
    produce("kafka", "device-heartbeats", ["first"])
    produce("kafka", "lines", ["word"] * 20)
    run("on kafka group reset billing --topic orders --to-earliest --execute")
    check_groups_read("kafka", 10, 30)
    check_groups_read("kafka", 30, 40)
    check_word_count("kafka", 20)


def migrate() -> None:
    *start, progress = blocks("Copying topics and records")
    run(*start)
    until_silent(progress)
    save, last_check, stop, unchanged, sizes, *finish = blocks("Moving the producers")
    run(save)
    until_silent(last_check)
    move_groups(*blocks("Moving the consumers"))
    run(stop)
    # MirrorMaker may have overwritten the offsets between its own read and write of them.
    run("translate kafka aquifer billing")
    check(not run(unchanged), "Kafka has new records")
    check(re.fullmatch(r"tight 0: \d+ bytes exceed 100\n", run(sizes)), "only one copy exceeds its limit")

    run("on aquifer topic delete-records tight --before-offset 50 --execute")
    check("tight 0: deleted" in run(last_check), "the last check misses deleted records")
    run("on kafka group reset late --topic tight --to-offset 20 --execute")
    check("tight 0: not translated" in shell("translate kafka aquifer late"), "unread records are skipped")

    run(*finish)
    until_silent("on aquifer config describe broker --all-brokers --format json | jq '.[]'")
    check_copies()
    check_groups_read("aquifer", 40, 100, min(40, stored_share_start("kafka")))
    check_word_count("aquifer", 21)


def return_to_kafka() -> None:
    produce("aquifer", "orders", numbers(100, 150))
    produce("aquifer", "documents", ["y" * 1_400_000])
    produce("aquifer", "device-heartbeats", ["second"])
    check_groups_read("aquifer", 100, 120)
    *start, last_check, stop, move = blocks("Returning to Kafka")
    run(*start)
    until_silent(last_check)
    run(stop)
    move_groups(move)
    check_copies()
    check_groups_read("kafka", 120, 150, min(120, stored_share_start("aquifer")))
    check_equal("on CLUSTER group describe word-count --format json | jq '.[].lag'")


try:
    prepare()
    migrate()
    return_to_kafka()
finally:
    for log in Path().glob("*.log"):
        print(log, log.read_text(), sep="\n", file=sys.stderr)
