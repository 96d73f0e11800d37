"""PyIceberg reads the columns of JSON, Avro and Protobuf values, as sites write them, and unusual records."""

import json
from datetime import UTC, date, datetime
from decimal import Decimal

from lake import Directory, Lake, Row, check, check_equal, clusters, until
from registry import Registry, record

NOON = datetime(2026, 3, 9, 12, 0, 0, 123000, tzinfo=UTC)
NOON_MS = 1_773_057_600_123
FROM_REGISTRY = "table.value.format=registry"


def expect(table: str, *expected: Row) -> list[Row]:
    """Compares the columns after `_kafka`, and returns that column. Absent columns must be null."""
    rows = lake.values(table, len(expected))
    kafka = [row.pop("_kafka") for row in rows]
    check_equal(rows, [dict.fromkeys(rows[0]) | row for row in expected], table)
    return kafka


def declared_json() -> None:
    columns = "id long, total decimal(10,2), at timestamptz, tags list<string>, owner struct<name string>"
    lake.create("json", "table.value.format=json", f"table.columns={columns}")
    order = {"id": 2**62, "total": 19.99, "at": NOON_MS, "tags": ["é", None], "owner": {"name": "Ann"}}
    lake.write("json", [json.dumps(order | {"other": 1}).encode(), b'{"id": "one"}', None, b"[" * 500_000])
    kafka = expect("json", order | {"total": Decimal("19.99"), "at": NOON}, {}, {}, {})
    check("'id'" in kafka[1]["error"] and kafka[1]["raw_value"] == b'{"id": "one"}', kafka[1])
    check([row["tombstone"] for row in kafka] == [False, False, True, False] and kafka[3]["error"], kafka[2])


def debezium() -> None:
    lake.create("shop.public.customers", FROM_REGISTRY)
    customer = record(
        "Value",
        id="int",
        balance={"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2},
        born=["null", {"type": "int", "connect.name": "io.debezium.time.Date"}],
        seen={"type": "long", "connect.name": "io.debezium.time.MicroTimestamp"},
    )
    source = record("Source", connector="string", snapshot=[{"type": "string"}, "null"], lsn=["null", "long"])
    envelope = record(
        "Envelope", before=["null", customer], after=["null", "Value"], source=source, op="string"
    )
    encode = registry.avro(envelope | {"namespace": "shop.public.customers"})
    written = {"id": 1, "balance": Decimal("-0.05"), "born": 365, "seen": NOON_MS * 1000}
    read = written | {"born": date(1971, 1, 1), "seen": NOON.replace(tzinfo=None)}
    rest = {"source": {"connector": "postgresql", "snapshot": None, "lsn": 7}}
    changes = [{"before": None, "after": written, "op": "c"}, {"before": written, "after": None, "op": "d"}]
    lake.write("shop.public.customers", [*(encode(change | rest) for change in changes), None])
    expect("shop.public.customers", {"after": read, "op": "c"} | rest, {"before": read, "op": "d"} | rest, {})


def nested_and_recursive_avro() -> None:
    lake.create("trees", FROM_REGISTRY)
    lines = {"type": "map", "values": {"type": "array", "items": record("Line", sku="string")}}
    colour = {"type": "enum", "name": "Colour", "symbols": ["RED", "GREEN"]}
    encode = registry.avro(
        record("Tree", lines=lines, colour=colour, size=["int", "string"], next=["null", "Tree"])
    )
    leaf = {"lines": {}, "colour": "RED", "size": 1, "next": None}
    lake.write(
        "trees", [encode({"lines": {"a": [{"sku": "x"}]}, "colour": "GREEN", "size": "L", "next": leaf})]
    )
    [row] = lake.values("trees", 1)
    expected = [[("a", [{"sku": "x"}])], "GREEN", {"int": None, "string": "L"}, leaf]
    check_equal([row["lines"], row["colour"], row["size"], json.loads(row["next"])], expected, "trees")


def evolving_avro() -> None:
    lake.create("evolving", FROM_REGISTRY)
    first = registry.avro(record("Order", id="int", price="float", client="string", note="string"))
    renamed = record("Order", id="long", price="double", customer="string", gift="boolean")
    renamed["fields"][2]["aliases"] = ["client"]
    second = registry.avro(renamed)
    old, new = (
        {"id": 1, "price": 0.5, "note": "n"},
        {"id": 2**40, "price": 0.1, "customer": "Bo", "gift": True},
    )
    lake.write("evolving", [first(old | {"client": "Ann"}), second(new), first(old | {"client": "Cy"})])
    rows: list[Row] = [old | {"customer": "Ann"}, new, old | {"customer": "Cy"}]
    expect("evolving", *rows)
    # The bounds of the first file were written before the column was widened.
    table = lake.catalog().load_table(("topics", "evolving"))
    check(len(table.scan(row_filter="id < 5").to_arrow()) == 2, "a filter misses rows")

    incompatible = registry.avro(record("Order", id="string"))({"id": "x"})
    lake.write("evolving", [incompatible, second(new)])
    error = lake.until_state("evolving", "paused")["error"]
    check("the field 'id'" in error and "offset 3" in error, error)
    lake.run("table", "status", expect=3)
    lake.until_condition("table-paused")
    check(
        lake.metric("aquifer_table_paused") == 1
        and "the field" in lake.page("/console/topic/table?name=evolving")
    )
    lake.run("table", "resume", "evolving")
    check(expect("evolving", *rows, {}, new)[3]["raw_value"] == incompatible, "the raw value is missing")


def protobuf() -> None:
    lake.create("payments", FROM_REGISTRY)
    schema = """
        syntax = "proto3";
        package shop;
        import "google/protobuf/struct.proto";
        import "google/protobuf/timestamp.proto";
        import "google/protobuf/wrappers.proto";
        import "google/type/date.proto";
        import "google/type/money.proto";
        message Payment {
          uint64 id = 1;
          google.type.Money amount = 2;
          google.type.Date due = 3;
          google.protobuf.Timestamp at = 4;
          google.protobuf.StringValue note = 5;
          google.protobuf.Struct extra = 6;
          oneof method { string card = 7; string iban = 8; }
          map<string, sint32> counts = 9;
          Payment refund = 10;
          string payer = 11;
        }"""
    first, second = registry.protobuf(schema), registry.protobuf(schema.replace("payer", "customer"))
    amount = {"currency_code": "EUR", "units": 12, "nanos": 0}
    written = {"id": 2**64 - 1, "amount": amount, "note": "", "iban": "DE1", "counts": {"a": -1}}
    special = {"due": {"year": 2026, "month": 3, "day": 9}, "at": "2026-03-09T12:00:00.123Z"}
    free = {"extra": {"a": [1, None]}, "refund": {"payer": "Cy"}}
    lake.write("payments", [first(written | special | {"payer": "Ann"}), second({"customer": "Bo"})])
    read = written | {"due": NOON.date(), "at": NOON, "counts": [("a", -1)], "customer": "Ann"}
    expect("payments", read, {"id": 0, "counts": [], "customer": "Bo"})
    lake.write("payments", [first(free)])
    row = lake.values("payments", 3)[2]
    check_equal([json.loads(row[name]) for name in free], list(free.values()), "JSON text")


def unavailable_registry_and_unusable_schemas() -> None:
    lake.create("delayed", FROM_REGISTRY)
    registry.is_available = False
    lake.write("delayed", [registry.avro(record("Order", id="int"))({"id": 1})])
    check("waits for its schema" in lake.until_state("delayed", "paused")["error"], "another error")
    registry.is_available = True
    # Each level doubles the number of columns.
    huge = record("Level0", a="null")
    for level in range(1, 19):
        huge = record(f"Level{level}", a=huge, b=f"Level{level - 1}")
    lake.write("delayed", [b"\0\0\1\0\0", b"plain text", registry.register("AVRO", json.dumps(huge))])
    errors = [row["error"] or "" for row in expect("delayed", {"id": 1}, {}, {}, {})]
    reasons = ["", "65536", "does not refer to a schema", "2000"]
    check(all(reason in error for reason, error in zip(reasons, errors, strict=True)), errors)


def stray_values() -> None:
    lake.create("stray", FROM_REGISTRY)
    encode = registry.avro(record("Order", id="int"))
    lake.write("stray", [b"\1 resembles a GUID", encode({"id": 1})])
    check("waits for its schema" in lake.until_state("stray", "paused")["error"], "another error")
    lake.run("table", "resume", "stray")
    expect("stray", {}, {"id": 1})


def unknown_schemas_of_another_topic() -> None:
    for topic in ["binary", "neighbour"]:
        lake.create(topic, FROM_REGISTRY)
    lake.write("binary", [b"\0" + (100_000 + number).to_bytes(4) for number in range(2000)])
    lake.until_state("binary", "paused")
    lake.write("neighbour", [registry.avro(record("Order", id="long"))({"id": 2})])

    def has_row() -> bool:
        status = lake.table_status("neighbour")
        check(status["error"] is None, status["error"])
        return bool(status["content"] and status["content"]["rows"])

    until(has_row, "the row")
    lake.run("config", "alter", "topic", "binary", "--set", "table.enable=false")


def reserved_and_exchanged_names() -> None:
    lake.create("names", FROM_REGISTRY)
    schema = """syntax = "proto3"; package shop;
        message Person {{ string {} = 1; string {} = 2; bool _deleted = 3; }}"""
    first, second = (
        registry.protobuf(schema.format("name", "title")),
        registry.protobuf(schema.format("title", "job")),
    )
    lake.write("names", [first({"name": "Ann", "title": "Dr"}), second({"_deleted": True})])
    expect(
        "names",
        {"title": "Ann", "job": "Dr", "_deleted_": False},
        {"title": "", "job": "", "_deleted_": True},
    )


def many_headers() -> None:
    lake.create("headers")
    producer = lake.producer()
    producer.produce("headers", b"value", headers=[("", None)] * 50_000)
    producer.flush(60)
    [kafka] = expect("headers", {})
    check(len(kafka["headers"]) == 10_000 and kafka["raw_value"] == b"value", kafka["error"])


def missing_timestamps() -> None:
    configs = ["--config=retention.ms=-1", f"--config=message.timestamp.after.max.ms={2**62}"]
    lake.run("topic", "create", "ancient", *configs, "--partitions", 1)
    producer = lake.producer()
    # The last days share their file with the last record, whose timestamp is invalid.
    for timestamp in [*range(1, 40 * 86_400_000, 86_400_000), 2**60]:
        producer.produce("ancient", b"value", timestamp=timestamp)
    producer.flush(60)
    lake.run("config", "alter", "topic", "ancient", "--set=table.enable=true", "--set=table.retention.ms=1")
    until(lambda: (lake.table_status("ancient").get("content") or {}).get("version", 0) >= 3, "the retention")
    check(len(lake.values("ancient", 0)) == 9, "a row without a timestamp has expired")


def open_transaction() -> None:
    lake.create("held")
    producer = lake.producer(transactional_id="holder")
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("held", b"aborted")
    producer.flush(60)
    lake.write("held", [b"waiting"])
    until(lambda: lake.until_state("held", "catching-up")["content"]["pending_offsets"] == 2, "the offsets")
    producer.abort_transaction(60)
    expect("held", {"value": "waiting"})


registry = Registry()
lake = Lake(Directory(), more={"console.schema.registry.url": registry.url})
clusters.run_cases(
    declared_json,
    debezium,
    nested_and_recursive_avro,
    evolving_avro,
    protobuf,
    unavailable_registry_and_unusable_schemas,
    stray_values,
    unknown_schemas_of_another_topic,
    reserved_and_exchanged_names,
    many_headers,
    missing_timestamps,
    open_transaction,
)
