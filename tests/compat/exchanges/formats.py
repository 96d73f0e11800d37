"""Writes and reads records in the message formats 0, 1 and 2."""

import gzip
import struct
import zlib
from collections.abc import Sequence
from dataclasses import dataclass, field

from codec import Reader, uvarint

TIMESTAMP = 1_700_000_000_000
GZIP, SNAPPY, LZ4, ZSTD = 1, 2, 3, 4
CODEC_BITS, LOG_APPEND_TIME, TRANSACTIONAL, CONTROL = 0x07, 0x08, 0x10, 0x20


@dataclass
class Record:
    value: bytes | None
    key: bytes | None = None
    timestamp: int = TIMESTAMP
    headers: dict[str, bytes | None] = field(default_factory=dict)
    offset: int = 0
    magic: int = 2
    attributes: int = 0


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def varint(number: int) -> bytes:
    return uvarint((number << 1) ^ (number >> 63))


def compress(codec: int, data: bytes, magic: int) -> bytes:
    """Snappy and LZ4 get a valid frame with a single literal, which needs no library."""
    if codec == SNAPPY:
        block = uvarint(len(data)) + struct.pack("<BH", 61 << 2, len(data) - 1) + data
        return b"\x82SNAPPY\0" + struct.pack(">iii", 1, 1, len(block)) + block
    if codec == LZ4:
        # The clients of format 0 compute the checksum of the frame header over the wrong bytes.
        header = bytes.fromhex("04224d186040") + (b"\x1a" if magic == 0 else b"\x82")
        return header + struct.pack("<I", len(data) | 1 << 31) + data + bytes(4)
    return gzip.compress(data, mtime=0) if codec == GZIP else data


def encode_record(record: Record, offset_delta: int, first_timestamp: int = TIMESTAMP) -> bytes:
    def sized(data: bytes | None) -> bytes:
        return varint(-1) if data is None else varint(len(data)) + data

    body = b"\0" + varint(record.timestamp - first_timestamp) + varint(offset_delta)
    body += sized(record.key) + sized(record.value) + varint(len(record.headers))
    body += b"".join(sized(name.encode()) + sized(value) for name, value in record.headers.items())
    return sized(body)


def batch(
    records: Sequence[Record], attributes: int = 0, producer: tuple[int, int, int] = (-1, -1, -1)
) -> bytes:
    """A batch of format 2. `producer` has the producer id, its epoch and the first sequence number."""
    first, latest = records[0].timestamp, max(record.timestamp for record in records)
    payload = b"".join(encode_record(record, delta, first) for delta, record in enumerate(records))
    payload = compress(attributes & CODEC_BITS, payload, 2)
    return raw_batch(payload, len(records), attributes, producer, first, latest)


def raw_batch(
    payload: bytes,
    count: int,
    attributes: int = 0,
    producer: tuple[int, int, int] = (-1, -1, -1),
    first: int = TIMESTAMP,
    latest: int = TIMESTAMP,
    last_delta: int | None = None,
) -> bytes:
    """A batch with a valid checksum, whose header need not match its payload."""
    last_delta = count - 1 if last_delta is None else last_delta
    body = struct.pack(">hiqqqhii", attributes, last_delta, first, latest, *producer, count) + payload
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc32c(body)) + body


def message(magic: int, record: Record) -> bytes:
    """A message of format 0 or 1."""

    def sized(data: bytes | None) -> bytes:
        return struct.pack(">i", -1) if data is None else struct.pack(">i", len(data)) + data

    body = struct.pack(">bb", magic, record.attributes) + (
        struct.pack(">q", record.timestamp) if magic else b""
    )
    body += sized(record.key) + sized(record.value)
    return struct.pack(">qiI", record.offset, len(body) + 4, zlib.crc32(body)) + body


def wrapper(magic: int, codec: int, messages: bytes) -> bytes:
    """A message of format 0 or 1 that contains compressed messages."""
    return message(magic, Record(compress(codec, messages, magic), attributes=codec))


def read_records(data: bytes) -> list[Record]:
    """The records of all complete batches and messages, including transaction markers."""
    reader = Reader(data)
    records: list[Record] = []
    while reader.remaining() >= 12:
        offset, length = reader.number("q"), reader.number("i")
        if length > reader.remaining():
            break
        entry = reader.take(length)
        records += read_batch(offset, entry) if entry[4] == 2 else read_message(offset, entry)
    return records


def read_batch(base_offset: int, entry: bytes) -> list[Record]:
    crc, attributes, _, first, latest, _, _, _, count = struct.unpack(">Ihiqqqhii", entry[5:49])
    if crc != crc32c(entry[9:]):
        raise ValueError("a batch has a wrong checksum")
    reader = Reader(gzip.decompress(entry[49:]) if attributes & CODEC_BITS else entry[49:])

    def sized() -> bytes | None:
        length = reader.varint()
        return None if length < 0 else reader.take(length)

    records = []
    for _ in range(count):
        reader.varint()
        reader.take(1)
        timestamp, offset = first + reader.varint(), base_offset + reader.varint()
        key, value = sized(), sized()
        headers = {(sized() or b"").decode(): sized() for _ in range(reader.varint())}
        timestamp = latest if attributes & LOG_APPEND_TIME else timestamp
        records.append(Record(value, key, timestamp, headers, offset, 2, attributes))
    return records


def read_message(offset: int, entry: bytes) -> list[Record]:
    reader = Reader(entry)
    if reader.number("I") != zlib.crc32(entry[4:]):
        raise ValueError("a message has a wrong checksum")
    magic, attributes = reader.number("b"), reader.number("b")
    timestamp = reader.number("q") if magic else -1

    def sized() -> bytes | None:
        length = reader.number("i")
        return None if length < 0 else reader.take(length)

    key, value = sized(), sized()
    if not attributes & CODEC_BITS:
        return [Record(value, key, timestamp, {}, offset, magic, attributes)]
    inner = read_records(gzip.decompress(value or b""))
    # The wrapper has the offset of its last message, and format 1 has relative offsets inside.
    shift = offset - inner[-1].offset
    for record in inner:
        record.offset += shift
    return inner
