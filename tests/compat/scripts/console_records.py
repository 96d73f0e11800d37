"""Serves a schema registry over TLS, and writes the records that console_records.js looks for.

console_records.py BOOTSTRAP REGISTRY_PORT CERTIFICATE_AND_KEY

The registry runs until the script reads a line.
"""

import base64
import json
import ssl
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition

from talk import check, say, told
from topics import create_topics

BOOTSTRAP, PORT, CERTIFICATE = sys.argv[1:]
SAMPLES = json.loads(Path(__file__).with_name("console_records_samples.json").read_text())
CONFIG = {"bootstrap.servers": BOOTSTRAP, "compression.type": "zstd", "linger.ms": 200}
AUTHORIZATION = "Basic " + base64.b64encode(b"console:registry-secret").decode()
ATTACK = '<img src=x onerror="window.attacked=1"></td><script>window.attacked=2</script>'
START_MS = 1_773_064_800_000
ENDLESS = {"schema": json.dumps({"type": "array", "items": "null"})}
requested: list[str] = []


class Registry(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        path = self.path.removeprefix("/registry").split("?")[0]
        requested.append(path)
        found = {**SAMPLES["registry"], "/schemas/ids/900": ENDLESS}.get(path)
        authorized = self.headers["Authorization"] == AUTHORIZATION
        body = json.dumps(found if authorized else None).encode()
        self.send_response(401 if not authorized else 200 if found else 404)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def serve() -> None:
    server = ThreadingHTTPServer(("127.0.0.1", int(PORT)), Registry)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(CERTIFICATE)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def write_samples(producer: Producer) -> None:
    for number, record in enumerate(SAMPLES["records"]):
        headers = [(name, bytes.fromhex(value)) for name, value in record["headers"].items()]
        key, value = bytes.fromhex(record["key"]), bytes.fromhex(record["value"])
        producer.produce(record["topic"], value, key, headers=headers, timestamp=START_MS + number * 247_013)
    producer.produce("formats", b"\0\0\0\x03\xe7\x02", "unknown")
    producer.produce("formats", b"\0\0\0\x03\x84\xfe\xff\xff\xff\xff\x7f", "endless")
    producer.produce("formats", '{"z":12345678901234567890123.10,"a":[]}', "plain")
    producer.produce("formats", json.dumps({ATTACK: ATTACK}), ATTACK, headers=[(ATTACK, ATTACK)])
    producer.produce("formats", "[" * 400_000 + "]" * 400_000, "deep")


def write_clicks(producer: Producer) -> None:
    for number in range(30_000):
        value = json.dumps({"click": number, "page": "/cart" if number % 100 == 7 else "/"})
        headers = [("trace", f"t{number}.")]
        # The last record is late: it has the timestamp of the first one.
        time = START_MS + number % 29_999 * 1000
        producer.produce("clicks", value, f"user-{number}", number % 300, headers=headers, timestamp=time)


def write_transactions() -> None:
    producer = Producer({**CONFIG, "transactional.id": "ledger"})
    producer.init_transactions(60)
    for outcome, end in [("aborted", producer.abort_transaction), ("committed", producer.commit_transaction)]:
        producer.begin_transaction()
        producer.produce("ledger", f"entry {outcome}")
        producer.flush(60)
        end(60)


def commit_offsets() -> None:
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "billing"})
    # Offset 1 of the ledger is a transaction marker.
    partitions = [("ledger", 0), ("orders", 0), ("orders", 2)]
    consumer.commit(offsets=[TopicPartition(*partition, 1) for partition in partitions], asynchronous=False)
    consumer.close()


def main() -> None:
    serve()
    create_topics(BOOTSTRAP, 1, "formats", "ledger", "large", "copy")
    create_topics(BOOTSTRAP, 3, "orders")
    create_topics(BOOTSTRAP, 300, "clicks")
    producer = Producer(CONFIG)
    write_samples(producer)
    write_clicks(producer)
    for _ in range(11):
        producer.produce("large", b"\xff" * 700_000)
    check(producer.flush(120) == 0, "all records are written")
    write_transactions()
    commit_offsets()
    say("filled")
    told()
    known = [path for path in requested if path.startswith("/schemas") and path in SAMPLES["registry"]]
    check(len(known) == len(set(known)), f"each schema is requested once: {known}")
    say("cached")


main()
