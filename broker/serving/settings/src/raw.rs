use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use aquifer_options::properties::{Providers, unexpanded_variable};
use aquifer_options::{Effect, FromValue, Reach, Spec, Texts, value_of};

use super::problems::{OptionError, Problems};
use super::{foreign, idle, known};

/// Environment variables with this prefix are options: `AQUIFER_CONFIG_NUM_PARTITIONS=3`.
const ENVIRONMENT_PREFIX: &str = "AQUIFER_CONFIG_";

/// Options that name the directories with the node's data.
const DATA_PATHS: [&str; 5] =
    ["metadata.dir", "wal.dir", "store.url", "store.secondary.url", "table.store.url"];

/// Where an option was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A properties file.
    File(PathBuf),
    /// An environment variable.
    Environment(String),
    /// `--set`
    CommandLine,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::File(path) => write!(f, "{}", path.display()),
            Origin::Environment(name) => write!(f, "environment variable {name}"),
            Origin::CommandLine => f.write_str("--set"),
        }
    }
}

/// The options as the operator wrote them. Their names have been checked, but not their values.
#[derive(Clone, Debug, Default)]
pub struct RawConfig {
    /// By name, which may have a listener's prefix. Placeholders are not resolved.
    values: BTreeMap<String, (String, Origin)>,
    /// The values with their placeholders resolved, once [`Self::validated`] has checked them.
    resolved: BTreeMap<String, String>,
    /// The variables that the environment provider can read.
    variables: BTreeMap<String, String>,
    /// Options whose text in the file is UTF-8 and was read as ISO 8859-1.
    misread: BTreeSet<String>,
    /// Defaults that depend on the machine.
    fitted: BTreeMap<&'static str, String>,
    notices: Vec<String>,
    /// Problems found while reading, such as unknown names.
    problems: Problems,
}

impl RawConfig {
    /// Adds a Java properties file. As in Java, the last value of a repeated name applies.
    ///
    /// # Errors
    /// The file cannot be read or parsed.
    pub fn file(&mut self, path: &Path) -> Result<(), OptionError> {
        let shown = path.display().to_string();
        let bytes = fs::read(path)
            .map_err(|error| OptionError::File { path: shown.clone(), reason: error.to_string() })?;
        let properties = aquifer_options::properties::read(&bytes).map_err(|error| OptionError::Syntax {
            path: shown,
            line: error.line,
            reason: error.reason.to_owned(),
        })?;
        for property in properties {
            self.put(&property.name, property.value, Origin::File(path.to_path_buf()));
            if property.is_misread_utf8 {
                self.misread.insert(property.name);
            }
        }
        Ok(())
    }

    /// Adds the options among environment variables.
    pub fn environment(&mut self, variables: impl Iterator<Item = (String, String)>) {
        for (variable, value) in variables {
            if let Some(name) = option_of(&variable) {
                self.put(&name, value.clone(), Origin::Environment(variable.clone()));
            }
            self.variables.insert(variable, value);
        }
    }

    /// Adds a `--set` assignment.
    pub fn set(&mut self, assignment: &str) {
        match assignment.split_once('=') {
            Some((name, value)) => self.put(name.trim(), value.to_owned(), Origin::CommandLine),
            None => self.problems.add(OptionError::Set(assignment.to_owned())),
        }
    }

    /// Gives an option a value if the operator gave none.
    pub fn default_to(&mut self, name: &'static str, value: String) {
        self.values.entry(name.to_owned()).or_insert((value, Origin::CommandLine));
    }

    /// Overrides the default of an option.
    pub(super) fn fit(&mut self, name: &'static str, value: String) {
        self.fitted.insert(name, value);
    }

    /// The default of an option on this machine, if it differs from the table's.
    pub(super) fn fitted(&self, name: &str) -> Option<&str> {
        self.fitted.get(name).map(String::as_str)
    }

    /// Treats an option as not given.
    pub(super) fn remove(&mut self, name: &str) {
        self.values.remove(name);
        self.resolved.remove(name);
    }

    /// The original text and the origin of an option, if it is set.
    pub fn get(&self, name: &str) -> Option<(&str, &Origin)> {
        self.values.get(name).map(|(value, origin)| (value.as_str(), origin))
    }

    /// Every option that was given, and where.
    pub fn all(&self) -> impl Iterator<Item = (&str, &str, &Origin)> {
        self.values.iter().map(|(name, (value, origin))| (name.as_str(), value.as_str(), origin))
    }

    /// Every option that was given, with its definition.
    pub(super) fn specs(&self) -> impl Iterator<Item = (&str, Spec)> {
        self.values.keys().map(|name| (name.as_str(), known(name)))
    }

    /// Returns the well-formed options with their placeholders resolved, and adds an error to `problems` for each other option.
    pub(super) fn validated(&self, problems: &mut Problems) -> Self {
        let mut validated = self.clone();
        for (name, (written, origin)) in &self.values {
            match problems.keep(self.checked(name, written, origin)) {
                Some(text) => drop(validated.resolved.insert(name.clone(), text)),
                None => validated.remove(name),
            }
        }
        validated
    }

    /// The text of one option with its placeholders resolved, if the option can take it.
    fn checked(&self, name: &str, written: &str, origin: &Origin) -> Result<String, OptionError> {
        let spec = known(name);
        let providers = Providers::new(self.all().map(|(name, value, _)| (name, value)), &self.variables);
        let text = providers.resolve(written).map_err(|error| OptionError::Unresolved {
            name: name.to_owned(),
            origin: origin.clone(),
            error,
        })?;
        if spec.is_secret() && unexpanded_variable(written) {
            let expected = "a secret without ${VARIABLE}, which is not expanded; write ${env:VARIABLE} and set 'config.providers'";
            return Err(self.invalid(name, expected.to_owned()));
        }
        // Windows-1252 has letters where ISO 8859-1 has these, and releases that read it so used another directory.
        let is_control = |letter| ('\u{80}'..='\u{9f}').contains(&letter);
        if DATA_PATHS.contains(&name) && matches!(origin, Origin::File(_)) && written.contains(is_control) {
            let expected = "a path without control characters: the file is read as ISO 8859-1, so write the name of the \
                            existing directory with \\uXXXX escapes";
            return Err(self.invalid(name, expected.to_owned()));
        }
        if let Some(reason) = spec.refusal(&text) {
            return Err(OptionError::Unsupported { name: name.to_owned(), origin: origin.clone(), reason });
        }
        spec.kind.parse(&text).map_err(|expected| self.invalid(name, expected))?;
        Ok(text)
    }

    /// The value of one option.
    pub(super) fn value<T: FromValue>(&self, name: &str) -> Result<T, OptionError> {
        let text = match self.get(name) {
            Some((written, origin)) => Some(self.checked(name, written, origin)?),
            None => self.text(name).map(str::to_owned),
        };
        let texts: BTreeMap<_, _> = text.map(|text| (name.to_owned(), text)).into_iter().collect();
        value_of(&known(name), &texts).map_err(|wrong| self.invalid(name, wrong.expected))
    }

    /// One line for each option that was given, with its origin and without its credentials.
    pub fn listing(&self) -> String {
        let lines = self.all().map(|(name, value, origin)| (name, redacted(name, value), origin));
        lines.map(|(name, value, origin)| format!("{name}={value}    # {origin}\n")).collect()
    }

    /// The values of all secret options, as far as they can be resolved.
    pub fn secrets(&self) -> Vec<String> {
        let secrets = self.all().filter(|(name, ..)| is_secret(name));
        secrets
            .map(|(name, value, origin)| {
                self.checked(name, value, origin).unwrap_or_else(|_| value.to_owned())
            })
            .collect()
    }

    /// A warning for each value that was saved as UTF-8, and so differs from what the operator sees in an editor.
    pub(super) fn encoding_warnings(&self) -> impl Iterator<Item = String> {
        self.all().filter(|(name, ..)| self.misread.contains(*name)).map(|(name, _, origin)| {
            format!(
                "option '{name}' ({origin}) has non-ASCII characters in UTF-8, but the file is read as ISO 8859-1 as in \
                 Kafka, so each becomes several characters; write them as \\uXXXX"
            )
        })
    }

    /// The effective value as text, with sizes in plain bytes; `None` if the value is absent or secret.
    pub(super) fn shown_value(&self, name: &str) -> Option<String> {
        let spec = known(name);
        let text = self.text(name).or(spec.default).filter(|_| !spec.is_secret())?;
        spec.kind.parse(text).ok().map(|value| spec.redacted(&value.to_string()))
    }

    /// The default value, formatted as by [`Self::shown_value`].
    pub(super) fn shown_default(&self, spec: &Spec) -> Option<String> {
        let fitted = self.fitted.get(spec.name).map(String::as_str);
        let value = spec.kind.parse(fitted.or(spec.default)?).ok()?;
        (!spec.is_secret()).then(|| value.to_string())
    }

    /// The error for an invalid value.
    pub(super) fn invalid(&self, name: &str, expected: String) -> OptionError {
        let spec = known(name);
        let (value, origin) = match self.get(name) {
            Some((value, origin)) => (value, origin.to_string()),
            None => (self.text(name).or(spec.default).unwrap_or_default(), "default".to_owned()),
        };
        OptionError::Invalid { name: name.to_owned(), value: spec.redacted(value), origin, expected }
    }

    /// Whether no option is set.
    pub fn is_blank(&self) -> bool {
        self.values.is_empty() && self.notices.is_empty() && self.problems.is_empty()
    }

    /// The problems with option names. Values are not checked here.
    pub fn problems(&self) -> &Problems {
        &self.problems
    }

    /// Adds a line for the operator.
    pub(super) fn notice(&mut self, line: String) {
        self.notices.push(line);
    }

    /// Notices for the operator: why an accepted option has no effect, and which defaults were adapted to the machine.
    pub fn notices(&self) -> &[String] {
        &self.notices
    }

    fn put(&mut self, name: &str, value: String, origin: Origin) {
        let spec = known::find(name);
        let idle = match spec {
            Some(spec) => idle_reason(&spec, &value),
            None => match self.problems.keep(undefined(name, &value, &origin)) {
                Some(reason) => Some(reason),
                None => return,
            },
        };
        if let Some(reason) = idle {
            self.notices.push(format!("option '{name}' ({origin}) is ignored: {reason}"));
        }
        if spec.is_some() {
            self.misread.remove(name);
            self.values.insert(name.to_owned(), (value, origin));
        }
    }
}

/// Why an option is accepted without effect; `None` if it has one, is empty or is refused.
fn idle_reason(spec: &Spec, value: &str) -> Option<String> {
    match spec.effect {
        Effect::Full => None,
        Effect::Nothing(reason) => Some(reason.to_owned()),
        Effect::Instead(other) => Some(format!("Aquifer uses '{other}' instead")),
        Effect::Refused(_) if value.trim().is_empty() || spec.refusal(value).is_some() => None,
        Effect::Refused(_) => Some("its value describes the built-in behaviour".to_owned()),
    }
}

/// Why a name without a definition may be ignored.
fn undefined(name: &str, value: &str, origin: &Origin) -> Result<String, OptionError> {
    let refused = |reason| OptionError::Unsupported { name: name.to_owned(), origin: origin.clone(), reason };
    if let Some(spec) = known::find_misplaced(name) {
        if let Some(reason) = spec.refusal(value) {
            return Err(refused(reason));
        }
        let (scope, remedy) = match spec.reach {
            Reach::Node => ("a listener", spec.name.to_owned()),
            Reach::Listener | Reach::Mechanism => {
                ("a mechanism", format!("listener.name.LISTENER.{}", spec.name))
            }
        };
        let reason = format!("it cannot be set for {scope}; set '{remedy}'");
        return idle_reason(&spec, value).ok_or_else(|| OptionError::NoEffect {
            name: name.to_owned(),
            origin: origin.clone(),
            reason,
        });
    }
    let is_misspelled = || known::all().any(|spec| strsim::damerau_levenshtein(name, spec.name) <= 2);
    match (idle::reason(name), foreign::reason(foreign::REFUSED, name)) {
        (Some(reason), _) => Ok(reason.to_owned()),
        (None, Some(reason)) if !is_misspelled() => Err(refused(reason)),
        (None, _) => Err(OptionError::unknown(name, origin.clone())),
    }
}

impl Texts for RawConfig {
    fn text(&self, name: &str) -> Option<&str> {
        let raw = self.resolved.get(name).or_else(|| self.values.get(name).map(|(text, _)| text));
        raw.or_else(|| self.fitted.get(name)).map(String::as_str)
    }
}

/// The definition of an option that was given, or that the code reads.
fn known(name: &str) -> Spec {
    known::find(name).expect("unknown names are rejected when they are added")
}

/// The option that an environment variable sets, if any. As in Kafka's container images, `_` is a dot, `__` an underscore and `___` a dash.
pub fn option_of(variable: &str) -> Option<String> {
    let name = variable.strip_prefix(ENVIRONMENT_PREFIX)?.to_lowercase();
    Some(name.replace("___", "-").replace("__", "\0").replace('_', ".").replace('\0', "_"))
}

/// The value of an option without its credentials.
pub fn redacted(name: &str, value: &str) -> String {
    known::find(name).map_or_else(|| value.to_owned(), |spec| spec.redacted(value))
}

/// Whether the value of this option is never shown.
pub fn is_secret(name: &str) -> bool {
    known::find(name).is_some_and(|spec| spec.is_secret())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(assignments: &[&str]) -> RawConfig {
        let mut raw = RawConfig::default();
        assignments.iter().for_each(|assignment| raw.set(assignment));
        raw
    }

    #[test]
    fn lines_of_a_pasted_key_are_not_shown() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("aquifer.properties");
        let line = "MIIEvQIBADANBgkqhkiG9w0BAQEFAASCBKcwggSjAgEAAoIBAQC7/+VJTUt9Us8c";
        let text = format!("ssl.keystore.key=\n{line}\n{}Q==\n", &line[..30]);
        fs::write(&path, text).expect("written");
        let mut raw = RawConfig::default();
        raw.file(&path).expect("it can be read");
        let message = raw.problems().to_string();
        assert!(message.contains("look like part of a key") && !message.contains("MIIE"), "{message}");
    }

    #[test]
    fn an_unknown_name_is_an_error_with_the_nearest_name() {
        assert_eq!(
            set(&["num.partition=3"]).problems().to_string(),
            "unknown option 'num.partition' (--set); did you mean 'num.partitions'?"
        );
    }

    #[test]
    fn a_name_that_resembles_nothing_points_to_the_list() {
        let error = set(&["qwertyuiop=3"]).problems().to_string();
        assert!(error.ends_with("`aquifer options` lists all options"), "{error}");
    }

    #[test]
    fn all_errors_are_reported_together_without_duplicates() {
        let raw = set(&["num.partition=3", "num.partition=3", "node.id", "node.id=1"]);
        assert_eq!(
            raw.problems().to_string(),
            "the configuration has 2 errors:\n  \
             - unknown option 'num.partition' (--set); did you mean 'num.partitions'?\n  \
             - --set expects name=value, not 'node.id'"
        );
        assert_eq!(raw.get("node.id").map(|(value, _)| value), Some("1"));
    }

    #[test]
    fn a_kafka_option_without_a_meaning_is_accepted_with_its_reason() {
        let raw = set(&["log.dirs=/data"]);
        assert!(raw.problems().is_empty());
        assert!(raw.notices()[0].starts_with("option 'log.dirs' (--set) is ignored: "));
    }

    #[test]
    fn a_kafka_option_whose_loss_does_harm_is_refused_with_the_consequence() {
        let mut problems = Problems::default();
        set(&["principal.builder.class=x"]).validated(&mut problems);
        let error = problems.to_string();
        assert!(
            error.starts_with("option 'principal.builder.class' (--set) is not supported: Java"),
            "{error}"
        );
    }

    #[test]
    fn the_environment_uses_upper_case_and_underscores() {
        let mut raw = RawConfig::default();
        let variables = [("AQUIFER_CONFIG_NUM_PARTITIONS", "7"), ("HOME", "/root")];
        raw.environment(variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        assert!(raw.problems().is_empty());
        assert_eq!(raw.get("num.partitions").map(|(value, _)| value), Some("7"));
    }

    #[test]
    fn every_name_has_a_variable() {
        let named = |name: &str| option_of(&format!("AQUIFER_CONFIG_{name}"));
        for (variable, option) in [
            ("LISTENER_NAME_SASL__SSL_SSL_KEYSTORE_PASSWORD", "listener.name.sasl_ssl.ssl.keystore.password"),
            (
                "LISTENER_NAME_OUT_SCRAM___SHA___256_SASL_JAAS_CONFIG",
                "listener.name.out.scram-sha-256.sasl.jaas.config",
            ),
        ] {
            assert_eq!(named(variable).as_deref(), Some(option));
            assert!(known::find(option).is_some(), "{option}");
        }
        assert_eq!(option_of("PATH"), None);
    }

    #[test]
    fn a_properties_file_is_read_as_java_reads_it() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        fs::write(file.path(), "# note\nnum.partitions : 3\nnum.partitions=4\nlog.dirs=a,\\\n  b\n")
            .expect("written");
        let mut raw = RawConfig::default();
        raw.file(file.path()).expect("well-formed");
        assert_eq!(raw.get("num.partitions").map(|(value, _)| value), Some("4"));
        assert_eq!(raw.notices().len(), 1);
    }
}
