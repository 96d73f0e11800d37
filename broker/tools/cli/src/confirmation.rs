//! The confirmation prompt before a change that cannot be undone.

use std::fmt::Display;
use std::io::{IsTerminal as _, Write as _, stderr, stdin, stdout};

use aquifer_types::{Counted, printable};
use clap::Args;

use crate::Outcome;
use crate::connect::Change;
use crate::output::itemized;

/// A prompt lists at most this many resources. `--dry-run` lists all.
const MAX_LISTED: usize = 100;

/// The flags of a destructive command.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Safeguards {
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Show the changes without making them.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Safeguards {
    /// Whether [`Self::ask`] prompts.
    pub(crate) fn prompts(self) -> bool {
        !self.yes && !self.dry_run && is_interactive()
    }

    /// On a terminal, lists the affected resources and asks for confirmation.
    pub(crate) fn ask<T: Display>(self, verb: &str, noun: &'static str, items: &[T]) -> Outcome {
        if self.prompts() { self.require(verb, noun, items) } else { Ok(()) }
    }

    /// Like [`Self::ask`], but a script needs `--yes`.
    pub(crate) fn require<T: Display>(self, verb: &str, noun: &'static str, items: &[T]) -> Outcome {
        let (list, count) = (itemized(items, MAX_LISTED), Counted(items.len(), noun));
        confirm(
            self.yes || self.dry_run || items.is_empty(),
            &format!("selected:{list}\nThis will {verb} {count}"),
        )
    }

    /// The outcome of a deletion, or of its dry run.
    pub(crate) fn deleted(self, name: &str, what: &str) -> Change {
        match self.dry_run {
            true => Change::planned(name, &format!("delete {what}")),
            false => Change::new(name, true, format!("deleted {what}")),
        }
    }
}

/// Any redirection indicates a script, which must work without `--yes`.
pub(crate) fn is_interactive() -> bool {
    stdin().is_terminal() && stdout().is_terminal() && stderr().is_terminal()
}

/// Asks on the terminal whether to accept `consequence`, unless `--yes` was given.
pub fn confirm(yes: bool, consequence: &str) -> Outcome {
    if yes {
        return Ok(());
    }
    if !stdin().is_terminal() {
        return Err(format!("{consequence}. No change was made; add --yes to confirm").into());
    }
    write!(stderr(), "{}.\nType 'yes' to continue: ", printable(consequence))?;
    let mut answer = String::new();
    stdin().read_line(&mut answer)?;
    match answer.trim().eq_ignore_ascii_case("yes") {
        true => Ok(()),
        false => Err("the operation was not confirmed, and no change was made".into()),
    }
}
