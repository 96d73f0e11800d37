"""Reads the JSON message schemas in Apache Kafka's jars."""

import json
import re
import sys
import zipfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Schema = dict[str, Any]

# Fields that Kafka 4 deleted together with the versions that had them, and that Aquifer still serves.
# Each row has the message, the path of the preceding field, and the deleted field.
DELETED_FIELDS: list[tuple[str, list[str], Schema]] = [
    (
        "OffsetCommitRequest",
        ["Topics", "Partitions", "CommittedOffset"],
        {"name": "CommitTimestamp", "type": "int64", "versions": "1"},
    ),
    (
        "ListOffsetsRequest",
        ["Topics", "Partitions", "Timestamp"],
        {"name": "MaxNumOffsets", "type": "int32", "versions": "0", "default": "1"},
    ),
    (
        "ListOffsetsResponse",
        ["Topics", "Partitions", "ErrorCode"],
        {"name": "OldStyleOffsets", "type": "[]int64", "versions": "0"},
    ),
    (
        "DescribeConfigsResponse",
        ["Results", "Configs", "ReadOnly"],
        {"name": "IsDefault", "type": "bool", "versions": "0"},
    ),
]


@dataclass(frozen=True)
class Api:
    """An API that brokers serve."""

    key: int
    name: str
    request: Schema
    response: Schema


def snake_case(name: str) -> str:
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "_", name).lower()


def read_schemas(jar: Path) -> dict[str, Schema]:
    with zipfile.ZipFile(jar) as archive:
        names = [name for name in archive.namelist() if re.fullmatch(r"common/message/\w+\.json", name)]
        texts = [archive.read(name).decode() for name in names]
    if not texts:
        sys.exit(f"{jar} contains no message schemas")
    # The files are JSON with comments.
    without_comments = (re.sub(r'("(?:\\.|[^"\\])*")|//.*', r"\1", text) for text in texts)
    return {schema["name"]: schema for schema in map(json.loads, without_comments)}


def restore_deleted_fields(schemas: dict[str, Schema]) -> None:
    def position(fields: list[Schema], name: str) -> int:
        return [field["name"] for field in fields].index(name)

    for message, (*parents, predecessor), deleted in DELETED_FIELDS:
        fields = schemas[message]["fields"]
        for parent in parents:
            fields = fields[position(fields, parent)]["fields"]
        fields.insert(position(fields, predecessor) + 1, deleted)


def broker_apis(schemas: dict[str, Schema]) -> list[Api]:
    apis = []
    for name, schema in schemas.items():
        if schema["type"] == "request" and "broker" in schema.get("listeners", []):
            api = name.removesuffix("Request")
            apis.append(Api(schema["apiKey"], api, schema, schemas[f"{api}Response"]))
    return sorted(apis, key=lambda api: api.key)


def members(field: Schema, message: Schema) -> list[Schema]:
    """The fields of the struct that is the type of `field`, or the type of its elements."""
    common = {struct["name"]: struct["fields"] for struct in message.get("commonStructs", [])}
    fields: list[Schema] = field.get("fields") or common[field["type"].removeprefix("[]")]
    return fields


def field_versions(field: Schema) -> str:
    """The versions that have the field. A tagged field may state only its tagged versions."""
    versions: str = field.get("versions") or field["taggedVersions"]
    return versions


def check_encoding(field: Schema, message: Schema) -> None:
    """Exits if the field uses a feature of the schema language that the generators lack."""
    versions = field_versions(field)
    if "flexibleVersions" in field or field.get("taggedVersions", versions) != versions:
        sys.exit(f"{message['name']}.{field['name']}: the generator cannot describe this field's encoding")
