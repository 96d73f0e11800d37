use std::error::Error;
use std::fmt;

use aquifer_options::properties::ProviderError;

use super::foreign;
use super::known;
use super::raw::Origin;

/// A problem with an option or with its source, and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the message of each variant documents it")]
pub enum OptionError {
    #[error("cannot read the configuration file {path}: {reason}")]
    File { path: String, reason: String },
    #[error("{path}, line {line}: {reason}")]
    Syntax { path: String, line: usize, reason: String },
    #[error("--set expects name=value, not '{0}'")]
    Set(String),
    #[error("unknown option '{name}' ({origin}){}", nearest(name))]
    Unknown { name: String, origin: Origin },
    #[error(
        "{origin} contains lines that look like part of a key (not shown here); in a multi-line value, end every line except \
         the last with \\"
    )]
    StrayKey { origin: Origin },
    #[error("option '{name}' has the value '{value}' ({origin}), expected {expected}")]
    Invalid { name: String, value: String, origin: String, expected: String },
    #[error("option '{name}' ({origin}) is not supported: {reason}")]
    Unsupported { name: String, origin: Origin, reason: &'static str },
    #[error("option '{name}' ({origin}) would have no effect: {reason}")]
    NoEffect { name: String, origin: Origin, reason: String },
    #[error("option '{name}' ({origin}): {error}")]
    Unresolved { name: String, origin: Origin, error: ProviderError },
    #[error("option '{name}' is required: {remedy}")]
    Missing { name: &'static str, remedy: &'static str },
}

/// Option names without a dot are shorter than this, and the lines of a PEM key are longer.
const LONGEST_WORD: usize = 20;

impl OptionError {
    /// The error for an unknown name. If a key is pasted without `\` at the line ends, each of its lines becomes such a name.
    pub(super) fn unknown(name: &str, origin: Origin) -> Self {
        let is_base64 = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '+' | '/');
        if name.len() > LONGEST_WORD && name.chars().all(is_base64) {
            return Self::StrayKey { origin };
        }
        Self::Unknown { name: name.to_owned(), origin }
    }
}

fn nearest(name: &str) -> String {
    // The prefix of a listener, and perhaps of a mechanism, is kept; the rest is compared.
    let segments: &[usize] = if name.starts_with("listener.name.") { &[2, 3] } else { &[] };
    let ends = segments.iter().filter_map(|&segment| Some(name.match_indices('.').nth(segment)?.0 + 1));
    let splits = ends.chain([0]).map(|end| name.split_at(end));
    let other_stores: Vec<_> = known::other_store_names().collect();
    let mut known: Vec<&str> = known::all().map(|spec| spec.name).collect();
    known.extend(foreign::IGNORED.iter().map(|(name, _)| *name));
    known.extend(other_stores.iter().map(String::as_str));
    let known = known.iter().copied();
    splits
        .flat_map(|(prefix, rest)| {
            known.clone().map(move |candidate| (strsim::damerau_levenshtein(rest, candidate), candidate, prefix))
        })
        .min()
        .filter(|(distance, candidate, _)| *distance > 0 && *distance * 2 <= candidate.len())
        .map_or_else(
            || "; remove it if it belongs to a plug-in, or check the name: `aquifer options` lists all options".to_owned(),
            |(_, candidate, prefix)| format!("; did you mean '{prefix}{candidate}'?"),
        )
}

/// All errors in the configuration, so that one run reports them together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Problems(Vec<OptionError>);

impl Problems {
    /// Adds a problem, unless it is a duplicate.
    pub(super) fn add(&mut self, problem: OptionError) {
        if !self.0.contains(&problem) {
            self.0.push(problem);
        }
    }

    /// Returns the value, or records the error.
    pub(super) fn keep<T>(&mut self, checked: Result<T, OptionError>) -> Option<T> {
        checked.map_err(|problem| self.add(problem)).ok()
    }

    /// The problems, in the order in which they were found.
    pub fn iter(&self) -> impl Iterator<Item = &OptionError> {
        self.0.iter()
    }

    /// Whether no problem was found.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<OptionError> for Problems {
    fn from(problem: OptionError) -> Self {
        Self(vec![problem])
    }
}

impl fmt::Display for Problems {
    /// Prints a single problem directly, and several problems on one line each.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [problem] = &self.0[..] {
            return problem.fmt(f);
        }
        write!(f, "the configuration has {} errors:", self.0.len())?;
        self.0.iter().try_for_each(|problem| write!(f, "\n  - {problem}"))
    }
}

impl Error for Problems {}
