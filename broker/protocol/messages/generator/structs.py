"""Generates the structs of the coordinator records, which the kafka-protocol crate lacks."""

from collections.abc import Iterator

from schemas import Schema, check_encoding, field_versions, members, snake_case

# The records of classic groups and of offsets have their codecs in aquifer-groups.
RECORD_PREFIXES = ("ConsumerGroup", "ShareGroup", "StreamsGroup", "ShareSnapshot", "ShareUpdate")
SCALARS = {
    "int8": "i8",
    "int16": "i16",
    "uint16": "u16",
    "int32": "i32",
    "int64": "i64",
    "uuid": "Uuid",
    "bytes": "Bytes",
    "string": "String",
}
PRELUDE = "use crate::prelude::*;\n"


def version_pattern(versions: str) -> str:
    """Converts "3+", "3" or "3-5" to a Rust pattern."""
    return versions.replace("-", "..=").replace("+", "..")


def default_value(field: Schema) -> str | None:
    """The field's default, if it differs from the default of its Rust type."""
    default = str(field.get("default", ""))
    if "nullableVersions" in field:
        return None if default == "null" else "Some(Default::default())"
    if default in ("", "0"):
        return None
    return f'"{default}".into()' if field["type"] == "string" else default


def field_line(field: Schema) -> str:
    element = field["type"].removeprefix("[]")
    rust = SCALARS.get(element, element)
    rust = f"Vec<{rust}>" if element != field["type"] else rust
    rust = f"Option<{rust}>" if "nullableVersions" in field else rust
    tag = f", tag {field['tag']}" if "tag" in field else ""
    default = f" = {value}" if (value := default_value(field)) else ""
    versions = version_pattern(field_versions(field))
    return f"        {snake_case(field['name'])}: {rust} [{versions}{tag}]{default},"


def struct_blocks(name: str, fields: list[Schema], message: Schema) -> Iterator[str]:
    """The struct, followed by the structs that it contains."""
    yield "\n".join([f"    {name} {{", *(field_line(field) for field in fields), "    }"])
    for field in fields:
        check_encoding(field, message)
        element = field["type"].removeprefix("[]")
        if element[0].isupper():
            yield from struct_blocks(element, members(field, message), message)


def definitions(message: Schema) -> str:
    blocks = dict.fromkeys(struct_blocks(message["name"], message["fields"], message))
    return "structs! {\n" + "\n\n".join(blocks) + "\n}\n"


def versions_of(message: Schema) -> str:
    first, _, last = message["validVersions"].partition("-")
    flexible = message["flexibleVersions"].removesuffix("+")
    return f"versions {first}..={last or first}, flexible from {flexible}"


def index(description: str, exports: dict[str, list[str]]) -> str:
    modules = [f"pub mod {module};" for module in exports]
    uses = [f"pub use {module}::{name};" for module, names in exports.items() for name in names]
    return "\n".join([f"//! {description}", "", *modules, "", *uses]) + "\n"


def generate_records(schemas: dict[str, Schema]) -> dict[str, str]:
    """The text of each file, by its name."""
    files, exports = {}, {}
    keys = [key for name, key in schemas.items() if name.startswith(RECORD_PREFIXES) and name.endswith("Key")]
    for key in sorted(keys, key=lambda key: key["name"]):
        record = key["name"].removesuffix("Key")
        value = schemas[f"{record}Value"]
        declaration = f"record!({record}Key, type {key['apiKey']}, {record}Value, {versions_of(value)});\n"
        parts = [PRELUDE, declaration, definitions(key), definitions(value)]
        files[f"{snake_case(record)}.rs"] = "\n".join(parts)
        exports[snake_case(record)] = [key["name"], value["name"]]
    return files | {"mod.rs": index("Coordinator records, with one module for each record type.", exports)}
