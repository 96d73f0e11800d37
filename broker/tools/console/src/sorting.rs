//! Tables that the server sorts, so that the order covers all pages of a list and survives a refresh.
//!
//! The query field `sort` names a column, with a leading `-` for descending order.

use std::cmp::Ordering;

use maud::{Markup, html};

use crate::fields::{Fields, link};
use crate::layout::Pagination;

/// A column of a table whose rows have the type `R`.
pub(crate) struct Column<R> {
    /// The column's name in the query.
    name: &'static str,
    title: &'static str,
    value: Value<R>,
}

enum Value<R> {
    Text(fn(&R) -> &str),
    /// A number that identifies something. It is aligned like text, and sorted in ascending order first.
    Id(fn(&R) -> Option<i64>),
    /// A measurement, which is sorted in descending order first.
    Number(fn(&R) -> Option<f64>),
    Unsorted,
}

impl<R> Column<R> {
    pub(crate) const fn text(name: &'static str, title: &'static str, value: fn(&R) -> &str) -> Self {
        Self { name, title, value: Value::Text(value) }
    }

    pub(crate) const fn id(name: &'static str, title: &'static str, value: fn(&R) -> Option<i64>) -> Self {
        Self { name, title, value: Value::Id(value) }
    }

    pub(crate) const fn number(
        name: &'static str,
        title: &'static str,
        value: fn(&R) -> Option<f64>,
    ) -> Self {
        Self { name, title, value: Value::Number(value) }
    }

    pub(crate) const fn unsorted(title: &'static str) -> Self {
        Self { name: "", title, value: Value::Unsorted }
    }

    fn is_number(&self) -> bool {
        matches!(self.value, Value::Number(_))
    }

    fn is_sortable(&self) -> bool {
        !matches!(self.value, Value::Unsorted)
    }

    fn parameter(&self, descending: bool) -> String {
        format!("{}{}", if descending { "-" } else { "" }, self.name)
    }
}

/// The order of a table.
pub(crate) struct Sorting<'a, R> {
    columns: &'a [Column<R>],
    by: &'a Column<R>,
    descending: bool,
}

impl<'a, R> Sorting<'a, R> {
    /// The order that `query` requests, or else `default`, which is written like the query field.
    pub(crate) fn requested(query: &Fields, columns: &'a [Column<R>], default: &str) -> Self {
        let named = |text: &str| {
            let name = text.trim_start_matches('-');
            let by = columns.iter().find(|column| column.is_sortable() && column.name == name)?;
            Some(Self { columns, by, descending: text.starts_with('-') })
        };
        named(query.text("sort")).or_else(|| named(default)).expect("the default order names a column")
    }

    /// Whether the order depends on one of these columns. If it does not, a page needs their values only for the rows that it shows.
    pub(crate) fn uses(&self, names: &[&str]) -> bool {
        names.contains(&self.by.name)
    }

    /// Sorts `rows`. Equal rows keep their order, and rows with an unknown value come last in both directions.
    pub(crate) fn sort(&self, rows: &mut [R]) {
        rows.sort_by(|one, other| match self.by.value {
            Value::Text(value) => self.compare(Some(value(one)), Some(value(other)), Ord::cmp),
            Value::Id(value) => self.compare(value(one), value(other), Ord::cmp),
            Value::Number(value) => self.compare(value(one), value(other), f64::total_cmp),
            Value::Unsorted => Ordering::Equal,
        });
    }

    fn compare<T>(&self, one: Option<T>, other: Option<T>, order: fn(&T, &T) -> Ordering) -> Ordering {
        match (one, other) {
            (Some(one), Some(other)) if self.descending => order(&other, &one),
            (Some(one), Some(other)) => order(&one, &other),
            (one, other) => one.is_none().cmp(&other.is_none()),
        }
    }

    /// A table whose headings link to `page` in another order. The links keep the fields in `kept`.
    pub(crate) fn table(&self, name: &str, page: &str, kept: &[(&str, &str)], rows: &Markup) -> Markup {
        let direction = if self.descending { "descending" } else { "ascending" };
        html! {
            div.scroll role="region" aria-label=(name) tabindex="0" {
                table.list {
                    thead { tr {
                        @for column in self.columns {
                            @let is_current = column.name == self.by.name;
                            @let next = column.parameter(if is_current { !self.descending } else { column.is_number() });
                            th scope="col" class=[column.is_number().then_some("number")] aria-sort=[is_current.then_some(direction)] {
                                @if column.is_sortable() { a href=(address(page, kept, &next)) { (column.title) } }
                                @else { (column.title) }
                            }
                        }
                    } }
                    tbody { (rows) }
                }
            }
        }
    }

    /// Links to the other pages of the list in this order.
    pub(crate) fn pages(&self, pagination: &Pagination, page: &str, kept: &[(&str, &str)]) -> Markup {
        let sort = self.by.parameter(self.descending);
        pagination.links(page, &[kept, &[("sort", sort.as_str())]].concat())
    }

    /// The hidden field with which a search form keeps this order.
    pub(crate) fn field(&self) -> Markup {
        html! { input type="hidden" name="sort" value=(self.by.parameter(self.descending)); }
    }
}

fn address(page: &str, kept: &[(&str, &str)], sort: &str) -> String {
    link(page, &[kept, &[("sort", sort)]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    type Row = (&'static str, Option<f64>);

    const COLUMNS: [Column<Row>; 3] = [
        Column::text("name", "Name", |row| row.0),
        Column::number("size", "Size", |row| row.1),
        Column::unsorted("Action"),
    ];

    fn sorting(query: &str) -> Sorting<'static, Row> {
        Sorting::requested(&Fields::parse(query.as_bytes()), &COLUMNS, "name")
    }

    #[test]
    fn unknown_values_come_last_and_an_unknown_column_selects_the_default() {
        let sorted = |query| {
            let mut rows = [("b", None), ("c", Some(10.0)), ("a", Some(9.0)), ("d", Some(9.0))];
            sorting(query).sort(&mut rows);
            rows.map(|row| row.0).concat()
        };
        assert_eq!(
            [sorted("sort=size"), sorted("sort=-size"), sorted("sort=-name")],
            ["adcb", "cadb", "dcba"]
        );
        assert_eq!([sorted(""), sorted("sort=-"), sorted("sort=colour")], ["abcd"; 3]);
    }

    #[test]
    fn a_heading_reverses_its_order_and_keeps_the_filter() {
        let table = sorting("").table("Things", "things", &[("id", "x")], &html! {}).into_string();
        assert!(
            table.contains(r#"aria-sort="ascending"><a href="/console/things?id=x&amp;sort=-name">"#),
            "{table}"
        );
        assert!(
            table.contains(r#"class="number"><a href="/console/things?id=x&amp;sort=-size">"#),
            "{table}"
        );
    }
}
