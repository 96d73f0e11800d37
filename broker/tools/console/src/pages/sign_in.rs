use hyper::StatusCode;
use maud::{Markup, html};

use crate::admission::{AccessDenied, SignInMethods};
use crate::fields::{Fields, link};
use crate::layout::{Page, Section};

/// Offers all ways to sign in. `fields` has the destination `to` and, after a failure, what the user entered.
pub(crate) fn sign_in(methods: &SignInMethods, fields: &Fields, refused: Option<&str>) -> Page {
    let to = fields.text("to");
    let body = html! {
        div.narrow {
            h1 { "Sign in" }
            @if let Some(refused) = refused {
                div.sheet.notice.bad role="alert" { p.data { (refused) } }
            }
            @if methods.password.is_some() || methods.kerberos.is_some() { (password_form(methods, fields)) }
            @if let Some(oauth) = &methods.oauth {
                @if oauth.provider.is_some() {
                    // The content security policy would not let a form redirect to the provider.
                    div.sheet { a.button.first href=(link("sign-in/provider", &[("to", to)])) { "Continue with single sign-on" } }
                } @else {
                    (token_form(to))
                }
            }
        }
    };
    Page { title: "Sign in".to_owned(), section: Section::Nowhere, body }
}

fn password_form(methods: &SignInMethods, fields: &Fields) -> Markup {
    let hint = match methods.password {
        Some(_) => "Use the same SASL credentials as for a Kafka client.",
        None => "Use your Kerberos principal and its password. The default realm may be omitted.",
    };
    html! {
        form.stack.sheet method="post" action=(link("sign-in", &[])) {
            input type="hidden" name="to" value=(fields.text("to"));
            // Trying both would send each password to a system that should not see it.
            @if methods.password.is_some() && methods.kerberos.is_some() {
                div.field {
                    label for="account" { "Account type" }
                    select #account name="account" {
                        option value="kafka" { "Kafka user" }
                        option value="kerberos" selected[fields.text("account") == "kerberos"] { "Kerberos principal" }
                    }
                }
            }
            div.field {
                label for="user" { "User name" }
                input #user name="user" value=(fields.text("user").trim()) autocomplete="username" autocapitalize="none" spellcheck="false" required autofocus;
            }
            div.field {
                label for="password" { "Password" }
                input #password name="password" type="password" autocomplete="current-password" required;
                small { (hint) }
            }
            div { button.first { "Sign in" } }
        }
    }
}

fn token_form(to: &str) -> Markup {
    html! {
        form.stack.sheet method="post" action=(link("sign-in", &[])) {
            input type="hidden" name="to" value=(to);
            input type="hidden" name="account" value="oauth";
            div.field {
                label for="access-token" { "OAuth access token" }
                input #access-token name="access_token" type="password" autocomplete="off" required;
                small { "Paste a token that the brokers accept. The session ends when the token expires." }
            }
            div { button.first { "Use token" } }
        }
    }
}

/// Explains why the console is unavailable, and what to do.
pub(crate) fn refused(text: &str) -> Page {
    let body = html! {
        div.narrow { h1 { "Console unavailable" } div.sheet.notice.warn { p { (text) } } }
    };
    Page { title: "Console unavailable".to_owned(), section: Section::Nowhere, body }
}

impl AccessDenied {
    pub(crate) fn status(self) -> StatusCode {
        if self == Self::Password { StatusCode::UNAUTHORIZED } else { StatusCode::FORBIDDEN }
    }
}
