//! The confirmation prompt before a change that cannot be undone.

use std::io::{IsTerminal as _, Write as _, stderr, stdin};

use aquifer_types::printable;

use crate::Outcome;

/// Asks on the terminal whether to accept `consequence`, unless `--yes` was given.
pub fn confirm(yes: bool, consequence: &str) -> Outcome {
    if yes {
        return Ok(());
    }
    if !stdin().is_terminal() {
        return Err(format!("{consequence}. No change was made; add --yes to confirm").into());
    }
    let _ = write!(stderr(), "{}.\nType 'yes' to continue: ", printable(consequence));
    let mut answer = String::new();
    stdin().read_line(&mut answer)?;
    match answer.trim().eq_ignore_ascii_case("yes") {
        true => Ok(()),
        false => Err("the operation was not confirmed, and no change was made".into()),
    }
}
