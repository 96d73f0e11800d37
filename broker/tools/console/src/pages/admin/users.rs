//! Users with SCRAM credentials.

use std::fmt::Display;

use aquifer_kafka_client::{AclOperation, DEFAULT_ITERATIONS, ScramMechanism, User};
use maud::{Markup, html};

use super::{ROWS, explained, input, may_change, read_only, rejection, search};
use crate::fields::{Fields, link};
use crate::format::count;
use crate::layout::{Page, Pagination, Section, table, token};
use crate::pages::{Outcome, PageContext, PageError, changed};

pub(super) async fn list(context: &PageContext<'_>) -> Result<Page, PageError> {
    let mut users = match context.client.users().await {
        Ok(users) => users,
        Err(error) => return explained(error, "Users", Section::Users, "Describe"),
    };
    let may_change = may_change(context, AclOperation::Alter).await?;
    let part = context.query.text("name").trim();
    users.retain(|user| user.name.contains(part));
    let pagination = Pagination::requested(&context.query, ROWS, users.len());
    let rows = html! {
        @for user in pagination.of(&users) {
            tr {
                th scope="row" { a.data href=(link("user", &[("name", &user.name)])) { (user.name) } }
                td { (user.mechanisms.iter().map(|(mechanism, _)| mechanism.name()).collect::<Vec<_>>().join(", ")) }
            }
        }
    };
    let body = html! {
        h1 { "Users" }
        form.line method="get" action=(link("users", &[])) role="search" {
            (search("name", "Name contains", part))
            button { "Search" }
            @if may_change { a.button.first href=(link("users/new", &[])) { "Create user" } }
        }
        div.sheet #users {
            @if users.is_empty() { p { "No SCRAM users found." } }
            @else { (table("Users", &[("User", false), ("Mechanisms", false)], &rows)) }
            (pagination.links("users", &[("name", part)]))
        }
        p.faint { "Only SCRAM users are listed. Users who authenticate with Kerberos, OAuth or certificates are managed outside the cluster." }
        @if !may_change { (read_only(context, "Changing users", "Alter")) }
    };
    Ok(Page { title: "Users".to_owned(), section: Section::Users, body })
}

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    let name = context.query.text("name");
    let user = match context.client.users().await {
        Ok(users) => users.into_iter().find(|user| user.name == name).ok_or(PageError::Unknown)?,
        Err(error) => return explained(error, "Users", Section::Users, "Describe"),
    };
    let may_change = may_change(context, AclOperation::Alter).await?;
    let body = html! {
        h1.data { "User " (name) }
        div.sheet {
            dl.facts {
                @for (mechanism, iterations) in &user.mechanisms {
                    div { dt { (mechanism.name()) } dd { (count(*iterations)) " iterations" } }
                }
            }
        }
        p {
            a href=(link("acls", &[("principal", &format!("User:{name}"))])) { "ACLs" } " · "
            a href=(link("quotas", &[("name", name)])) { "Quotas" }
        }
        @if may_change { (forms(context, name)) } @else { (read_only(context, "Changing users", "Alter")) }
    };
    Ok(Page { title: format!("User {name}"), section: Section::Users, body })
}

fn forms(context: &PageContext<'_>, name: &str) -> Markup {
    let action = link("user", &[("name", name)]);
    html! {
        details.sheet {
            summary { "Change password" }
            form.stack method="post" action=(action) {
                (token(context.user))
                input type="hidden" name="change" value="password";
                (password_fields())
                span.faint { "The brokers close the user's connections, and its clients need the new password to reconnect." }
                div { button.first { "Change password" } }
            }
        }
        details.sheet {
            summary { "Delete user" }
            form.stack method="post" action=(action) {
                (token(context.user))
                input type="hidden" name="change" value="delete";
                (input("again", "Type the user name to delete the user", "", "The user's ACLs and quotas are kept."))
                div { button.risky { "Delete" } }
            }
        }
    }
}

fn password_fields() -> Markup {
    html! {
        @for (name, label) in [("password", "New password"), ("repeated", "Repeat the password")] {
            div.field {
                label for=(name) { (label) }
                input id=(name) name=(name) type="password" autocomplete="new-password" required;
            }
        }
    }
}

/// The form for a new user. It never repeats a password.
pub(super) fn form(context: &PageContext<'_>, name: &str, rejected: Option<&str>) -> Page {
    let body = html! {
        h1 { "Create user" }
        (rejection(rejected))
        form.stack.sheet method="post" action=(link("users/new", &[])) {
            (token(context.user))
            (input("name", "Name", name, "The user can log in with SCRAM-SHA-256 and SCRAM-SHA-512. ACLs refer to it as User:NAME."))
            (password_fields())
            div { button.first { "Create" } }
        }
    };
    Page { title: "Create user".to_owned(), section: Section::Users, body }
}

pub(super) async fn create(context: &PageContext<'_>, form: &Fields) -> Outcome {
    let name = form.text("name").trim();
    let created = async {
        if name.is_empty() {
            return Err("Enter a user name.".to_owned());
        }
        if find(context, name).await?.is_some() {
            return Err(format!("User {name} already exists. Change the password on the user's page."));
        }
        set_password(context, name, form, ScramMechanism::ALL.to_vec()).await
    };
    match created.await {
        Ok(()) => Outcome::Done { text: format!("Created user {name}."), to: link("users", &[]) },
        Err(error) => Outcome::Page(self::form(context, name, Some(&error))),
    }
}

pub(super) async fn change(context: &PageContext<'_>, form: &Fields) -> Outcome {
    let name = context.query.text("name");
    let to = link("user", &[("name", name)]);
    let failed = |text: &str| Outcome::Failed { text: text.to_owned(), to: to.clone() };
    let mechanisms: Vec<_> = match find(context, name).await {
        Ok(Some(user)) => user.mechanisms.iter().map(|(mechanism, _)| *mechanism).collect(),
        Ok(None) => {
            return Outcome::Failed { text: format!("User {name} does not exist."), to: link("users", &[]) };
        }
        Err(error) => return failed(&error),
    };
    match form.text("change") {
        "password" => {
            let done = format!(
                "Changed the password of user {name} for {}. Any delegation tokens or PLAIN password of the user remain valid.",
                joined(&mechanisms)
            );
            changed(set_password(context, name, form, mechanisms).await, done, to)
        }
        "delete" if form.text("again").trim() != name.trim() => {
            failed("Nothing was deleted: the name that you typed does not match the user name.")
        }
        "delete" if context.user.is_some_and(|user| user.name == name) => {
            failed("You cannot delete the user that you are signed in as. Sign in as another administrator.")
        }
        "delete" => {
            let delete = |mechanism| async move { context.client.delete_password(name, &[mechanism]).await };
            let text = format!("Deleted user {name}. Any ACLs, quotas or PLAIN password of the user remain.");
            match change_each(&mechanisms, delete).await {
                Ok(()) => Outcome::Done { text, to: link("users", &[]) },
                Err(error) => failed(&error),
            }
        }
        _ => failed("The action must be password or delete."),
    }
}

async fn find(context: &PageContext<'_>, name: &str) -> Result<Option<User>, String> {
    let users = context.client.users().await.map_err(|error| error.to_string())?;
    Ok(users.into_iter().find(|user| user.name == name))
}

async fn set_password(
    context: &PageContext<'_>,
    name: &str,
    form: &Fields,
    mut mechanisms: Vec<ScramMechanism>,
) -> Result<(), String> {
    let password = form.text("password");
    if password.is_empty() {
        return Err("The password must not be empty.".to_owned());
    }
    if password != form.text("repeated") {
        return Err("Nothing was changed: the passwords do not match.".to_owned());
    }
    // Users who change their own password lose their session with its mechanism, so that mechanism is changed last.
    mechanisms.sort_by_key(|mechanism| mechanism.name() == context.client.sasl_mechanism());
    let set = |mechanism| async move {
        context.client.set_password(name, password, &[mechanism], DEFAULT_ITERATIONS).await
    };
    change_each(&mechanisms, set).await
}

/// Each mechanism needs its own request, so an error names the mechanisms that have already changed.
async fn change_each<E: Display, F: Future<Output = Result<(), E>>>(
    mechanisms: &[ScramMechanism],
    change: impl Fn(ScramMechanism) -> F,
) -> Result<(), String> {
    for (index, mechanism) in mechanisms.iter().enumerate() {
        change(*mechanism).await.map_err(|error| match mechanisms.split_at(index) {
            ([], _) => error.to_string(),
            (done, rest) => format!(
                "Only {} was changed, and a previous password may remain valid for {}: {error}",
                joined(done),
                joined(rest)
            ),
        })?;
    }
    Ok(())
}

fn joined(mechanisms: &[ScramMechanism]) -> String {
    mechanisms.iter().map(|mechanism| mechanism.name()).collect::<Vec<_>>().join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_partial_change_names_the_password_that_remains_valid() {
        let [first, second] = ScramMechanism::ALL;
        let fail_at =
            |failing| move |it| std::future::ready(if it == failing { Err("refused") } else { Ok(()) });
        assert_eq!(change_each(&[first, second], fail_at(first)).await.unwrap_err(), "refused");
        let error = change_each(&[first, second], fail_at(second)).await.unwrap_err();
        assert!(error.ends_with(&format!("remain valid for {}: refused", second.name())), "{error}");
    }
}
