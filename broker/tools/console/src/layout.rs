//! The layout and the components that all pages share.

use maud::{DOCTYPE, Markup, html};

use crate::fields::{Fields, link};
use crate::format::count;

/// The section of the navigation bar that a page belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Section {
    Overview,
    Nodes,
    Balance,
    Topics,
    Groups,
    Transactions,
    Performance,
    Users,
    Acls,
    Quotas,
    Nowhere,
}

const SECTIONS: [(Section, &str, &str); 10] = [
    (Section::Overview, "", "Overview"),
    (Section::Nodes, "nodes", "Nodes"),
    (Section::Balance, "balance", "Balance"),
    (Section::Topics, "topics", "Topics"),
    (Section::Groups, "groups", "Groups"),
    (Section::Transactions, "transactions", "Transactions"),
    (Section::Performance, "performance", "Performance"),
    (Section::Users, "users", "Users"),
    (Section::Acls, "acls", "ACLs"),
    (Section::Quotas, "quotas", "Quotas"),
];

/// The content of a page, without the shared layout.
pub(crate) struct Page {
    pub(crate) title: String,
    pub(crate) section: Section,
    pub(crate) body: Markup,
}

/// The outcome of a change, which the next page shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Notice {
    pub(crate) done: bool,
    pub(crate) text: String,
}

/// Why a console offers no changes, and how to allow them.
pub(crate) const READ_ONLY: &str = "The console is read-only because this cluster has no authentication. To allow changes here, \
                                    enable SASL for clients, or set console.anonymous.changes=true and restart the node.";

/// The user who may make changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) name: String,
    /// The token that each form includes to prevent cross-site request forgery.
    pub(crate) form_token: String,
    /// False for the visitors of a cluster without authentication.
    pub(crate) is_signed_in: bool,
}

/// Renders the whole document. `assets` is the versioned URL of the script and the style sheet.
pub(crate) fn document(
    page: &Page,
    user: Option<&User>,
    notice: Option<&Notice>,
    cluster: Option<&str>,
    node: u32,
    assets: &str,
) -> Markup {
    let shown = page.section != Section::Nowhere;
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (page.title) @if let Some(name) = cluster { " – " (name) } " – Aquifer" }
                link rel="icon" href={ (assets) "icon.svg" };
                link rel="stylesheet" href={ (assets) "console.css" };
                script src={ (assets) "console.js" } defer {}
            }
            body {
                a.skip href="#main" { "Skip to main content" }
                header {
                    div {
                        a.brand href=(link("", &[])) { img src={ (assets) "icon.svg" } alt=""; "Aquifer" }
                        @if let Some(name) = cluster { span.cluster.data { (name) } }
                        @if shown {
                            nav.main aria-label="Main" {
                                ul {
                                    @for (section, address, name) in SECTIONS {
                                        li {
                                            a href=(link(address, &[])) aria-current=[(section == page.section).then_some("page")] { (name) }
                                        }
                                    }
                                }
                            }
                        }
                        @if let Some(user @ User { is_signed_in: true, .. }) = user {
                            form.who method="post" action=(link("sign-out", &[])) {
                                (token(Some(user)))
                                span.data { (user.name) }
                                button.quiet { "Sign out" }
                            }
                        }
                    }
                }
                main #main tabindex="-1" {
                    @if let Some(notice) = notice {
                        div.sheet.notice.good[notice.done].bad[!notice.done] role="status" { p.data { (notice.text) } }
                    }
                    (page.body)
                }
                footer {
                    span { "Node " (node) ", version " (env!("CARGO_PKG_VERSION")) }
                    @if shown && user.is_none() { span { "The console is read-only because this cluster has no authentication." } }
                    button #updates type="button" hidden { "Pause updates" }
                }
            }
        }
    }
}

/// Stands in for a form in a read-only console. `command` does what `action` describes.
pub(crate) fn instead_of_form(action: &str, command: &str) -> Markup {
    html! { p.faint { "To " (action) ", run " code { "aquifer " (command) } ". " (READ_ONLY) } }
}

/// The hidden field with the form token.
pub(crate) fn token(user: Option<&User>) -> Markup {
    html! {
        @if let Some(user) = user { input type="hidden" name="token" value=(user.form_token); }
    }
}

/// A table that can be scrolled horizontally if it is too wide, also with the keyboard.
pub(crate) fn table(name: &str, heads: &[(&str, bool)], rows: &Markup) -> Markup {
    html! {
        div.scroll role="region" aria-label=(name) tabindex="0" {
            table {
                thead { tr { @for (head, is_number) in heads { th scope="col" class=[is_number.then_some("number")] { (head) } } } }
                tbody { (rows) }
            }
        }
    }
}

/// One page of a long table.
pub(crate) struct Pagination {
    pub(crate) number: usize,
    pub(crate) size: usize,
    pub(crate) all: usize,
}

impl Pagination {
    /// The page that `fields` request, or the last page.
    pub(crate) fn requested(fields: &Fields, size: usize, all: usize) -> Self {
        let last = all.saturating_sub(1) / size + 1;
        let number = fields.read("page").unwrap_or(1).clamp(1, last);
        Self { number, size, all }
    }

    pub(crate) fn of<'a, T>(&self, rows: &'a [T]) -> &'a [T] {
        let start = ((self.number - 1) * self.size).min(rows.len());
        &rows[start..(start + self.size).min(rows.len())]
    }

    pub(crate) fn of_mut<'a, T>(&self, rows: &'a mut [T]) -> &'a mut [T] {
        let start = ((self.number - 1) * self.size).min(rows.len());
        let end = (start + self.size).min(rows.len());
        &mut rows[start..end]
    }

    /// Links to the pages around this one. `fields` are kept.
    pub(crate) fn links(&self, page: &str, fields: &[(&str, &str)]) -> Markup {
        let last = self.all.saturating_sub(1) / self.size + 1;
        let to = |number: usize| {
            let number = number.to_string();
            link(page, &[fields, &[("page", number.as_str())]].concat())
        };
        html! {
            @if last > 1 {
                nav.pages aria-label="Pages" {
                    ul {
                        @if self.number > 1 {
                            li { a href=(to(1)) { "First" } }
                            li { a href=(to(self.number - 1)) rel="prev" { "Previous" } }
                        }
                        li.faint { "Page " (count(self.number)) " of " (count(last)) ", " (count(self.all)) " total" }
                        @if self.number < last {
                            li { a href=(to(self.number + 1)) rel="next" { "Next" } }
                            li { a href=(to(last)) { "Last" } }
                        }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slice_stays_within_its_rows() {
        let rows: Vec<usize> = (0..25).collect();
        let pagination = |requested: &str, rows: &[usize]| {
            Pagination::requested(&Fields::parse(requested.as_bytes()), 10, rows.len()).of(rows).to_vec()
        };
        assert_eq!(pagination("", &rows), rows[..10]);
        assert_eq!(pagination("page=3", &rows), rows[20..]);
        assert_eq!(pagination("page=x", &rows), rows[..10]);
        assert_eq!(pagination("page=400", &rows), rows[20..]);
        assert_eq!(pagination("page=0", &rows), rows[..10]);
        assert!(pagination("page=2", &[]).is_empty());
    }

    #[test]
    fn untrusted_text_is_escaped() {
        let name = "<script>alert(1)</script>\"'&";
        let page = Page {
            title: name.to_owned(),
            section: Section::Topics,
            body: html! { p title=(name) { (name) } },
        };
        let user = User { name: name.to_owned(), form_token: name.to_owned(), is_signed_in: true };
        let notice = Notice { done: true, text: name.to_owned() };
        let text = document(&page, Some(&user), Some(&notice), Some(name), 1, "/a/").into_string();
        assert!(!text.contains("<script>alert") && !text.contains("\"'&"), "{text}");
    }
}
