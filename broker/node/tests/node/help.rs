//! Compares the command reference with the help that the binary prints.

use crate::fixture::{aquifer, output};

const REFERENCE: &str = include_str!("../../../../docs/reference/commands.md");
/// Every command has these flags.
const BUILT_IN: [&str; 2] = ["--help", "--version"];

/// The names in the list "Commands" of a help text.
fn subcommands(help: &str) -> Vec<&str> {
    let Some((_, list)) = help.split_once("\nCommands:\n") else { return Vec::new() };
    let entries = list.lines().take_while(|line| !line.is_empty()).filter(|line| !line.starts_with("   "));
    entries.filter_map(|line| line.split_whitespace().next()).filter(|name| *name != "help").collect()
}

/// The long flags that a help text defines. Their descriptions are indented further.
fn flags(help: &str) -> Vec<&str> {
    let definitions = help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"));
    let long = definitions.filter_map(|line| line.split([' ', '[']).find(|word| word.starts_with("--")));
    long.filter(|flag| !BUILT_IN.contains(flag)).collect()
}

/// The text of the reference from the heading of `command` to the next heading.
fn section(command: &str) -> Option<&'static str> {
    let (_, rest) = REFERENCE.split_once(&format!("# aquifer {command}\n"))?;
    rest.split("\n##").next()
}

#[test]
fn the_reference_lists_every_command_and_flag_of_the_help() {
    let help = output(&mut aquifer("--help"));
    let mut commands: Vec<_> = subcommands(&help).into_iter().map(str::to_owned).collect();
    let mut checked_flags = 0;
    while let Some(command) = commands.pop() {
        let help = output(&mut aquifer(&format!("{command} --help")));
        let section = section(&command).unwrap_or_else(|| panic!("the reference lacks `aquifer {command}`"));
        for flag in flags(&help) {
            let is_listed = ["`", " ", "["].iter().any(|end| section.contains(&format!("`{flag}{end}")));
            assert!(is_listed, "the reference lacks `aquifer {command} {flag}`");
            checked_flags += 1;
        }
        commands.extend(subcommands(&help).into_iter().map(|name| format!("{command} {name}")));
    }
    assert!(checked_flags > 500, "only {checked_flags} flags were found in the help");
}
