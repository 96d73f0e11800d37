//! Shows a report and obtains the operator's confirmation.

use std::fmt::Display;
use std::io::{self, BufRead, IsTerminal as _, Write as _};

use aquifer_cli::{Outcome, show};
use serde::Serialize;

use super::arguments::OfflineArgs;

/// Fails with all `refusals`, unless this is a dry run, whose report lists them.
pub(super) fn refuse(arguments: &OfflineArgs, refusals: &[String]) -> Outcome {
    match arguments.dry_run || refusals.is_empty() {
        true => Ok(()),
        false => Err(format!("{}\nNothing was changed.", refusals.join("\n")).into()),
    }
}

/// Prints the report of a dry run, or that of a real run before its confirmation. Returns whether the command continues.
///
/// # Errors
/// The operator has not confirmed.
pub(super) fn review(
    arguments: &OfflineArgs,
    report: &(impl Display + Serialize),
    question: &str,
) -> Result<bool, Box<dyn std::error::Error>> {
    if !arguments.is_json() {
        show(&report.to_string());
    }
    if arguments.dry_run {
        finish(arguments, report, "\nThis was a dry run. Nothing was changed.")?;
        return Ok(false);
    }
    if arguments.yes {
        return Ok(true);
    }
    if !io::stdin().is_terminal() {
        return Err("standard input is not a terminal; add --yes to confirm. Nothing was changed".into());
    }
    if arguments.is_json() {
        writeln!(io::stderr(), "{report}")?;
    }
    write!(io::stderr(), "\n{question} Type 'yes' to continue: ")?;
    match is_confirmed(io::stdin().lock())? {
        true => Ok(true),
        false => Err("cancelled. Nothing was changed".into()),
    }
}

/// Prints the last output of a command: the whole report as JSON, or else `text`.
pub(super) fn finish(arguments: &OfflineArgs, report: &impl Serialize, text: &str) -> Outcome {
    match arguments.is_json() {
        true => show(&serde_json::to_string(report)?),
        false => show(text),
    }
    Ok(())
}

/// The items, separated by commas.
pub(super) fn listed(items: impl IntoIterator<Item = impl Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

fn is_confirmed(mut input: impl BufRead) -> io::Result<bool> {
    let mut answer = String::new();
    input.read_line(&mut answer)?;
    Ok(answer.trim().eq_ignore_ascii_case("yes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_word_yes_confirms() {
        for (answer, expected) in
            [("yes\n", true), (" YES ", true), ("y\n", false), ("\nyes", false), ("", false)]
        {
            assert_eq!(is_confirmed(answer.as_bytes()).expect("read"), expected, "{answer:?}");
        }
    }
}
