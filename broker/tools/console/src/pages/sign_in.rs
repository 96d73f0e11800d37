use hyper::StatusCode;
use maud::html;

use crate::admission::AccessDenied;
use crate::fields::link;
use crate::layout::{Page, Section};

/// Asks for user and password. `to` is where to go on.
pub(crate) fn sign_in(to: &str, user: &str, refused: Option<&str>) -> Page {
    let body = html! {
        div.narrow {
            h1 { "Sign in" }
            @if let Some(refused) = refused {
                div.sheet.notice.bad role="alert" { p.data { (refused) } }
            }
            form.stack.sheet method="post" action=(link("sign-in", &[])) {
                input type="hidden" name="to" value=(to);
                div.field {
                    label for="user" { "User name" }
                    input #user name="user" value=(user) autocomplete="username" autocapitalize="none" spellcheck="false" required autofocus;
                }
                div.field {
                    label for="password" { "Password" }
                    input #password name="password" type="password" autocomplete="current-password" required;
                    small { "Use the same SASL credentials as for a Kafka client." }
                }
                div { button.first { "Sign in" } }
            }
        }
    };
    Page { title: "Sign in".to_owned(), section: Section::Nowhere, body }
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
