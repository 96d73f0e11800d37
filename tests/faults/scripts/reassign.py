"""Moves topics.

reassign.py BOOTSTRAP
Told "TOPIC NODE": has that node lead all partitions, asked for with one request, and says "moved" once it does.
"TOPIC,TOPIC NODE PARTITION" moves only that partition of each topic. Told "enough": ends.
"""

import sys

from kafka import KafkaAdminClient, TopicPartition

from talk import check, say, told, until

# For what the test does meanwhile.
LONGEST_S = 1_800

admin = KafkaAdminClient(bootstrap_servers=sys.argv[1].split(","))


def leaders(topics, partitions):
    """The leader of each of these partitions, or of all partitions if none is given."""
    return {TopicPartition(topic["name"], one["partition_index"]): one["leader_id"]
            for topic in admin.describe_topics(topics.split(",")) for one in topic["partitions"]
            if not partitions or str(one["partition_index"]) in partitions}


while (word := told(LONGEST_S)) != "enough":
    topics, node, *partitions = word.split()
    places = {place: [int(node)] for place in leaders(topics, partitions)}
    for place, refused in admin.alter_partition_reassignments(places).items():
        check(refused is None, place, refused)
    until(lambda: set(leaders(topics, partitions).values()) == {int(node)}, f"the move of {topics} to node {node}")
    say("moved")
