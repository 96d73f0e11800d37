//! The results of a benchmark of scale, as Markdown and as JSON.

use std::collections::BTreeMap;
use std::fmt::Write;

/// A table with one column for each run and one row for each figure.
#[derive(Debug)]
pub(super) struct Table {
    pub(super) title: String,
    pub(super) columns: Vec<Column>,
}

/// The figures of one run.
#[derive(Debug)]
pub(super) struct Column {
    name: String,
    figures: Vec<(String, f64)>,
}

impl Column {
    pub(super) fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), figures: Vec::new() }
    }

    pub(super) fn add(&mut self, label: impl Into<String>, value: f64) {
        self.figures.push((label.into(), value));
    }

    fn cell(&self, label: &str) -> String {
        match self.figures.iter().find(|(own, _)| own == label) {
            None => "–".to_owned(),
            Some((_, value)) if value.fract() == 0.0 || *value >= 100.0 => format!("{value:.0}"),
            Some((_, value)) => format!("{value:.2}"),
        }
    }
}

pub(super) fn markdown(tables: &[Table]) -> String {
    let mut text = String::new();
    for Table { title, columns } in tables {
        let names: Vec<_> = columns.iter().map(|column| column.name.as_str()).collect();
        let _ = writeln!(text, "| {title} | {} |\n|---|{}", names.join(" | "), "---:|".repeat(names.len()));
        let mut written = Vec::new();
        for (label, _) in columns.iter().flat_map(|column| &column.figures) {
            if !written.contains(&label) {
                let cells: Vec<_> = columns.iter().map(|column| column.cell(label)).collect();
                let _ = writeln!(text, "| {label} | {} |", cells.join(" | "));
                written.push(label);
            }
        }
        text.push('\n');
    }
    text
}

/// The figures by the table's title, the column's name and the figure's label.
pub(super) fn json(tables: &[Table]) -> String {
    let mut all = BTreeMap::<&str, BTreeMap<&str, BTreeMap<&str, f64>>>::new();
    for table in tables {
        for column in &table.columns {
            let figures = column.figures.iter().map(|(label, value)| (label.as_str(), *value));
            all.entry(&table.title).or_default().insert(&column.name, figures.collect());
        }
    }
    serde_json::to_string_pretty(&all).expect("the keys are strings")
}
