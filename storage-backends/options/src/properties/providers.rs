//! Kafka's configuration providers (KIP-297, KIP-421): values that are stored in other files or in the environment.
//!
//! Kafka leaves a placeholder that it cannot resolve in the value, where it may become a password. Here it is an error.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path, PathBuf};

use regex::Regex;

use super::syntax;

/// The option that lists the providers by name.
pub const PROVIDERS: &str = "config.providers";

const PACKAGE: &str = "org.apache.kafka.common.config.provider";

/// The options of one provider, `config.providers.NAME.…`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProviderOption {
    /// `class`
    Class,
    /// `param.allowed.paths`, of the file and directory providers.
    AllowedPaths,
    /// `param.allowlist.pattern`, of the environment provider.
    AllowlistPattern,
}

impl ProviderOption {
    /// The provider option that `name` is, if any.
    pub fn of(name: &str) -> Option<Self> {
        let rest = name.strip_prefix(PROVIDERS)?.strip_prefix('.')?;
        let all = [Self::Class, Self::AllowedPaths, Self::AllowlistPattern];
        all.into_iter().find(|option| rest.strip_suffix(option.suffix()).is_some_and(|name| !name.is_empty()))
    }

    fn suffix(self) -> &'static str {
        match self {
            Self::Class => ".class",
            Self::AllowedPaths => ".param.allowed.paths",
            Self::AllowlistPattern => ".param.allowlist.pattern",
        }
    }

    fn name(self, provider: &str) -> String {
        format!("{PROVIDERS}.{provider}{}", self.suffix())
    }
}

/// A placeholder that cannot be resolved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot resolve {placeholder}: {reason}")]
pub struct ProviderError {
    placeholder: String,
    reason: String,
}

/// The providers that a configuration declares.
pub struct Providers<'a> {
    options: BTreeMap<&'a str, &'a str>,
    environment: &'a BTreeMap<String, String>,
}

impl<'a> Providers<'a> {
    /// Takes the `config.providers*` entries among `options`. `environment` is what the environment provider sees.
    pub fn new(
        options: impl Iterator<Item = (&'a str, &'a str)>,
        environment: &'a BTreeMap<String, String>,
    ) -> Self {
        let options = options.filter(|(name, _)| name.starts_with(PROVIDERS));
        Self { options: options.map(|(name, value)| (name, value.trim())).collect(), environment }
    }

    /// Replaces each `${PROVIDER:KEY}` and `${PROVIDER:PATH:KEY}` in `value`. Replacements are not searched for placeholders.
    ///
    /// # Errors
    /// The first placeholder that cannot be resolved.
    pub fn resolve(&self, value: &str) -> Result<String, ProviderError> {
        let mut resolved = String::with_capacity(value.len());
        let mut rest = value;
        while let Some((before, inside, after)) = next_braces(rest) {
            resolved.push_str(before);
            match inside.split_once(':') {
                Some((provider, reference)) => resolved.push_str(&self.replacement(provider, reference)?),
                None => resolved.extend(["${", inside, "}"]),
            }
            rest = after;
        }
        Ok(resolved + rest)
    }

    fn replacement(&self, provider: &str, reference: &str) -> Result<String, ProviderError> {
        let listed = self.options.get(PROVIDERS).copied().unwrap_or_default();
        if !listed.split(',').any(|name| name.trim() == provider) {
            // The braces may be a part of a literal password, so only Kafka's usual provider names are quoted.
            let class = match provider {
                "file" => Some("FileConfigProvider"),
                "dir" | "directory" => Some("DirectoryConfigProvider"),
                "env" => Some("EnvVarConfigProvider"),
                _ => None,
            };
            let (provider, class) = class.map_or(("NAME", "FileConfigProvider"), |class| (provider, class));
            let reason = format!(
                "its provider is not listed in '{PROVIDERS}'; add {PROVIDERS}={provider} and {}={PACKAGE}.{class}",
                ProviderOption::Class.name(provider)
            );
            return Err(ProviderError { placeholder: format!("${{{provider}:…}}"), reason });
        }
        let (path, key) = reference.split_once(':').unwrap_or(("", reference));
        let class = self.option(provider, ProviderOption::Class).unwrap_or_default();
        let value = match class.strip_prefix(PACKAGE) {
            Some(".FileConfigProvider") => {
                self.allowed(provider, path).and_then(|path| from_file(&path, key))
            }
            Some(".DirectoryConfigProvider") => {
                self.allowed(provider, path).and_then(|path| from_directory(&path, key))
            }
            Some(".EnvVarConfigProvider") => self.variable(provider, path, key),
            _ => Err(format!(
                "'{}' must be FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider of {PACKAGE}; other \
                 Java classes cannot be loaded",
                ProviderOption::Class.name(provider)
            )),
        };
        value.map_err(|reason| ProviderError { placeholder: format!("${{{provider}:{reference}}}"), reason })
    }

    fn option(&self, provider: &str, option: ProviderOption) -> Option<&str> {
        self.options.get(option.name(provider).as_str()).copied()
    }

    /// The path to open, if `allowed.paths` permits it.
    fn allowed(&self, provider: &str, path: &str) -> Result<PathBuf, String> {
        if path.is_empty() {
            return Err(format!("the path is missing; write ${{{provider}:PATH:KEY}}"));
        }
        let option = ProviderOption::AllowedPaths;
        let Some(allowed) = self.option(provider, option).filter(|paths| !paths.is_empty()) else {
            return Ok(path.into());
        };
        let path = normalized(path);
        let mut roots = allowed.split(',').map(|root| normalized(root.trim()));
        if roots.any(|root| root.is_absolute() && path.starts_with(root)) {
            return Ok(path);
        }
        Err(format!("the path is not inside any of the absolute paths in '{}'", option.name(provider)))
    }

    fn variable(&self, provider: &str, path: &str, name: &str) -> Result<String, String> {
        if !path.is_empty() {
            return Err(format!("the environment provider takes no path; write ${{{provider}:VARIABLE}}"));
        }
        if let Some(pattern) = self.option(provider, ProviderOption::AllowlistPattern) {
            let option = ProviderOption::AllowlistPattern.name(provider);
            let pattern = Regex::new(&format!("^(?:{pattern})$"))
                .map_err(|error| format!("'{option}' is not a supported regular expression: {error}"))?;
            if !pattern.is_match(name) {
                return Err(format!("the variable does not match '{option}'"));
            }
        }
        self.environment.get(name).cloned().ok_or_else(|| "the environment variable is not set".to_owned())
    }
}

/// Whether `value` contains `${NAME}`, which a shell or a template engine was meant to expand.
pub fn unexpanded_variable(value: &str) -> bool {
    let is_name = |name: &str| {
        name.starts_with(|letter: char| letter.is_ascii_alphabetic() || letter == '_')
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '_' | '.'))
    };
    value.split("${").skip(1).filter_map(|rest| rest.split_once('}')).any(|(name, _)| is_name(name))
}

/// The text before, inside and after the first `${…}`.
fn next_braces(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once("${")?;
    let (inside, after) = rest.split_once('}')?;
    Some((before, inside, after))
}

/// Removes `.` and `..` without following symbolic links, as Kafka does before it compares paths.
fn normalized(path: &str) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in Path::new(path).components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => drop(normal.pop()),
            other => normal.push(other),
        }
    }
    normal
}

/// Unlike the main configuration, the files of providers are UTF-8.
fn contents(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn from_file(path: &Path, key: &str) -> Result<String, String> {
    let text = contents(path)?;
    let properties = syntax::parse(text.trim_start_matches('\u{feff}'))
        .map_err(|error| format!("{}, {error}", path.display()))?;
    let found = properties.into_iter().rfind(|property| property.name == key);
    found.map(|property| property.value).ok_or_else(|| format!("{} has no key '{key}'", path.display()))
}

fn from_directory(directory: &Path, file: &str) -> Result<String, String> {
    if Path::new(file).file_name().is_none_or(|name| name != file) {
        return Err("the key must be the name of a file in the directory".to_owned());
    }
    contents(&directory.join(file))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DECLARED: [(&str, &str); 5] = [
        ("config.providers", "file, dir,env,vault"),
        ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
        ("config.providers.dir.class", "org.apache.kafka.common.config.provider.DirectoryConfigProvider"),
        ("config.providers.env.class", "org.apache.kafka.common.config.provider.EnvVarConfigProvider"),
        ("config.providers.vault.class", "com.example.VaultProvider"),
    ];

    fn resolve(more: &[(&str, &str)], value: &str) -> Result<String, String> {
        let environment = [("PW", "from-env"), ("NESTED", "${env:PW}")];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let providers = Providers::new(DECLARED.iter().chain(more).copied(), &environment);
        providers.resolve(value).map_err(|error| error.to_string())
    }

    fn secrets() -> (tempfile::TempDir, String) {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("all"), "ann=old\nann=grün\n").expect("written");
        fs::write(dir.path().join("bob"), "whole file").expect("written");
        let path = dir.path().display().to_string();
        (dir, path)
    }

    #[test]
    fn files_directories_and_variables_are_resolved_once() {
        let (_dir, at) = secrets();
        let value = format!("a=\"${{file:{at}/all:ann}}\" b=${{dir:{at}:bob}} ${{env:PW}} ${{1}} ${{open");
        assert_eq!(resolve(&[], &value).as_deref(), Ok("a=\"grün\" b=whole file from-env ${1} ${open"));
        assert_eq!(resolve(&[], "${env:NESTED}").as_deref(), Ok("${env:PW}"));
    }

    #[test]
    fn an_unresolved_placeholder_is_an_error_with_its_cause() {
        let (_dir, at) = secrets();
        for (value, cause) in [
            (format!("${{file:{at}/all:bob}}"), "has no key 'bob'"),
            (format!("${{file:{at}/none:ann}}"), "cannot read"),
            (format!("${{dir:{at}:../bob}}"), "the name of a file in the directory"),
            ("${file:ann}".to_owned(), "the path is missing"),
            ("${env:OTHER}".to_owned(), "is not set"),
            ("${env:a:PW}".to_owned(), "takes no path"),
            ("${vault:a:b}".to_owned(), "'config.providers.vault.class' must be"),
            ("${directory:a:b}".to_owned(), "add config.providers=directory and"),
        ] {
            let error = resolve(&[], &value).expect_err(&value);
            assert!(error.contains(cause), "{error}");
        }
        let error = resolve(&[], "pass${hush:word}").expect_err("no such provider");
        assert!(!error.contains("hush") && !error.contains("word"), "{error}");
    }

    #[test]
    fn allow_lists_are_enforced() {
        let (_dir, at) = secrets();
        let only = |paths: &str, path: &str| {
            resolve(&[("config.providers.file.param.allowed.paths", paths)], &format!("${{file:{path}:ann}}"))
        };
        assert!(only(&format!("/nowhere,{at}"), &format!("{at}/./all")).is_ok());
        let error = only(&format!("{at}/sub"), &format!("{at}/sub/../all")).expect_err("outside");
        assert!(error.contains("allowed.paths"), "{error}");
        let pattern =
            |pattern| resolve(&[("config.providers.env.param.allowlist.pattern", pattern)], "${env:PW}");
        assert!(pattern("P.*").is_ok());
        assert!(pattern("P").expect_err("the whole name must match").contains("does not match"));
    }

    #[test]
    fn option_names_and_shell_variables_are_recognized() {
        assert_eq!(ProviderOption::of("config.providers.f.class"), Some(ProviderOption::Class));
        assert_eq!(ProviderOption::of("config.providers.f.param.allowed.path"), None);
        assert!(unexpanded_variable("user_a=\"${KAFKA_PASSWORD}\""));
        assert!(!unexpanded_variable("${env:A} $B ${1} ${a b}"));
    }
}
