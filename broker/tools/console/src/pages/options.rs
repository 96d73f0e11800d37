//! The configuration table and form that topics, groups and brokers share.

use aquifer_kafka_client::{ConfigEntry, ConfigSource, Resource, ResourceKind};
use maud::{Markup, html};

use super::{Outcome, PageContext, PageError};
use crate::fields::{Fields, link};
use crate::layout::{instead_of_form, table, token};
use crate::quantity::{Quantity, option_value, readable};

/// The description of an option that exists only for compatibility with Kafka contains this text. Such options are listed last.
const NO_EFFECT: &str = "Has no effect in Aquifer";

/// The configuration page of a resource.
pub(super) struct OptionsPage {
    /// The page's path below the console.
    pub(super) page: &'static str,
    /// The query field that names the resource.
    pub(super) field: &'static str,
    pub(super) resource: Resource,
}

impl OptionsPage {
    pub(super) async fn body(&self, context: &PageContext<'_>) -> Result<Markup, PageError> {
        let mut entries = context.client.configs(&self.resource).await?;
        // The values are useful without their descriptions.
        let texts = context.client.config_documentation(&self.resource).await.unwrap_or_default();
        let text = |entry: &ConfigEntry| texts.get(&entry.name).map_or("", String::as_str);
        entries.sort_by_key(|entry| {
            let is_default = entry.source == Some(ConfigSource::Default);
            (!self.resource.sets(entry), is_default, text(entry).contains(NO_EFFECT))
        });
        let chosen = entries.iter().find(|entry| entry.name == context.query.text("option"));
        let may_edit = context.user.is_some() && self.resource.kind != ResourceKind::Broker;
        let rows = html! { @for entry in &entries { (self.row(entry, text(entry), may_edit)) } };
        let heads = [("Name", false), ("Value", false), ("Source", false), ("Action", false)];
        let heads = if may_edit { &heads[..] } else { &heads[..3] };
        Ok(html! {
            @if let (true, Some(entry)) = (may_edit, chosen) { (self.form(context, entry, text(entry))) }
            @if context.user.is_none() { (instead_of_form("change an option", "config alter")) }
            div.sheet #configuration { (table("Configuration", heads, &rows)) }
        })
    }

    fn row(&self, entry: &ConfigEntry, description: &str, may_edit: bool) -> Markup {
        let is_secret = entry.value.is_none() && entry.source != Some(ConfigSource::Default);
        let absent = if is_secret { "(hidden)" } else { "–" };
        let value = entry.value.as_deref().filter(|value| !value.is_empty()).unwrap_or(absent);
        let edit = link(self.page, &[(self.field, &self.resource.name), ("option", &entry.name)]);
        html! {
            tr.set[self.resource.sets(entry)] {
                th scope="row" { (entry.name) small { (prose(description)) } }
                td.data {
                    @if let Some(text) = readable(&entry.name, value) { span.nowrap { (text) } small { (value) } }
                    @else { (value) }
                }
                td.nowrap { (source(entry)) }
                @if may_edit {
                    td { @if !entry.read_only { a href={ (edit) "#change" } aria-label={ "Edit " (entry.name) } { "Edit" } } }
                }
            }
        }
    }

    fn form(&self, context: &PageContext<'_>, entry: &ConfigEntry, description: &str) -> Markup {
        let value = context.query.given("rejected").or(entry.value.as_deref()).unwrap_or_default();
        html! {
            form.stack.sheet #change method="post" action=(link(self.page, &[])) {
                (token(context.user))
                input type="hidden" name=(self.field) value=(self.resource.name);
                input type="hidden" name="option" value=(entry.name);
                div.field {
                    label for="value" { (entry.name) }
                    input #value name="value" value=(value) aria-describedby="value-hint"
                        spellcheck="false" autocapitalize="none" autofocus;
                    small #value-hint { (prose(description)) " " (Quantity::of_option(&entry.name).map_or("", Quantity::hint)) }
                }
                div.actions {
                    button.first name="change" value="set" { "Save" }
                    @if self.resource.sets(entry) { button name="change" value="default" { "Reset to default" } }
                }
            }
        }
    }

    pub(super) async fn set(&self, context: &PageContext<'_>, form: &Fields) -> Outcome {
        let option = form.text("option");
        let resource = (self.field, self.resource.name.as_str());
        let again = link(self.page, &[resource, ("option", option), ("rejected", form.text("value"))]);
        let value = (form.text("change") != "default").then(|| option_value(option, form.text("value")));
        let value = match value.transpose() {
            Ok(value) => value,
            Err(text) => return Outcome::Failed { text, to: again },
        };
        let mut text = match value.as_ref().map(|value| (value, readable(option, value))) {
            Some((value, Some(text))) => format!("Set {option} to {value} ({text})."),
            Some((value, None)) => format!("Set {option} to {value}."),
            None => format!(
                "Removed the override of {option}. The table shows the inherited value and its source."
            ),
        };
        let result = context.client.alter_configs(&self.resource, &[(option.to_owned(), value)], false).await;
        if let Err(error) = result {
            return Outcome::Failed { text: error.to_string(), to: again };
        }
        let descriptions = context.client.config_documentation(&self.resource).await.unwrap_or_default();
        if descriptions.get(option).is_some_and(|description| description.contains(NO_EFFECT)) {
            text.push_str(" This option has no effect in Aquifer.");
        }
        Outcome::Done { text, to: link(self.page, &[resource]) }
    }
}

/// An option's description, in which backticks enclose code.
pub(super) fn prose(text: &str) -> Markup {
    html! { @for (at, part) in text.split('`').enumerate() { @if at % 2 == 1 { code { (part) } } @else { (part) } } }
}

fn source(entry: &ConfigEntry) -> &'static str {
    match entry.source {
        Some(ConfigSource::Topic) => "set on this topic",
        Some(ConfigSource::Group) => "set on this group",
        Some(ConfigSource::AllBrokers) => "cluster setting",
        Some(ConfigSource::Broker) => "broker setting",
        Some(ConfigSource::File) => "broker's file",
        Some(ConfigSource::Default) => "default",
        Some(ConfigSource::Logger | ConfigSource::ClientMetrics) | None => "–",
    }
}
