//! Limits and edge cases. `tests/compat/tests/compat/console_records.rs` decodes the output of Confluent's serializers.

use crate::{Envelope, Result, Schema, Source, logical};

fn compile(format: &str, text: &str) -> Result<Schema> {
    Schema::compile(&Source { format: Some(format.into()), text: text.into(), references: Vec::new() })
}

/// The JSON, or the error message.
fn decode(format: &str, text: &str, payload: &[u8]) -> String {
    let data = [&[0, 0, 0, 0, 1], payload].concat();
    let envelope = Envelope::parse(&data, None).unwrap();
    let decoded = compile(format, text).and_then(|schema| schema.decode(&envelope));
    decoded.map_or_else(|error| error.to_string(), |decoded| decoded.json)
}

#[test]
fn the_id_is_read_from_the_header_or_the_prefix() {
    let id = |data, header| Envelope::parse(data, header).map(|envelope| envelope.id.to_string());
    assert_eq!(id(&[0, 0, 0, 1, 2, 9], None).unwrap(), "258");
    assert_eq!(id(&[0, 0, 0, 1, 2], Some(&[1; 17])).unwrap(), "01010101-0101-0101-0101-010101010101");
    assert_eq!(id(&[0, 0, 0, 0, 0, 0, 0, 7], None), None);
    assert_eq!((id(b"text", None), id(&[0, 1], None), id(&[], None)), (None, None, None));
}

#[test]
fn logical_types_are_exact() {
    assert_eq!(logical::timestamp(-1, 3, "Z"), "1969-12-31T23:59:59.999Z");
    assert_eq!(logical::date(19_782), "2024-02-29");
    assert_eq!(logical::timestamp(i64::MIN, 9, ""), "1677-09-21T00:12:43.145224192");
    for (number, scale, text) in [(-5, 2, "-0.05"), (0, 0, "0"), (-256, 0, "-256"), (12, -3, "12e3")] {
        assert_eq!(logical::decimal(&i32::to_be_bytes(number), scale).unwrap(), text);
    }
    assert_eq!(logical::decimal(&i128::MIN.to_be_bytes(), 0).unwrap(), i128::MIN.to_string());
    assert!(logical::decimal(&[1], i64::MIN).is_err());
}

#[test]
fn hostile_avro_is_rejected_within_the_limits() {
    let huge = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
    assert!(decode("AVRO", r#"{"type":"array","items":"null"}"#, &huge).contains("larger than 8 MiB"));
    assert!(decode("AVRO", r#""string""#, &huge).contains("ends in the middle"));
    let endless = r#"{"type":"record","name":"A","fields":[{"name":"a","type":"A","default":{}}]}"#;
    assert!(decode("AVRO", endless, &[]).contains("levels deep"));
    assert!(decode("AVRO", r#"["null","int"]"#, &[4]).contains("out of range"));
    assert!(decode("AVRO", r#""int""#, &[2, 2]).contains("1 bytes remain"));
    assert!(compile("AVRO", &"[".repeat(5000)).is_err());
}

#[test]
fn avro_blocks_with_sizes_and_special_floats_are_decoded() {
    assert_eq!(decode("AVRO", r#"{"type":"array","items":"int"}"#, &[3, 4, 2, 4, 2, 6, 0]), "[1,2,3]");
    assert_eq!(decode("AVRO", r#""float""#, &f32::NAN.to_le_bytes()), r#""NaN""#);
}

#[test]
fn message_indexes_select_nested_types() {
    let schema = r#"syntax = "proto3"; import "google/type/date.proto"; import "confluent/meta.proto";
        message A { int32 a = 1 [(confluent.field_meta) = { doc: "x" }]; }
        message B { map<string, int32> m = 1; message C { uint64 c = 1; } }"#;
    assert_eq!(decode("PROTOBUF", schema, &[0, 8, 7, 16, 1]), r#"{"a":7,"@unknown_fields":1}"#);
    assert_eq!(decode("PROTOBUF", schema, &[4, 2, 0, 8, 7]), r#"{"c":7}"#);
    assert!(decode("PROTOBUF", schema, &[2, 10]).contains("no message type"));
}

#[test]
fn hostile_protobuf_is_rejected_within_the_limits() {
    let field = |tag: u8, content: &[u8]| {
        let length = content.len();
        [&[tag, length as u8 | 0x80, (length >> 7) as u8], content].concat()
    };
    let mut any = Vec::new();
    for _ in 0..300 {
        any = [field(10, b"/google.protobuf.Any"), field(18, &any)].concat();
    }
    let schema = r#"syntax = "proto3"; import "google/protobuf/any.proto";
        message A { google.protobuf.Any any = 1; A a = 2; }"#;
    assert!(decode("PROTOBUF", schema, &[vec![0], field(10, &any)].concat()).contains("levels deep"));
    let nested = (0..300).fold(Vec::new(), |inner, _| field(18, &inner));
    assert!(decode("PROTOBUF", schema, &[vec![0], nested].concat()).contains("recursion limit"));
    let option = |depth: usize| {
        let value = "a{".repeat(depth) + &"}".repeat(depth);
        format!(
            r#"syntax = "proto3"; import "google/protobuf/descriptor.proto"; message A {{ A a = 1; }}
            extend google.protobuf.FileOptions {{ A o = 5000; }} option (o) = {{ {value} b: 1 }};"#
        )
    };
    assert!(compile("PROTOBUF", &option(9990)).is_err());
    assert!(decode("PROTOBUF", &option(20_000), &[0]).contains("opening brackets"));
    assert!(decode("PROTOBUF", r#"import "Cargo.toml";"#, &[0]).contains("not found"));
}

#[test]
fn a_small_schema_that_is_expensive_to_compile_is_rejected() {
    let fields: String = (1..4000).map(|number| format!("optional int32 f{number} = {number};")).collect();
    let long = "N".repeat(40_000);
    for text in
        [format!("message {long} {{ {fields} }}"), format!("message M {{ {fields} }} package {long};")]
    {
        assert!(decode("PROTOBUF", &text, &[0]).contains("full names"));
    }
    let path = r#". /* ; */ m // ;
    "#
    .repeat(15_000);
    assert!(decode("PROTOBUF", &format!("option (o){path}.v = 1;"), &[0]).contains("32 dots"));
    let record = format!(r#"{{"type": "record", "name": "R", "namespace": "{long}", "fields": []}}"#);
    assert!(decode("AVRO", &record, &[]).contains("longer than 256 bytes"));

    let dots = ". ".repeat(100);
    let ordinary =
        format!(r#"option java_package = "\"{dots}"; /* {dots} */ message M {{ {fields} }} // {dots}"#);
    assert_eq!(decode("PROTOBUF", &ordinary, &[0, 8, 7]), r#"{"f1":7}"#);
}

#[test]
fn message_indexes_count_exactly_the_declared_messages() {
    let declared = "repeated LabelsEntry labels = 1;
        message LabelsEntry { option map_entry = true; optional string key = 1; optional string value = 2; }";
    let generated = "map<string, string> notes = 2; optional group Old = 3 {}";
    for (before, index) in [(declared, 1), (generated, 0), (&format!("{generated} {declared}"), 1)] {
        let text = format!(
            "package shop; message Order {{ {before}
            message Payment {{ optional int32 paid = 1; }} message Refund {{ optional int32 refunded = 1; }} }}"
        );
        assert_eq!(decode("PROTOBUF", &text, &[4, 0, 2 * index, 8, 7]), r#"{"paid":7}"#, "{before}");
        assert_eq!(decode("PROTOBUF", &text, &[4, 0, 2 * index + 2, 8, 7]), r#"{"refunded":7}"#, "{before}");
    }
    assert_eq!(decode("PROTOBUF", r#"import public "google/type/date.proto";"#, &[0, 8, 7]), r#"{"year":7}"#);
}

#[test]
fn the_files_that_confluent_provides_need_no_reference() {
    let google = "calendar_period color date datetime dayofweek decimal expr fraction interval latlng localized_text money month
        phone_number postal_address quaternion timeofday";
    let google = google.split_whitespace().map(|name| format!("google/type/{name}"));
    let confluent =
        ["meta", "type/decimal", "types/decimal", "type/variant"].map(|name| format!("confluent/{name}"));
    let imports: Vec<_> = google.chain(confluent).map(|name| format!("import \"{name}.proto\";")).collect();
    let message = r#"message A { optional google.type.Decimal price = 1;
        optional google.type.Month month = 2 [(confluent.field_meta) = { rules: [{ name: "r" }] }]; }"#;
    let json = decode("PROTOBUF", &(imports.concat() + message), &[0, 10, 3, 10, 1, b'9', 16, 5]);
    assert_eq!(json, r#"{"price":{"value":"9"},"month":"MAY"}"#);
}

#[test]
fn avro_names_are_not_validated() {
    let schema = r#"{"type":"record","name":"orders-value","namespace":"my-firm.2024","fields":[
        {"name":"größe","type":{"type":"enum","name":"Größe","symbols":["x-small","2 XL"]}},
        {"name":"a-b","type":"my-firm.2024.Größe"}, {"name":"1","type":"Größe"}]}"#;
    assert_eq!(decode("AVRO", schema, &[0, 2, 0]), r#"{"größe":"x-small","a-b":"2 XL","1":"x-small"}"#);
}
