"""While Aquifer is down, the source changes its past in two ways that a consumer does not notice.

An unclean leader election replaces records that were already copied, and the log grows beyond its old end.
Compaction removes the abort marker of a transaction whose records were already copied.
"""

from clusters import Aquifer, Kafka, check, finish, until
from logs import batches, produce, producer, records, send

source, local = Kafka("4.4", 3, {"unclean.leader.election.interval.ms": 1000}), Aquifer()
source.wait()
local.wait()
source.prepare_as_source()
source.run("topic", "create", "intact")
source.run(
    "topic", "create", "unclean", "--replication-factor", 2, "--config", "unclean.leader.election.enable=true"
)
source.wait("unclean")
(partition,) = source.json("topic", "describe", "unclean")[0]["partitions"]
leader, follower = (node - 1 for node in partition["replicas"])
produce(source, "unclean", range(100))
CLEANED = [
    "cleanup.policy=compact",
    "segment.ms=100",
    "min.cleanable.dirty.ratio=0",
    "delete.retention.ms=100",
]
source.run("topic", "create", "cleaned", *(f"--config={config}" for config in CLEANED))
writer = producer(source, transactional_id="writer")
writer.init_transactions(60)
writer.begin_transaction()
send(writer, "cleaned", ["aborted"])
local.link("create")
local.link("status", "--wait")
local.kill(0)
writer.abort_transaction(60)
writer.begin_transaction()
send(writer, "cleaned", ["committed"] * 2)
writer.commit_transaction(60)


def is_cleaned() -> bool:
    produce(source, "cleaned", ["newer"])
    return int.from_bytes(batches(source, "cleaned", 0)[0][:8]) > 1


until(is_cleaned, "the removal of the marker")
local.start(0)
local.wait()
until(lambda: "the marker of a transaction" in local.link("status", expect=None), "the missing marker")
check(not records(local, "cleaned"), "the aborted record is visible")
local.run("topic", "delete", "cleaned", "--yes")

source.kill(follower)
produce(source, "unclean", range(100, 200))
until(lambda: len(records(local, "unclean")) == 200, "the records that only the leader has")
local.kill(0)
source.kill(leader)
source.start(follower)
produce(source, "unclean", range(1000, 1300))
produce(source, "intact", range(100))
local.start(0)
local.wait()

until(lambda: "lost or replaced records" in local.link("status", expect=None), "the truncation")
local.until_condition("link-stopped")
check(
    [int(record[4] or b"") for record in records(local, "unclean")] == list(range(200)),
    "the copy has changed",
)
until(lambda: records(local, "intact") == records(source, "intact"), "the intact topic")
local.run("topic", "delete", "unclean", "--yes")
until(lambda: local.status()["pending_topics"] == 0 and not local.status()["problems"], "the new copy")
local.until_condition("link-stopped", holds=False)
local.link("status", "--wait")
check(records(local, "unclean") == records(source, "unclean"), "the new copy differs")
finish()
