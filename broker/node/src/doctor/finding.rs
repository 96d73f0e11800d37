use std::fmt;

use serde::{Deserialize, Serialize};

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    /// The check passed.
    Ok,
    /// The node works, but something needs attention.
    Warning,
    /// The node cannot start, or may lose acknowledged records.
    Problem,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Finding {
    pub(crate) state: State,
    /// The subject of the check, in one or two words.
    pub(crate) subject: String,
    pub(crate) found: String,
    /// What to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) remedy: Option<String>,
}

/// The results of all checks.
#[derive(Debug, Default)]
pub(crate) struct Findings(pub(crate) Vec<Finding>);

impl Findings {
    pub(super) fn fine(&mut self, subject: &str, found: impl ToString) {
        self.add(State::Ok, subject, found.to_string(), None);
    }

    pub(super) fn warn(&mut self, subject: &str, found: impl ToString, remedy: impl ToString) {
        self.add(State::Warning, subject, found.to_string(), Some(remedy.to_string()));
    }

    pub(super) fn problem(&mut self, subject: &str, found: impl ToString, remedy: impl ToString) {
        self.add(State::Problem, subject, found.to_string(), Some(remedy.to_string()));
    }

    /// Adds a problem whose message includes its remedy.
    pub(super) fn refusal(&mut self, subject: &str, error: impl ToString) {
        self.add(State::Problem, subject, error.to_string(), None);
    }

    /// A problem that explains the other findings, and is therefore listed before them.
    pub(super) fn first_problem(&mut self, subject: &str, error: impl ToString) {
        self.refusal(subject, error);
        self.0.rotate_right(1);
    }

    /// Adds a finding that does not stop a node, and whose message includes its remedy.
    pub(super) fn notice(&mut self, subject: &str, notice: impl ToString) {
        self.add(State::Warning, subject, notice.to_string(), None);
    }

    /// Turns the problems into warnings.
    pub(super) fn tolerate(&mut self) {
        self.0.iter_mut().for_each(|finding| finding.state = finding.state.min(State::Warning));
    }

    fn add(&mut self, state: State, subject: &str, found: String, remedy: Option<String>) {
        self.0.push(Finding { state, subject: subject.to_owned(), found, remedy });
    }

    /// The number of findings in this state.
    pub(crate) fn count(&self, state: State) -> usize {
        self.0.iter().filter(|finding| finding.state == state).count()
    }
}

impl FromIterator<Self> for Findings {
    fn from_iter<I: IntoIterator<Item = Self>>(parts: I) -> Self {
        Self(parts.into_iter().flat_map(|part| part.0).collect())
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = self.0.iter().map(|finding| finding.subject.chars().count()).max().unwrap_or(0);
        for Finding { state, subject, found, remedy } in &self.0 {
            let mark = match state {
                State::Ok => "ok     ",
                State::Warning => "WARNING",
                State::Problem => "PROBLEM",
            };
            let indent = " ".repeat(width + 11);
            writeln!(f, "{mark}  {subject:width$}  {}", found.replace('\n', &format!("\n{indent}")))?;
            if let Some(remedy) = remedy {
                writeln!(f, "{indent}-> {remedy}")?;
            }
        }
        match (self.count(State::Problem), self.count(State::Warning)) {
            (0, 0) => write!(f, "\nNo problems found. This host can run a node."),
            (0, warnings) => write!(f, "\nThis host can run a node. Warnings: {warnings}."),
            (problems, warnings) => write!(f, "\nProblems: {problems}, warnings: {warnings}."),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_is_printed_below_its_finding() {
        let mut findings = Findings::default();
        findings.fine("kernel", "Linux 6.12");
        findings.problem("port", "9092 is taken", "stop the other one");
        assert_eq!(
            findings.to_string(),
            "ok       kernel  Linux 6.12\nPROBLEM  port    9092 is taken\n                 -> stop the other one\n\n\
             Problems: 1, warnings: 0."
        );
    }
}
