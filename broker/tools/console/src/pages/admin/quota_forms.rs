//! Setting and removing client quotas.

use std::collections::BTreeMap;

use aquifer_kafka_client::QuotaEntity;
use maud::html;

use super::quotas::{
    CONNECTIONS, FETCH, KINDS, MUTATIONS, PRODUCE, REQUEST_TIME, address, addressed, described,
};
use super::{explained, input, rejection};
use crate::fields::{Fields, link};
use crate::format::ungrouped;
use crate::layout::{Page, Section, token};
use crate::pages::{Outcome, PageContext, PageError};
use crate::quantity::Quantity;

/// The key, the label and the hint of a quota's field.
type Field = (&'static str, &'static str, &'static str);

/// The quotas of users and client ids, followed by the only quota of IP addresses.
const FIELDS: [Field; 5] = [
    (PRODUCE, "Produce", "producer_byte_rate: bytes per second, such as 10MiB."),
    (FETCH, "Fetch", "consumer_byte_rate: bytes per second, such as 10MiB."),
    (REQUEST_TIME, "Request time", "request_percentage: percent of one thread's time."),
    (MUTATIONS, "Partition changes", "controller_mutation_rate: partitions created or deleted per second."),
    (
        CONNECTIONS,
        "New connections",
        "connection_creation_rate: connections per second, only for an IP address.",
    ),
];

fn fields_of(entity: &QuotaEntity) -> &'static [Field] {
    if entity.contains_key("ip") { &FIELDS[4..] } else { &FIELDS[..4] }
}

/// The form for the quotas of any entity, as it was filled in, and why it was rejected.
pub(super) fn form(context: &PageContext<'_>, filled: &Fields, rejected: Option<&str>) -> Page {
    let body = html! {
        h1 { "Set quota" }
        (rejection(rejected))
        form.stack.sheet method="post" action=(link("quotas/new", &[])) {
            (token(context.user))
            h2 { "Applies to" }
            (input("user", "User", filled.text("user"), "A user name, or * for the default of all users."))
            (input("client-id", "Client id", filled.text("client-id"), "A client id, or * for the default. It can be combined with a user."))
            (input("ip", "IP address", filled.text("ip"), "An address, or * for the default. It cannot be combined with the fields above."))
            h2 { "Limits on each broker" }
            @for (key, label, hint) in FIELDS { (input(key, label, filled.text(key), hint)) }
            div { button.first { "Save" } }
        }
    };
    Page { title: "Set quota".to_owned(), section: Section::Quotas, body }
}

pub(super) async fn create(context: &PageContext<'_>, form: &Fields) -> Outcome {
    let parts = KINDS.iter().filter_map(|(kind, _)| {
        let name = form.given(kind)?;
        Some(((*kind).to_owned(), (name != "*").then(|| name.to_owned())))
    });
    let entity: QuotaEntity = parts.collect();
    let saved = async {
        let mut changes = changes(form, &FIELDS)?;
        // An empty field of this form leaves an existing quota unchanged.
        changes.retain(|_, value| value.is_some());
        if entity.is_empty() || changes.is_empty() {
            return Err("Enter a user, a client id or an IP address, and at least one limit.".to_owned());
        }
        context.client.alter_quotas(&entity, &changes).await.map_err(|error| error.to_string())
    };
    match saved.await {
        Ok(()) => Outcome::Done {
            text: format!("Saved the quotas of {}.", described(&entity)),
            to: link("quotas", &[]),
        },
        Err(error) => Outcome::Page(self::form(context, form, Some(&error))),
    }
}

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    let entity = addressed(&context.query);
    let quota = match context.client.quotas().await {
        Ok(quotas) => quotas.into_iter().find(|quota| quota.entity == entity).ok_or(PageError::Unknown)?,
        Err(error) => return explained(error, "Quotas", Section::Quotas, "DescribeConfigs"),
    };
    let value = |key: &str| quota.values.get(key).map(|value| exact(key, *value)).unwrap_or_default();
    Ok(editor(context, &entity, value, None))
}

fn editor(
    context: &PageContext<'_>,
    entity: &QuotaEntity,
    value: impl Fn(&str) -> String,
    rejected: Option<&str>,
) -> Page {
    let title = format!("Quotas of {}", described(entity));
    let body = html! {
        h1.data { (title) }
        (rejection(rejected))
        form.stack.sheet method="post" action=(address(entity)) {
            (token(context.user))
            @for (key, label, hint) in fields_of(entity) { (input(key, label, &value(key), hint)) }
            span.faint { "Clear a field to remove its quota." }
            div.actions {
                button.first name="change" value="set" { "Save" }
                button.risky name="change" value="remove" { "Remove all" }
            }
        }
    };
    Page { title, section: Section::Quotas, body }
}

pub(super) async fn change(context: &PageContext<'_>, form: &Fields) -> Outcome {
    let entity = addressed(&context.query);
    let empty = Fields::default();
    let (verb, values) = if form.text("change") == "remove" { ("Removed", &empty) } else { ("Saved", form) };
    let result = match changes(values, fields_of(&entity)) {
        Ok(changes) => {
            context.client.alter_quotas(&entity, &changes).await.map_err(|error| error.to_string())
        }
        Err(error) => Err(error),
    };
    match result {
        Ok(()) => Outcome::Done {
            text: format!("{verb} the quotas of {}.", described(&entity)),
            to: link("quotas", &[]),
        },
        Err(error) => Outcome::Page(editor(context, &entity, |key| form.text(key).to_owned(), Some(&error))),
    }
}

/// A value for a field. It has a unit only if saving the form unchanged keeps the value.
fn exact(key: &str, value: f64) -> String {
    let text = Quantity::Bytes.text(value as i64);
    if matches!(key, PRODUCE | FETCH) && number(key, &text) == Some(value) { text } else { value.to_string() }
}

fn number(key: &str, text: &str) -> Option<f64> {
    let text = &ungrouped(text.trim_end_matches("/s"));
    let number = match key {
        PRODUCE | FETCH => Quantity::Bytes.parse(text)? as f64,
        REQUEST_TIME => text.trim_end_matches(['%', ' ']).parse().ok()?,
        _ => text.parse().ok()?,
    };
    (number > 0.0 && number.is_finite()).then_some(number)
}

/// The value of each field; `None` for an empty field.
fn changes(form: &Fields, fields: &[Field]) -> Result<BTreeMap<String, Option<f64>>, String> {
    let mut changes = BTreeMap::new();
    for (key, _, hint) in fields {
        let parse =
            |text| number(key, text).ok_or_else(|| format!("'{text}' is not a positive value for {hint}"));
        changes.insert((*key).to_owned(), form.given(key).map(parse).transpose()?);
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saving_a_form_unchanged_keeps_the_values() {
        assert_eq!([exact(PRODUCE, 1_048_576.0), exact(PRODUCE, 1_048_577.0)], ["1 MiB", "1048577"]);
        assert_eq!(
            (number(FETCH, "2MiB/s"), number(REQUEST_TIME, "12.5 %")),
            (Some(2_097_152.0), Some(12.5))
        );
        assert_eq!(number(MUTATIONS, "1 000/s"), Some(1000.0));
        assert_eq!([number(FETCH, "0"), number(MUTATIONS, "inf"), number(MUTATIONS, "1MiB")], [None; 3]);
    }
}
