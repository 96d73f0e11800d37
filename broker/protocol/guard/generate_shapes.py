#!/usr/bin/env python3
"""Generates src/shapes from the JSON message schemas in Apache Kafka's kafka-clients jar.

The output is committed. Run this script when Aquifer adopts a newer Kafka release. The schemas must be at
least as new as those of the kafka-protocol crate: the guard must know every tag that the decoder knows.
"""

import argparse
import json
import re
import sys
import zipfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Schema = dict[str, Any]

OUTPUT = Path(__file__).resolve().parent / "src" / "shapes"
# Structures that clients embed in a field of bytes, and that Aquifer's own client decodes.
EMBEDDED = ["ConsumerProtocolAssignment"]
# Fields that Kafka 4 deleted together with the versions that had them, and that Aquifer still serves.
# Each row has the message, the path of the preceding field, and the deleted field.
DELETED_FIELDS: list[tuple[str, list[str], Schema]] = [
    (
        "OffsetCommitRequest",
        ["Topics", "Partitions", "CommittedOffset"],
        {"name": "CommitTimestamp", "type": "int64", "versions": "1"},
    ),
]
FIXED_SIZES = {
    "bool": 1,
    "int8": 1,
    "int16": 2,
    "uint16": 2,
    "int32": 4,
    "uint32": 4,
    "int64": 8,
    "float64": 8,
    "uuid": 16,
}
INDENT = "    "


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
        sys.exit(f"{jar} contains no message schemas; pass the kafka-clients jar")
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


def version_range(versions: str) -> str:
    """Converts "3+", "3" or "3-5" to the first and the last version."""
    if versions.endswith("+"):
        return f"{versions[:-1]}, LAST"
    first, _, last = versions.partition("-")
    return f"{int(first)}, {int(last or first)}"


def scalar_kind(type_name: str) -> str | None:
    """The kind of a type that contains no struct."""
    element = type_name.removeprefix("[]")
    is_list = element != type_name
    if element in FIXED_SIZES:
        return f"{'FixedList' if is_list else 'Fixed'}({FIXED_SIZES[element]})"
    if element == "string":
        return "TextList" if is_list else "Text"
    return "Blob" if type_name in ("bytes", "records") else None


def field_lines(fields: list[Schema], message: Schema, indent: str) -> Iterator[str]:
    common = {struct["name"]: struct["fields"] for struct in message.get("commonStructs", [])}
    for field in fields:
        if "flexibleVersions" in field or field.get("taggedVersions", field["versions"]) != field["versions"]:
            sys.exit(f"{message['name']}.{field['name']}: the guard cannot describe this field's encoding")
        call = f"tagged({field['tag']}, " if "tag" in field else "field("
        head = f'{indent}{call}"{snake_case(field["name"])}", {version_range(field["versions"])}'
        if kind := scalar_kind(field["type"]):
            yield f"{head}, {kind}),"
            continue
        if field["type"].startswith("[]"):
            kind = "List"
        else:
            kind = "Optional" if "nullableVersions" in field else "Struct"
        members = field["fields"] if "fields" in field else common[field["type"].removeprefix("[]")]
        yield f"{head}, {kind}(&["
        yield from field_lines(members, message, indent + INDENT)
        yield f"{indent}])),"


def shape(constant: str, description: str, api: str, message: Schema) -> str:
    flexible = message["flexibleVersions"]
    lines = [
        f"/// {description}",
        f"pub const {constant}: Shape = Shape {{",
        f'{INDENT}api: "{api}",',
        f"{INDENT}flexible_from: {'NEVER' if flexible == 'none' else flexible.removesuffix('+')},",
        f"{INDENT}fields: &[",
        *field_lines(message["fields"], message, 2 * INDENT),
        f"{INDENT}],",
        "};",
    ]
    return "\n".join(lines) + "\n"


def module(*shapes: str) -> str:
    return "\n".join(["use crate::shape::{Kind::*, *};\n", *shapes])


def index(apis: list[Api]) -> str:
    modules = [snake_case(api.name) for api in apis]
    embedded = [snake_case(name) for name in EMBEDDED]
    lines = [
        "//! The layouts of the requests that brokers serve, one constant per API.",
        "",
        *(f"mod {name};" for name in modules + embedded),
        "",
        *(f"pub use {name}::REQUEST as {name.upper()};" for name in modules),
        "",
        "/// The layouts of the responses, and of the structures that responses carry as bytes.",
        "pub mod responses {",
        *(f"{INDENT}pub use super::{name}::RESPONSE as {name.upper()};" for name in modules),
        *(f"{INDENT}pub use super::{name}::{name.upper()};" for name in embedded),
        "",
        f"{INDENT}/// The layout of the response of the API with this key.",
        f"{INDENT}pub fn of(key: i16) -> Option<&'static crate::Shape> {{",
        f"{2 * INDENT}Some(match key {{",
        *(f"{3 * INDENT}{api.key} => &{snake_case(api.name).upper()}," for api in apis),
        f"{3 * INDENT}_ => return None,",
        f"{2 * INDENT}}})",
        f"{INDENT}}}",
        "}",
    ]
    return "\n".join(lines) + "\n"


def generate(jar: Path) -> dict[str, str]:
    """The text of each file, by its name."""
    schemas = read_schemas(jar)
    restore_deleted_fields(schemas)
    apis = broker_apis(schemas)
    files = {"mod.rs": index(apis)}
    for api in apis:
        files[f"{snake_case(api.name)}.rs"] = module(
            shape("REQUEST", f"The {api.name} request, key {api.key}.", api.name, api.request),
            shape("RESPONSE", f"The {api.name} response, key {api.key}.", api.name, api.response),
        )
    for name in EMBEDDED:
        description = f"The {name} structure, after its version number."
        files[f"{snake_case(name)}.rs"] = module(
            shape(snake_case(name).upper(), description, name, schemas[name])
        )
    header = f"// Generated by generate_shapes.py from the schemas in {jar.name}. Do not edit.\n\n"
    return {name: header + text for name, text in files.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("jar", type=Path, help="the kafka-clients jar")
    parser.add_argument("--check", action="store_true", help="fail if the committed files differ")
    arguments = parser.parse_args()
    files = generate(arguments.jar)
    present = {path.name: path.read_text() for path in OUTPUT.glob("*.rs")}
    outdated = sorted(name for name in files.keys() | present.keys() if files.get(name) != present.get(name))
    if arguments.check and outdated:
        sys.exit(f"{OUTPUT} is outdated ({', '.join(outdated)}); run {sys.argv[0]} {arguments.jar}")
    for name in outdated:
        if name in files:
            (OUTPUT / name).write_text(files[name])
        else:
            (OUTPUT / name).unlink()


if __name__ == "__main__":
    main()
