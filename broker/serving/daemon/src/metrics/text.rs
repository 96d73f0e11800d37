//! Prometheus' text format.

use std::fmt::{Display, Result, Write};

use aquifer_runtime::Histogram;

pub(super) fn single(text: &mut String, name: &str, counter: bool, help: &str, value: u64) -> Result {
    family(text, name, if counter { "counter" } else { "gauge" }, help)?;
    writeln!(text, "{name} {value}")
}

/// Head of a metric family.
pub(super) fn family(text: &mut String, name: &str, kind: &str, help: &str) -> Result {
    writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}")
}

/// One histogram of a family, with its label as `name="value"`.
pub(super) fn histogram(text: &mut String, name: &str, label: &str, times: &Histogram) -> Result {
    for (bound, count) in &times.buckets {
        let bound = if bound.is_infinite() { "+Inf".to_owned() } else { bound.to_string() };
        writeln!(text, "{name}_bucket{{{label},le=\"{bound}\"}} {count}")?;
    }
    writeln!(text, "{name}_sum{{{label}}} {}", times.total_seconds)?;
    writeln!(text, "{name}_count{{{label}}} {}", times.count())
}

/// One series of a family.
pub(super) fn series(text: &mut String, name: &str, labels: &[(&str, &str)], value: impl Display) -> Result {
    text.write_str(name)?;
    for (at, (label, value)) in labels.iter().enumerate() {
        write!(text, "{}{label}=\"", if at == 0 { '{' } else { ',' })?;
        for letter in value.chars() {
            match letter {
                '\\' => text.write_str("\\\\")?,
                '"' => text.write_str("\\\"")?,
                '\n' => text.write_str("\\n")?,
                letter => text.write_char(letter)?,
            }
        }
        text.write_char('"')?;
    }
    if !labels.is_empty() {
        text.write_char('}')?;
    }
    writeln!(text, " {value}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_may_have_any_letters() {
        let mut text = String::new();
        series(&mut text, "a", &[("group", "x\"\\y\n"), ("topic", "t")], 1.5).expect("written");
        series(&mut text, "b", &[], 2).expect("written");
        assert_eq!(text, "a{group=\"x\\\"\\\\y\\n\",topic=\"t\"} 1.5\nb 2\n");
    }
}
