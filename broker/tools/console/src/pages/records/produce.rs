//! Writes one record with the signed-in user's permissions.

use aquifer_kafka_client::{Compression, ProducedRecord, Producer, Topic};
use bytes::Bytes;
use maud::{Markup, html};

use super::content::from_hex;
use super::{Outcome, PRODUCE, PageContext, checkbox, input, problem, record_link, select};
use crate::fields::{Fields, link};
use crate::layout::token;

pub(super) fn form(context: &PageContext<'_>, topic: &Topic, form: &Fields, error: Option<&str>) -> Markup {
    html! {
        @if let Some(error) = error { (problem(error)) }
        form.stack.sheet.produce method="post" action=(link(PRODUCE, &[("name", &topic.name)])) {
            (token(context.user))
            (input(form, "key", "Key", "empty for a null key"))
            // Browsers drop the first line break of a text area.
            div.field { label for="value" { "Value" } textarea #value name="value" rows="10" { "\n" (form.text("value")) } }
            (checkbox(form, "tombstone", "Tombstone (null value)"))
            (select(form, "encoding", "Key and value are", &[("", "Text (UTF-8)"), ("hex", "Hexadecimal bytes")]))
            div.field {
                label for="headers" { "Headers" }
                textarea #headers name="headers" rows="3" placeholder="name=value, one per line" { (form.text("headers")) }
            }
            (input(form, "partition", "Partition", "chosen by the key"))
            div { button.first { "Produce record" } }
        }
    }
}

pub(super) async fn send(context: &PageContext<'_>, topic: &Topic, form: &Fields) -> Result<Outcome, String> {
    let record = requested_record(form, context.now_ms)?;
    let partition = form.given("partition").map(|text| {
        let known = form.read::<i32>("partition").filter(|index| topic.partition(*index).is_some());
        known.ok_or_else(|| format!("the topic has no partition '{text}'"))
    });
    let partition = partition.transpose()?;
    let mut producer = Producer::new(context.client, &topic.name, Compression::None)
        .await
        .map_err(|error| error.to_string())?;
    let written = producer.send(partition, &[record]).await.map_err(|error| error.to_string())?;
    let written = written.first().ok_or("the broker did not acknowledge the record")?;
    let text =
        format!("Produced the record to partition {} at offset {}.", written.partition, written.offset);
    Ok(Outcome::Done { text, to: record_link(&topic.name, written.partition, written.offset) })
}

fn requested_record(form: &Fields, timestamp_ms: i64) -> Result<ProducedRecord, String> {
    let encoded = |name: &str| match form.text("encoding") {
        "hex" => from_hex(form.text(name))
            .ok_or_else(|| format!("the {name} must consist of pairs of hexadecimal digits")),
        // Browsers submit every line break as CR LF.
        _ => Ok(Bytes::from(form.text(name).replace("\r\n", "\n"))),
    };
    let (key, value) = (encoded("key")?, encoded("value")?);
    let is_tombstone = form.given("tombstone").is_some();
    if is_tombstone && !value.is_empty() {
        return Err("a tombstone has no value; clear the value or the check box".to_owned());
    }
    let header = |line: &str| match line.split_once('=') {
        Some((name, value)) => Ok((name.trim().to_owned(), Some(Bytes::from(value.to_owned())))),
        None => Err(format!("the header '{line}' must have the form name=value")),
    };
    let headers = form
        .text("headers")
        .lines()
        .filter(|line| !line.trim().is_empty())
        .map(header)
        .collect::<Result<_, _>>()?;
    Ok(ProducedRecord {
        timestamp_ms,
        key: Some(key).filter(|key| !key.is_empty()),
        value: (!is_tombstone).then_some(value),
        headers,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_form_becomes_a_record_or_an_error() {
        let record = |form: &str| requested_record(&Fields::parse(form.as_bytes()), 0);
        let text = record("value=a%0D%0Ab&headers=h%3D1%3D2%0D%0A").unwrap();
        assert_eq!((text.key, text.value), (None, Some("a\nb".into())));
        assert_eq!(text.headers, [("h".to_owned(), Some(Bytes::from("1=2")))]);
        let tombstone = record("key=00+fF&encoding=hex&tombstone=on").unwrap();
        assert_eq!((tombstone.key, tombstone.value), (Some(vec![0_u8, 255].into()), None));
        for invalid in ["value=abc&encoding=hex", "value=x&tombstone=on", "headers=nothing"] {
            assert!(record(invalid).is_err(), "{invalid}");
        }
    }
}
