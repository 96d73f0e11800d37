"""Generates the frame guard's layouts of all APIs that brokers serve."""

from collections.abc import Iterator

from schemas import Api, Schema, broker_apis, check_encoding, members, snake_case

# Structures that clients embed in a field of bytes, and that Aquifer's own client decodes.
EMBEDDED = ["ConsumerProtocolAssignment"]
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
    for field in fields:
        check_encoding(field, message)
        call = f"tagged({field['tag']}, " if "tag" in field else "field("
        head = f'{indent}{call}"{snake_case(field["name"])}", {version_range(field["versions"])}'
        if kind := scalar_kind(field["type"]):
            yield f"{head}, {kind}),"
            continue
        if field["type"].startswith("[]"):
            kind = "List"
        else:
            kind = "Optional" if "nullableVersions" in field else "Struct"
        yield f"{head}, {kind}(&["
        yield from field_lines(members(field, message), message, indent + INDENT)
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


def generate(schemas: dict[str, Schema]) -> dict[str, str]:
    """The text of each file, by its name."""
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
    return files
