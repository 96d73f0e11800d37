//! The library reads the data files here. PyIceberg and Spark read whole tables in `tests/compat`.

use aquifer_schemas::rows::{Field, Primitive, RowDecoder, Type, Value, parse_columns};
use bytes::Bytes;
use parquet::file::reader::SerializedFileReader;
use parquet::record::reader::RowIter;
use uuid::Uuid;

use super::*;

fn absorb(layout: &Layout, columns: &str) -> Result<Layout, String> {
    let absorbed = layout.absorb(&parse_columns(columns).unwrap(), true);
    absorbed.map(|(layout, _)| layout).map_err(|error| error.to_string())
}

/// The columns after `_kafka`.
fn shown(layout: &Layout) -> String {
    ColumnType::Struct(layout.columns()[1..].to_vec()).to_string()
}

fn row(offset: i64, content: Content<'_>) -> Row<'_> {
    Row { partition: 3, offset, timestamp_ms: 1_000 * offset, key: None, headers: Vec::new(), content }
}

/// A file with one row group for each list of JSON values.
fn data_file(layout: &Layout, columns: &str, groups: &[&[&str]]) -> (Bytes, Metrics) {
    let decoder = RowDecoder::json(parse_columns(columns).unwrap());
    let (layout, binding) = layout.absorb(decoder.fields(), true).unwrap();
    let (mut writer, mut file, mut offsets) = (DataFileWriter::new(&layout).unwrap(), Vec::new(), 0..);
    for group in groups {
        let mut buffer = RowBuffer::new(&layout).unwrap();
        for (json, offset) in group.iter().zip(&mut offsets) {
            buffer.push(&binding, &row(offset, Content::Decoded(decoder.decode(json.as_bytes()).unwrap())));
        }
        writer.write(buffer).unwrap();
        file.extend(writer.take_bytes());
    }
    let (rest, metrics) = writer.finish().unwrap();
    file.extend(rest);
    assert_eq!(metrics.bytes, file.len() as u64);
    (file.into(), metrics)
}

/// The rows without `_kafka`.
fn read(file: Bytes) -> Vec<String> {
    let text = |row: parquet::record::Row| {
        row.get_column_iter().skip(1).map(|(_, field)| field.to_string()).collect::<Vec<_>>().join(" ")
    };
    RowIter::from_file_into(Box::new(SerializedFileReader::new(file).unwrap()))
        .map(|row| text(row.unwrap()))
        .collect()
}

#[test]
fn nested_values_keep_their_nulls_and_empty_lists() {
    let columns = "a list<list<int>>, s struct<m map<string, struct<x long>>, d decimal(30,2)>";
    let rows = [
        r#"{"a": [[1, null], [], null, [2]], "s": {"m": {"k": {"x": 5}, "l": null, "n": {}}, "d": -1.5}}"#,
        r#"{"a": [], "s": {"m": {}}}"#,
        "{}",
    ];
    let expected = [
        r#"[[1, null], [], null, [2]] {m: {"k" -> {x: 5}, "l" -> null, "n" -> {x: null}}, d: -1.50}"#,
        "[] {m: {}, d: null}",
        "null null",
    ];
    assert_eq!(read(data_file(&Layout::default(), columns, &[&rows]).0), expected);
}

#[test]
fn a_joined_file_has_all_rows_in_order() {
    let long_list = format!(r#"{{"l": [{}"x"]}}"#, r#""y","#.repeat(5_000));
    let many: Vec<_> =
        (0..3_000).map(|number| format!(r#"{{"n": {number}, "l": ["a", "{number}"]}}"#)).collect();
    let many: Vec<_> = many.iter().map(String::as_str).collect();
    let columns = "n int, l list<string>";
    let files = [&[&many[..], &[&long_list]][..], &[&["{}"]]]
        .map(|groups| data_file(&Layout::default(), columns, groups).0);
    let mut writer = DataFileWriter::like(files[0].clone()).unwrap();
    writer.copy(&files).unwrap();
    let (joined, metrics) = writer.finish().unwrap();
    assert_eq!((metrics.rows, metrics.split_offsets.len()), (3_002, 1));
    assert_eq!(read(joined), files.clone().map(read).concat());
    let other = data_file(&Layout::default(), "n long", &[&["{}"]]).0;
    assert!(DataFileWriter::like(other).unwrap().copy(&files).is_err());
}

#[test]
fn columns_are_added_widened_and_kept() {
    let first = absorb(&Layout::default(), "a int, b struct<c float, d decimal(5,2)>, e string").unwrap();
    let second =
        absorb(&first, "b struct<f date, d decimal(20,2), c double>, a long, `g.h` list<int>").unwrap();
    assert_eq!(
        shown(&second),
        "struct<a long, b struct<c double, d decimal(20, 2), f date>, e string, g_h list<int>>"
    );
    assert_eq!(absorb(&second, "a int, b struct<c float, d decimal(5,2)>").unwrap(), second);
    let narrow = [r#"{"a": 7, "b": {"c": 0.5, "d": 1.25}}"#];
    let (file, _) = data_file(&second, "a int, b struct<c float, d decimal(5,2)>", &[&narrow]);
    assert_eq!(read(file), ["7 {c: 0.5, d: 1.25, f: null} null null"]);
    for (columns, expected) in [
        ("b struct<c string>", "the field 'b.c' is of type string, but its column is of type double"),
        ("b struct<d decimal(20,3)>", "'b.d' is of type decimal(20, 3)"),
        ("e list<string>", "'e' is a list"),
        ("A long", "'A' conflicts with the column 'a'"),
    ] {
        let error = absorb(&second, columns).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_renamed_field_keeps_its_column_in_either_order_of_the_schemas() {
    let field = |name: &str| Field::new(name, Primitive::Int);
    let numbered = |name, number: u32| Field { origin: Some(format!("M#{number}")), ..field(name) };
    let avro = [vec![field("a")], vec![Field { aliases: vec!["a".to_owned()], ..field("b") }]];
    let protobuf = [vec![numbered("a", 1)], vec![numbered("b", 1), numbered("a", 2)]];
    for ([old, new], expected) in [(avro, "struct<b int>"), (protobuf, "struct<b int, a int>")] {
        let old_first = Layout::default().absorb(&old, true).unwrap().0.absorb(&new, true).unwrap().0;
        let new_first = Layout::default().absorb(&new, true).unwrap().0;
        for layout in [old_first, new_first] {
            let (after, binding) = layout.absorb(&old, false).unwrap();
            assert_eq!(shown(&after), expected);
            assert_eq!(binding.0[1].field, Some(1), "the old field fills the renamed column");
        }
    }
}

#[test]
fn a_record_without_fields_can_gain_some() {
    let marker = [Field::new("paid", Type::Struct(Vec::new())), Field::new("nothing", Type::Null)];
    let (layout, binding) = Layout::default().absorb(&marker, true).unwrap();
    let mut buffer = RowBuffer::new(&layout).unwrap();
    buffer.push(&binding, &row(0, Content::Decoded(vec![Value::Struct(Vec::new()), Value::Null])));
    buffer.push(&binding, &row(1, Content::Tombstone));
    let mut writer = DataFileWriter::new(&layout).unwrap();
    writer.write(buffer).unwrap();
    assert_eq!(read(writer.finish().unwrap().0), ["{_present: true}", "null"]);
    assert_eq!(
        shown(&absorb(&layout, "paid struct<at date>").unwrap()),
        "struct<paid struct<_present boolean, at date>>"
    );
}

#[test]
fn a_long_list_of_null_structs_is_refused() {
    let wide: Vec<_> = (0..1_000).map(|number| format!("c{number} int")).collect();
    let fields = parse_columns(&format!("a list<struct<{}>>", wide.join(","))).unwrap();
    let (_, binding) = Layout::default().absorb(&fields, true).unwrap();
    assert!(binding.check_size(&[Value::List(vec![Value::Null; 1_000])]).is_ok());
    assert!(binding.check_size(&[Value::List(vec![Value::Null; 3_000])]).is_err());
}

#[test]
fn a_snapshot_is_read_as_it_was_written() {
    let columns = "n int, s string";
    let long = format!(r#"{{"n": -4, "s": "{}"}}"#, "z".repeat(100));
    let (_, metrics) =
        data_file(&Layout::default(), columns, &[&[r#"{"n": 9, "s": "b"}"#], &["{}"], &[&long]]);
    let layout = absorb(&Layout::default(), columns).unwrap();
    let [n, s] = [1, 2].map(|position| layout.columns()[position].id);
    assert_eq!(
        (&metrics.lower_bounds[&n][..], &metrics.upper_bounds[&n][..]),
        (&(-4_i32).to_le_bytes()[..], &[9, 0, 0, 0][..])
    );
    assert!(
        metrics.lower_bounds[&s] == b"b"
            && metrics.upper_bounds[&s] > vec![b'z'; 100]
            && metrics.null_counts[&s] == 1
    );

    let mut table = TableMetadata::new(Uuid::nil(), "file:///t".to_owned(), 5);
    table.set_layout(&layout);
    let (mut change, mut manifests) = (Change::new(7, 42), Vec::new());
    for day in [Some(Day(19_000)), None] {
        let entries = [change.add_file("file:///t/a".to_owned(), metrics.clone())];
        let (file, manifest) =
            table.encode_manifest(&change, "file:///t/m".to_owned(), day, &entries).unwrap();
        assert_eq!(decode_manifest(&manifest, &file).unwrap(), entries);
        assert!(decode_manifest(&manifest, &file[..file.len() - 1]).is_err());
        assert_eq!(table.newest_timestamp_ms(&entries[0]), Some(2_000));
        manifests.push(manifest);
    }
    let listed = decode_manifest_list(&change.encode_manifest_list(&manifests).unwrap()).unwrap();
    assert_eq!(
        Vec::from_iter(listed.iter().map(|it| (it.day, it.files()))),
        [(Some(Day(19_000)), 1), (None, 1)]
    );
    table.add_snapshot(&change, Operation::Append, "file:///t/l".to_owned());
    let read = TableMetadata::decode(&table.encode()).unwrap();
    assert_eq!((read.layout().unwrap(), read.totals().rows), (layout, 6));
    assert_eq!(read.encode(), table.encode());
}
