//! Limits and edge cases. `tests/compat/tests/compat/tables.rs` converts the output of Confluent's serializers.

use super::*;
use crate::Source;

fn registered(format: &str, text: &str) -> Result<RowDecoder> {
    let source = Source { format: Some(format.into()), text: text.into(), references: Vec::new() };
    Ok(Schema::compile(&source)?.row_decoder(&[0])?.expect("it is not a JSON Schema"))
}

fn declared(columns: &str) -> RowDecoder {
    RowDecoder::json(parse_columns(columns).unwrap())
}

fn shown(value: &Value<'_>) -> String {
    let all = |values: &[Value<'_>]| values.iter().map(shown).collect::<Vec<_>>().join(" ");
    match value {
        Value::Null => "null".to_owned(),
        Value::Boolean(flag) => flag.to_string(),
        Value::Integer(number) => number.to_string(),
        Value::Real(number) => format!("{number:?}"),
        Value::Decimal(digits) => format!("{digits}d"),
        Value::Bytes(bytes) => format!("'{}'", String::from_utf8_lossy(bytes)),
        Value::Struct(fields) => format!("({})", all(fields)),
        Value::List(elements) => format!("[{}]", all(elements)),
        Value::Map(entries) => {
            let entries = entries.iter().map(|(key, value)| format!("{}={}", shown(key), shown(value)));
            format!("{{{}}}", entries.collect::<Vec<_>>().join(" "))
        }
    }
}

/// The values, or the error message.
fn row(decoder: &RowDecoder, payload: impl AsRef<[u8]>) -> String {
    decoder.decode(payload.as_ref()).map_or_else(|error| error.to_string(), |row| shown(&Value::Struct(row)))
}

/// The fields without what identifies them.
fn assert_columns(decoder: &RowDecoder, expected: &str) {
    fn plain(kind: &Type) -> Type {
        match kind {
            Type::Struct(fields) => {
                let typed = fields.iter().filter(|field| field.kind != Type::Null);
                Type::Struct(typed.map(|field| Field::new(&field.name, plain(&field.kind))).collect())
            }
            Type::List(element) => Type::List(Box::new(plain(element))),
            Type::Map(key, value) => Type::Map(*key, Box::new(plain(value))),
            other => other.clone(),
        }
    }
    assert_eq!(
        plain(&Type::Struct(decoder.fields().to_vec())),
        Type::Struct(parse_columns(expected).unwrap())
    );
}

#[test]
fn declarations_accept_the_spellings_of_sql_and_name_their_mistakes() {
    let iceberg = parse_columns("id long, `a b` list<struct<x decimal(9,2)>>, m map<string,int>").unwrap();
    assert_eq!(
        parse_columns(" id: BIGINT,\n`a b` Array< struct<x:DECIMAL (9, 2)> >, m MAP<varchar, integer> ")
            .unwrap(),
        iceberg
    );
    for (text, expected) in [
        ("", "the name of a column at the end"),
        ("id", "a type"),
        ("id lnog, b int", "at 'lnog, b int'"),
        ("id long name string", "a comma at 'name string'"),
        ("a decimal(39,0)", "a type"),
        ("a map<int,int>", "keys"),
        ("a list<int", "'>' at the end"),
        ("id int, ID int", "declared twice"),
        (&format!("a {}", "list<".repeat(10_000)), "20 levels"),
    ] {
        let error = parse_columns(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn json_members_fill_their_columns_in_any_order() {
    let decoder =
        declared("id long, s string, at struct<x double, ok boolean>, tags list<int>, m map<string,long>");
    let json = r#"{"other": [{}], "m": {"b": 1, "a": 2, "b": 3}, "tags": [1, null], "s": "\u00e4\n", "at": {"x": 0.1}, "id": "7"}"#;
    assert_eq!(row(&decoder, json), "(7 'ä\n' (0.1 null) [1 null] {'a'=2 'b'=3})");
    assert_eq!(
        row(&decoder, "\u{feff}{\"s\": {\"a\": 1}, \"at\": null}\r\n"),
        r#"(null '{"a": 1}' null null null)"#
    );
    for (json, expected) in [
        ("[1]", "a JSON object"),
        ("{} {}", "trailing characters"),
        (r#"{"at": {"x": true}}"#, "'at.x' does not fit the type double"),
        (r#"{"tags": {}}"#, "an array for 'tags'"),
        (r#"{"tags": [2147483648]}"#, "'tags' does not fit the type int"),
    ] {
        assert!(row(&decoder, json).contains(expected), "{}", row(&decoder, json));
    }
}

#[test]
fn json_numbers_and_times_are_exact_or_refused() {
    for (kind, json, expected) in [
        ("long", "9007199254740993", Some("9007199254740993")),
        ("long", "1.20e1", Some("12")),
        ("long", "1.5", None),
        ("float", "1e40", None),
        ("double", r#""-Infinity""#, Some("-inf")),
        ("decimal(38,2)", "-12345678901234567890.1", Some("-1234567890123456789010d")),
        ("decimal(4,2)", r#""-0.05""#, Some("-5d")),
        ("decimal(4,2)", "100", None),
        ("decimal(4,2)", "0.001", None),
        ("decimal(4,2)", "1e2000000000", None),
        ("date", r#""2024-02-29""#, Some("19782")),
        ("date", r#""2023-02-29""#, None),
        ("timestamptz", r#""1970-01-01T01:00:00.5+01:00""#, Some("500000")),
        ("timestamptz", r#""1970-01-01T01:00:01+0100""#, Some("1000000")),
        ("timestamp", r#""1970-01-01 00:00:02""#, Some("2000000")),
        ("timestamp", "1500", Some("1500000")),
        ("binary", r#""aGk=""#, Some("'hi'")),
    ] {
        let found = row(&declared(&format!("a {kind}")), format!(r#"{{"a": {json}}}"#));
        match expected {
            Some(expected) => assert_eq!(found, format!("({expected})"), "{json}"),
            None => assert!(found.contains("does not fit"), "{json}: {found}"),
        }
    }
}

#[test]
fn avro_unions_and_recursion_become_structs_and_json() {
    let schema = r#"{"type": "record", "name": "Node", "fields": [
        {"name": "id", "type": ["int", "null"], "aliases": ["key"]},
        {"name": "any", "type": ["null", "string", {"type": "enum", "name": "a.Size", "symbols": ["S", "M"]}]},
        {"name": "day", "type": ["null", {"type": "int", "connect.name": "io.debezium.time.Date"}]},
        {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}},
        {"name": "wide", "type": {"type": "bytes", "logicalType": "decimal", "precision": 64, "scale": 2}},
        {"name": "at", "type": {"type": "int", "logicalType": "time-millis"}},
        {"name": "next", "type": ["null", "Node"]}]}"#;
    let decoder = registered("AVRO", schema).unwrap();
    assert_columns(
        &decoder,
        "id int, any struct<string string, Size string>, day date, price decimal(4,2), wide string, at string, next string",
    );
    assert_eq!(decoder.fields()[0].aliases, ["key"]);
    let inner = [2, 0, 0, 2, 1, 2, 1, 0, 0];
    let found = row(&decoder, [&[0, 14, 4, 2, 2, 6, 2, 0xff, 2, 0xfb, 2, 2][..], &inner].concat());
    let next =
        r#"{"id":null,"any":null,"day":null,"price":0.01,"wide":0.01,"at":"00:00:00.000","next":null}"#;
    assert_eq!(found, format!("(7 (null null 'M') 3 -1d '-0.05' '00:00:00.001' '{next}')"));
    assert!(row(&decoder, [2, 0, 0, 4, 0x27, 0x10]).contains("more than 4 digits"));
}

#[test]
fn protobuf_has_its_defaults_and_merges_repeated_occurrences() {
    let schema = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
        import "google/type/date.proto";
        message A { uint64 big = 1; optional int32 maybe = 2; repeated sint32 list = 3; map<string, int32> m = 4;
          oneof kind { string s = 5; B b = 6; } google.protobuf.Timestamp at = 7; google.protobuf.BoolValue flag = 8;
          google.type.Date day = 9; A next = 10; E e = 11; }
        message B { int32 x = 1; string y = 2; } enum E { NONE = 0; }"#;
    let decoder = registered("PROTOBUF", schema).unwrap();
    assert_columns(
        &decoder,
        "big decimal(20,0), maybe int, list list<int>, m map<string,int>, s string, b struct<x int, y string>, at timestamptz, \
         flag boolean, day date, next string, e string",
    );
    assert_eq!(decoder.fields()[1].origin.as_deref(), Some("A#2"));
    assert_eq!(row(&decoder, []), "(0d null [] {} null null null null null null 'NONE')");
    let occurrences: [&[u8]; 13] = [
        &[8, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1],
        &[26, 2, 1, 2],
        &[24, 3],
        &[34, 2, 16, 5],
        &[42, 1, b's'],
        &[50, 2, 8, 1],
        &[50, 3, 18, 1, b'y'],
        &[58, 5, 8, 1, 16, 208, 15],
        &[66, 0],
        &[74, 7, 8, 178, 15, 16, 1, 24, 2],
        &[82, 2, 16, 4],
        &[88, 9],
        &[123, 8, 1, 124],
    ];
    let expected =
        r#"(18446744073709551615d null [-1 1 -2] {''=5} null (1 'y') 1000002 false 1 '{"maybe":4}' '9')"#;
    assert_eq!(row(&decoder, occurrences.concat()), expected);
    assert!(row(&decoder, [10, 0]).contains("another wire type"));
    assert!(row(&decoder, [42, 1, 0xff]).contains("UTF-8"));
}

#[test]
fn schemas_and_records_beyond_the_limits_are_refused() {
    let huge = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
    let nulls = registered("AVRO", r#"{"type": "array", "items": "null"}"#).unwrap();
    assert!(row(&nulls, huge).contains("larger than 16 MiB"));
    let wide: Vec<_> = (0..1_000).map(|number| format!("c{number} int")).collect();
    let objects = declared(&format!("a list<struct<{}>>", wide.join(",")));
    assert!(
        row(&objects, format!(r#"{{"a": [{}{{}}]}}"#, "{},".repeat(10_000))).contains("larger than 16 MiB")
    );
    assert_eq!(
        row(&declared("a int"), format!(r#"{{"b": {}{}}}"#, "[".repeat(100_000), "]".repeat(100_000))),
        "(null)"
    );

    let refusal = |fields_per_level: &[u32]| {
        let message = |level: u32| {
            let fields: String =
                fields_per_level.iter().map(|it| format!("optional M{} f{it} = {it};", level + 1)).collect();
            format!("message M{level} {{ {fields} }}")
        };
        let levels = if fields_per_level.len() == 1 { 30 } else { 18 };
        let text = (0..levels).map(message).collect::<String>() + &format!("message M{levels} {{}}");
        registered("PROTOBUF", &text).err().expect("it is too large").to_string()
    };
    assert!(refusal(&[1]).contains("more than 20 levels"));
    assert!(refusal(&[1, 2, 3]).contains("more than 2000 columns"));
}
