"""Encodes and decodes any Kafka message with the schemas in Kafka's client jar.

A message is a dictionary with the schema's field names. An omitted field has its default, or is null if it
is nullable. A field that the version lacks is not sent, so one request serves all versions.
"""

import functools
import os
import socket
import struct
from pathlib import Path
from typing import Any

from schemas import Schema, field_versions, members, read_schemas, restore_deleted_fields

Message = dict[str, Any]

CACHE = Path(os.environ.get("AQUIFER_TEST_CACHE") or Path.home() / ".cache/aquifer-tests")
CLIENT_ID = b"exchanges"
NUMBERS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q"}
NO_UUID = bytes(16)


@functools.cache
def all_schemas() -> dict[str, Schema]:
    schemas = read_schemas(CACHE / "kafka/4.4.0/lib/kafka-clients-4.4.0.jar")
    restore_deleted_fields(schemas)
    return schemas


def includes(versions: str, version: int) -> bool:
    if versions == "none":
        return False
    if versions.endswith("+"):
        return version >= int(versions[:-1])
    low, _, high = versions.partition("-")
    return int(low) <= version <= int(high or low)


def uvarint(number: int) -> bytes:
    out = b""
    while number > 0x7F:
        out += bytes([number & 0x7F | 0x80])
        number >>= 7
    return out + bytes([number])


class Reader:
    """Consumes a byte string from its start."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.position = 0

    def remaining(self) -> int:
        return len(self.data) - self.position

    def take(self, count: int) -> bytes:
        if not 0 <= count <= self.remaining():
            raise ValueError("the response is too short")
        self.position += count
        return self.data[self.position - count : self.position]

    def number(self, code: str) -> int:
        value: int = struct.unpack(f">{code}", self.take(struct.calcsize(f">{code}")))[0]
        return value

    def uvarint(self) -> int:
        number = shift = 0
        while True:
            byte = self.take(1)[0]
            number |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return number

    def varint(self) -> int:
        number = self.uvarint()
        return (number >> 1) ^ -(number & 1)


class Codec:
    """One version of one message."""

    def __init__(self, name: str, version: int) -> None:
        self.schema = all_schemas()[name]
        self.version = version
        self.flexible = includes(self.schema["flexibleVersions"], version)

    def encode(self, message: Message) -> bytes:
        return self._encode_struct(self.schema["fields"], message)

    def decode(self, reader: Reader) -> Message:
        message = self._decode_struct(self.schema["fields"], reader)
        if reader.remaining():
            raise ValueError(f"{reader.remaining()} bytes follow the {self.schema['name']}")
        return message

    def _present(self, fields: list[Schema]) -> list[Schema]:
        return [field for field in fields if includes(field_versions(field), self.version)]

    def _is_nullable(self, field: Schema) -> bool:
        return includes(field.get("nullableVersions", "none"), self.version)

    def _default(self, field: Schema) -> object:
        kind = field["type"]
        if self._is_nullable(field):
            return None
        if kind in NUMBERS:
            default = str(field.get("default", 0)).lower()
            return default == "true" if kind == "bool" else int(default, 0)
        return [] if kind.startswith("[]") else {"string": "", "bytes": b"", "uuid": NO_UUID}.get(kind, {})

    def _encode_struct(self, fields: list[Schema], message: Message) -> bytes:
        if unknown := message.keys() - {field["name"] for field in fields}:
            raise KeyError(f"{self.schema['name']} has no field {unknown}")
        parts = [
            self._encode(field, field["type"], message.get(field["name"], self._default(field)))
            for field in self._present(fields)
            if "tag" not in field
        ]
        return b"".join(parts) + (b"\0" if self.flexible else b"")

    def _encode_length(self, kind: str, length: int) -> bytes:
        return (
            uvarint(length + 1) if self.flexible else struct.pack(">h" if kind == "string" else ">i", length)
        )

    def _encode(self, field: Schema, kind: str, value: object) -> bytes:
        if kind in NUMBERS:
            return struct.pack(f">{NUMBERS[kind]}", value)
        if isinstance(value, list):
            elements = b"".join(self._encode(field, kind[2:], element) for element in value)
            return self._encode_length(kind, len(value)) + elements
        if isinstance(value, dict):
            marker = b"\1" if kind == field["type"] and self._is_nullable(field) else b""
            return marker + self._encode_struct(members(field, self.schema), value)
        if value is None:
            return b"\xff" if kind[0].isupper() else self._encode_length(kind, -1)
        data = value.encode() if isinstance(value, str) else value
        assert isinstance(data, bytes), f"{field['name']} cannot be {value!r}"
        return data if kind == "uuid" else self._encode_length(kind, len(data)) + data

    def _decode_struct(self, fields: list[Schema], reader: Reader) -> Message:
        fields = self._present(fields)
        message = {
            field["name"]: self._decode(field, field["type"], reader)
            for field in fields
            if "tag" not in field
        }
        tagged = {int(field["tag"]): field for field in fields if "tag" in field}
        for _ in range(reader.uvarint() if self.flexible else 0):
            field = tagged[reader.uvarint()]
            message[field["name"]] = self._decode(field, field["type"], Reader(reader.take(reader.uvarint())))
        return message

    def _decode(self, field: Schema, kind: str, reader: Reader) -> object:
        if kind in NUMBERS:
            return reader.number(NUMBERS[kind])
        if kind == "uuid":
            return reader.take(16)
        may_be_null = kind == field["type"] and self._is_nullable(field)
        if kind[0].isupper():
            if may_be_null and reader.number("b") < 0:
                return None
            return self._decode_struct(members(field, self.schema), reader)
        length = reader.uvarint() - 1 if self.flexible else reader.number("h" if kind == "string" else "i")
        if length < 0:
            if not may_be_null:
                raise ValueError(f"{field['name']} is null but not nullable")
            return None
        if kind.startswith("[]"):
            return [self._decode(field, kind[2:], reader) for _ in range(length)]
        return reader.take(length).decode() if kind == "string" else reader.take(length)


class Connection:
    """A connection to a broker on this machine. Its methods raise ConnectionError if the broker closes it."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.correlation_id = 0

    def close(self) -> None:
        self.socket.close()

    def send_frame(self, frame: bytes) -> None:
        self.socket.sendall(struct.pack(">i", len(frame)) + frame)

    def receive_frame(self) -> bytes:
        return self._receive(Reader(self._receive(4)).number("i"))

    def _receive(self, count: int) -> bytes:
        data = b""
        while len(data) < count:
            part = self.socket.recv(count - len(data))
            if not part:
                raise ConnectionResetError("the broker closed the connection")
            data += part
        return data

    def send(self, api: str, version: int, request: Message) -> None:
        codec = Codec(f"{api}Request", version)
        self.correlation_id += 1
        header = struct.pack(">hhih", codec.schema["apiKey"], version, self.correlation_id, len(CLIENT_ID))
        self.send_frame(header + CLIENT_ID + (b"\0" if codec.flexible else b"") + codec.encode(request))

    def receive(self, api: str, version: int) -> Message:
        codec = Codec(f"{api}Response", version)
        reader = Reader(self.receive_frame())
        if reader.number("i") != self.correlation_id:
            raise ValueError("the response belongs to another request")
        # The header of ApiVersions has no tagged fields in any version.
        if codec.flexible and api != "ApiVersions" and reader.uvarint():
            raise ValueError("the response header has tagged fields")
        return codec.decode(reader)

    def call(self, api: str, version: int, request: Message) -> Message:
        self.send(api, version, request)
        return self.receive(api, version)
