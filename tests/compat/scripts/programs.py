"""Java's clients and kcat write and read without a pause while nodes come and go.

programs.py BOOTSTRAP PARTITIONS KCAT JAVA...
JAVA is the command that runs Client.java. Each kind of client has a topic of its own, an idempotent producer and a
group of one consumer. Talks with the test as moves.py does. No client may see an error; each consumer is given every
record that was sent once, in its partition's order, and the log holds nothing else. In the end it says "lost" for each
connection that kcat noted as lost: the test knows whether a node was stopped.
"""

import atexit
import os
import subprocess
import sys
import tempfile
import threading

from confluent_kafka import Consumer, TopicPartition

from talk import check, say, until, until_enough
from topics import create_topics, when_served

BOOTSTRAP, PARTITIONS, KCAT, JAVA = sys.argv[1], int(sys.argv[2]), sys.argv[3], sys.argv[4:]
PAUSE_S = 0.002
KEYS = 50
# librdkafka says so of every broker that stops, Kafka's too, and goes on by itself.
CONNECTION_LOST = ("% ERROR: Local: Broker transport failure: ", "% ERROR: Local: All broker connections are down: ")

errors = []
enough = threading.Event()


class Program:
    """One kind of client, as one process or two.

    Records go in as lines "key:value" and come out as "partition offset value".
    """

    def __init__(self, topic, *commands):
        self.topic = topic
        self.noted = tempfile.TemporaryFile()
        self.processes = [
            subprocess.Popen(["setpriv", "--pdeathsig", "KILL", "--", *command], text=True, bufsize=1,
                             stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.noted)
            for command in commands
        ]
        self.writer, self.reader = self.processes[0], self.processes[-1]
        self.grown = [0] * PARTITIONS
        self.read = []
        atexit.register(self.print_notes)
        threading.Thread(target=self.consume, daemon=True).start()

    def consume(self):
        last = [-1] * PARTITIONS
        for line in self.reader.stdout:
            partition, offset, number = map(int, line.split())
            if offset != self.grown[partition] or number <= last[partition]:
                errors.append((self.topic, f"{line} after offset {self.grown[partition] - 1}, {last[partition]}"))
            last[partition] = number
            self.grown[partition] = offset + 1
            self.read.append(number)
        if not enough.is_set():
            errors.append((self.topic, "the consumer exited", self.reader.wait()))

    def notes(self):
        """What its processes said on standard error."""
        # Not read(): the processes write where this file's position is.
        return os.pread(self.noted.fileno(), 2**24, 0).decode().splitlines()

    def print_notes(self):
        """Keeps the clients' last messages in the output of a failed test."""
        print(f"standard error of {self.topic}:", *self.notes()[-50:], sep="\n", file=sys.stderr)

    def rebalances(self):
        return sum("rebalanced" in line for line in self.notes())

    def finish(self, sent):
        self.writer.stdin.close()
        until(
            lambda: len(self.read) >= sent,
            lambda: f"{self.topic}: {len(self.read)} of {sent} were read: {self.notes()[-20:]}",
        )
        self.reader.terminate()
        ends = [process.wait(60) for process in self.processes]
        seen = [line for line in self.notes() if "ERROR" in line]
        lost = [line for line in seen if line.startswith(CONNECTION_LOST)]
        check(not any(ends) and seen == lost, self.topic, "ended with", ends, *seen[:10])
        for line in lost:
            say("lost", line)
        check(sorted(self.read) == list(range(sent)), self.topic, "has lost a record or has one twice")
        log = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "none"})
        places = [TopicPartition(self.topic, index) for index in range(PARTITIONS)]
        ends = [when_served(lambda: log.get_watermark_offsets(place, 60))[1] for place in places]
        log.close()
        check(ends == self.grown, self.topic, "ends at", ends, "and was read up to", self.grown)


def write():
    global sent
    while not enough.wait(PAUSE_S):
        for program in programs:
            try:
                program.writer.stdin.write(f"{sent % KEYS}:{sent}\n")
            except OSError as error:
                errors.append((program.topic, str(error), program.notes()[-20:]))
                return
        sent += 1


create_topics(BOOTSTRAP, PARTITIONS, "java", "kcat")
# For -E, see docs/operate/troubleshooting.md#kcat-exits-during-a-rolling-restart.
kcat = [KCAT, "-E", "-b", BOOTSTRAP]
programs = [
    Program("java", [*JAVA, BOOTSTRAP, "java"]),
    Program(
        "kcat",
        [*kcat, "-P", "-t", "kcat", "-K", ":", "-X", "enable.idempotence=true"],
        [*kcat, "-G", "readers-kcat", "-X", "auto.offset.reset=earliest", "-u", "-f", "%p %o %s\n", "kcat"],
    ),
]
sent = 0
writer = threading.Thread(target=write, daemon=True)
writer.start()
until(
    lambda: errors or all(min(program.grown) > 0 for program in programs),
    lambda: f"nothing is read: {[program.notes() for program in programs]}",
)
say("going")
settled = sum(program.rebalances() for program in programs)
until_enough(
    lambda: [count for program in programs for count in program.grown],
    lambda: sum(program.rebalances() for program in programs) - settled,
    errors,
)
enough.set()
writer.join()
for program in programs:
    program.finish(sent)
check(not errors, errors[:5])
say("records", sent)
