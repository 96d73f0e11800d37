use std::fmt;

use aquifer_types::single_line;

/// A longer cell is truncated; `--format json` has the whole value.
const MAX_CELL_BYTES: usize = 2048;
/// A cell that is wider than the longest topic name does not widen its column.
const MAX_COLUMN_WIDTH: usize = 256;

/// A text table with headings. Columns of numbers are aligned to the right.
pub struct Table<const N: usize> {
    heads: [&'static str; N],
    rows: Vec<[String; N]>,
    has_units: bool,
}

impl<const N: usize> Table<N> {
    /// An empty table with these headings.
    pub fn new(heads: [&'static str; N]) -> Self {
        Self { heads, rows: Vec::new(), has_units: false }
    }

    /// Also treats a cell as a number if its first word is one, as in `2 ms`.
    #[must_use]
    pub fn with_units(self) -> Self {
        Self { has_units: true, ..self }
    }

    /// Appends a row.
    pub fn row(&mut self, cells: [String; N]) {
        self.rows.push(cells.map(|cell| single_line(cell, MAX_CELL_BYTES)));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

/// The placeholder for an absent value.
pub(crate) const NONE: &str = "-";

/// The text of a value that may be absent.
pub fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| NONE.to_owned(), |value| value.to_string())
}

impl<const N: usize> fmt::Display for Table<N> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letters = |text: &str| text.chars().count();
        let is_number = |text: &str| {
            let number = text.split_once(' ').filter(|_| self.has_units).map_or(text, |(first, _)| first);
            number == NONE || number.parse::<f64>().is_ok()
        };
        let widths: [usize; N] = std::array::from_fn(|column| {
            let cells = self.rows.iter().map(|row| letters(&row[column]));
            cells
                .filter(|width| *width <= MAX_COLUMN_WIDTH)
                .max()
                .unwrap_or(0)
                .max(letters(self.heads[column]))
        });
        let right: [bool; N] =
            std::array::from_fn(|column| self.rows.iter().all(|row| is_number(&row[column])));
        let heads = self.heads.map(str::to_owned);
        for row in std::iter::once(&heads).chain(&self.rows) {
            let mut line = String::new();
            for ((cell, width), right) in row.iter().zip(widths).zip(right) {
                let padded = if right { format!("{cell:>width$}") } else { format!("{cell:width$}") };
                line.push_str(&padded);
                line.push_str("  ");
            }
            writeln!(formatter, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_stays_on_its_row_and_cannot_control_the_terminal() {
        let mut table = Table::new(["GROUP", "STATE"]);
        table.row(["g\u{1b}[2J\nb".into(), "Empty".into()]);
        table.row(["x".repeat(30_000), "Empty".into()]);
        let text = table.to_string();
        assert!(text.starts_with("GROUP          STATE\ng\\u001b[2J\\nb  Empty\n"), "{text}");
        assert!(text.ends_with("x… (27952 more bytes)  Empty\n"), "{text}");
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(["TOPIC", "LAG", "MEMBER"]);
        table.row(["a-long-name".into(), "7".into(), cell(None::<u8>)]);
        table.row(["b".into(), "1200".into(), "m".into()]);
        assert_eq!(
            table.to_string(),
            "TOPIC         LAG  MEMBER\na-long-name     7  -\nb            1200  m\n"
        );
    }
}
