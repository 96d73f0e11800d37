//! The configuration table and form that topics and groups share.

use aquifer_kafka_client::{ConfigEntry, Resource};
use maud::{Markup, html};

use super::{Outcome, PageContext, PageError, changed};
use crate::fields::{Fields, link};
use crate::layout::{table, token};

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
        let (page, field, resource) = (self.page, self.field, &self.resource);
        let name = resource.name.as_str();
        let entries = context.client.configs(resource).await?;
        let chosen = context.query.text("option");
        let rows = html! {
            @for entry in &entries {
                tr.set[resource.sets(entry)] {
                    th scope="row" { (entry.name) }
                    td.data { (entry.value.as_deref().unwrap_or("–")) }
                    td { (source(entry)) }
                    @if context.user.is_some() {
                        td {
                            @if !entry.read_only {
                                a href={ (link(page, &[(field, name), ("option", &entry.name)])) "#change" }
                                    aria-label={ "Edit " (entry.name) } { "Edit" }
                            }
                        }
                    }
                }
            }
        };
        let heads = [("Name", false), ("Value", false), ("Source", false), ("Action", false)];
        let heads = if context.user.is_some() { &heads[..] } else { &heads[..3] };
        Ok(html! {
            @if let (Some(_), Some(entry)) = (context.user, entries.iter().find(|entry| entry.name == chosen)) {
                form.line.sheet #change method="post" action=(link(page, &[])) {
                    (token(context.user))
                    input type="hidden" name=(field) value=(name);
                    input type="hidden" name="option" value=(entry.name);
                    div.field {
                        label for="value" { (entry.name) }
                        input #value name="value" value=(entry.value.as_deref().unwrap_or_default()) spellcheck="false" autocapitalize="none" autofocus;
                    }
                    button.first name="change" value="set" { "Save" }
                    @if resource.sets(entry) { button name="change" value="default" { "Reset to default" } }
                }
            }
            div.sheet { (table("Configuration", heads, &rows)) }
        })
    }

    pub(super) async fn set(&self, context: &PageContext<'_>, form: &Fields) -> Outcome {
        let option = form.text("option");
        let value = (form.text("change") != "default").then(|| form.text("value").trim().to_owned());
        let done = match &value {
            Some(value) => format!("Set {option} to {value}."),
            None => format!("Reset {option} to its default."),
        };
        let result = context.client.alter_configs(&self.resource, &[(option.to_owned(), value)], false).await;
        changed(result, done, link(self.page, &[(self.field, &self.resource.name)]))
    }
}

fn source(entry: &ConfigEntry) -> String {
    entry.source.map_or_else(|| "–".to_owned(), |source| source.to_string())
}
