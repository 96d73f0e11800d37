//! Generates `docs/reference/commands.md` from the clap definitions, and checks that the committed page is current.

use std::collections::BTreeMap;
use std::fs;

use clap::builder::StyledStr;
use clap::{Arg, ArgAction, Command, CommandFactory as _};

use crate::commands::Cli;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/commands.md");
const REGENERATE: &str = "AQUIFER_REGENERATE=1 cargo test -p aquifer-node reference";
const TABLE: &str = "| argument | meaning |\n|---|---|\n";
/// An option that at least this many commands share is described only once.
const MIN_COMMON_USES: usize = 15;

/// The visible commands below `parent`, each followed by its own subcommands.
fn descendants(parent: &Command) -> Vec<&Command> {
    let children =
        parent.get_subcommands().filter(|child| !child.is_hide_set() && child.get_name() != "help");
    children.flat_map(|child| std::iter::once(child).chain(descendants(child))).collect()
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    let is_built_in = |argument: &Arg| matches!(argument.get_action(), ArgAction::Help | ArgAction::Version);
    command.get_arguments().filter(move |argument| !argument.is_hide_set() && !is_built_in(argument))
}

/// The text with its final full stop, which clap removes from short texts.
fn sentence(text: Option<&StyledStr>) -> String {
    text.map(|text| format!("{}.", text.to_string().trim_end_matches('.'))).unwrap_or_default()
}

fn row(argument: &Arg) -> String {
    let mut meaning = vec![sentence(argument.get_long_help().or(argument.get_help()))];
    if argument.get_action().takes_values() {
        let mut values = Vec::new();
        for value in argument.get_possible_values().iter().filter(|value| !value.is_hide_set()) {
            let help = value.get_help().map(|help| format!(" ({help})")).unwrap_or_default();
            values.push(format!("`{}`{help}", value.get_name()));
        }
        if !values.is_empty() {
            meaning.push(format!("Values: {}.", values.join(", ")));
        }
        let defaults = argument.get_default_values().iter();
        meaning.extend(defaults.map(|value| format!("Default: `{}`.", value.display())));
    }
    let short = argument.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    let cells = [format!("{short}`{argument}`"), meaning.join(" ")];
    let [name, meaning] = cells.map(|cell| cell.replace('|', "\\|").replace('\n', " "));
    format!("| {name} | {meaning} |\n")
}

fn section(command: &Command, common_rows: &[String]) -> String {
    let name = command.get_bin_name().expect("the command is built");
    let level = "#".repeat(name.split(' ').count());
    let about = sentence(command.get_long_about().or(command.get_about()));
    let mut blocks = vec![format!("{level} {name}\n\n{about}\n")];
    if !command.has_subcommands() || arguments(command).next().is_some() {
        let usage = command.clone().render_usage().to_string();
        blocks.push(format!("```text\n{}\n```\n", usage.trim_start_matches("Usage: ")));
        let (common, own): (Vec<_>, Vec<_>) =
            arguments(command).partition(|argument| common_rows.contains(&row(argument)));
        if !own.is_empty() {
            blocks.push(format!("{TABLE}{}", own.into_iter().map(row).collect::<String>()));
        }
        let flags: Vec<_> = common.into_iter().filter_map(Arg::get_long).collect();
        if !flags.is_empty() {
            blocks.push(format!("[Common options](#common-options): `--{}`.\n", flags.join("`, `--")));
        }
    }
    blocks.join("\n")
}

fn page() -> String {
    let mut root = Cli::command();
    root.build();
    let commands = descendants(&root);
    let mut uses = BTreeMap::<_, usize>::new();
    for argument in commands.iter().copied().flat_map(arguments).filter(|argument| !argument.is_positional())
    {
        *uses.entry(row(argument)).or_default() += 1;
    }
    uses.retain(|_, count| *count >= MIN_COMMON_USES);
    let common_rows: Vec<_> = uses.into_keys().collect();
    let sections: Vec<_> = commands.iter().map(|command| section(command, &common_rows)).collect();
    format!(
        "# Command reference\n\n\
         This page has the `--help` text of every command. [Command line](command-line.md) explains connections, \
         permissions and exit codes.\n\n\
         It is generated from the command definitions. To regenerate it, run `{REGENERATE}`.\n\n\
         ## Common options\n\n{TABLE}{}\n{}",
        common_rows.concat(),
        sections.join("\n"),
    )
}

#[test]
fn the_reference_page_matches_the_definitions() {
    if std::env::var_os("AQUIFER_REGENERATE").is_some() {
        fs::write(PAGE, page()).expect("the page is writable");
    }
    let committed = fs::read_to_string(PAGE).unwrap_or_default();
    assert!(committed == page(), "docs/reference/commands.md is stale; run: {REGENERATE}");
}
