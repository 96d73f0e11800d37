//! Reads the configuration of the installed node: its properties file, and the secrets that its systemd unit passes to it.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::str::Chars;

use aquifer_cli::NODE_CONFIG as CONFIG;
use aquifer_settings::{OptionError, RawConfig};

use crate::arguments::{Installed, QUICKSTART_DIR};
use crate::options_file;

/// The unit's environment file, in the directory of the configuration.
const SECRETS: &str = "secrets.env";

/// Set for processes that systemd starts as a unit.
const OF_UNIT: &str = "INVOCATION_ID";

/// The default configuration file: that of the installed node, or else that of a quickstart in the current directory.
pub(crate) fn default_config_path() -> Option<PathBuf> {
    let quickstart = |node: &str| Path::new(QUICKSTART_DIR).join(node).join(options_file::NAME);
    let places = [PathBuf::from(CONFIG), quickstart(""), quickstart("node-1")];
    // A path that cannot be checked, for example without permission, counts as existing.
    places.into_iter().find(|path| path.try_exists().unwrap_or(true))
}

/// The message that lists where no configuration file was found.
pub(crate) fn no_config_message() -> String {
    format!("found neither {CONFIG} nor a quickstart in ./{QUICKSTART_DIR}")
}

/// The configuration file to read.
pub(crate) fn file(of: &Installed) -> Option<PathBuf> {
    of.config.clone().or_else(default_config_path)
}

/// Reads the options. Without a file, only the environment and the command line apply. A unit that may not read the secrets file
/// has received its contents as environment variables.
///
/// # Errors
/// An existing file cannot be read.
pub(crate) fn options(of: &Installed) -> Result<RawConfig, OptionError> {
    read(of, std::env::var_os(OF_UNIT).is_some()).map(|(given, _)| given)
}

/// Like [`options`], for a process that has received the unit's variables from its parent.
///
/// # Errors
/// An existing file cannot be read.
pub(crate) fn options_as_unit(of: &Installed) -> Result<RawConfig, OptionError> {
    read(of, true).map(|(given, _)| given)
}

/// Like [`options`], but also returns all variables of the secrets file, including those that are not Aquifer's options.
///
/// # Errors
/// An existing file cannot be read.
pub(crate) fn with_secrets(of: &Installed) -> Result<(RawConfig, Vec<(String, String)>), OptionError> {
    read(of, false)
}

fn read(of: &Installed, has_secrets: bool) -> Result<(RawConfig, Vec<(String, String)>), OptionError> {
    let mut given = RawConfig::default();
    let mut secrets = Vec::new();
    if let Some(config) = file(of) {
        given.file(&config)?;
        let file = config.with_file_name(SECRETS);
        match fs::read_to_string(&file) {
            Ok(text) => {
                secrets = variables(&text);
                given.environment(secrets.iter().cloned());
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) if has_secrets && error.kind() == ErrorKind::PermissionDenied => {}
            Err(error) => {
                let path = file.display().to_string();
                return Err(OptionError::File { path, reason: error.to_string() });
            }
        }
    }
    given.environment(std::env::vars());
    of.overrides.assignments.iter().for_each(|assignment| given.set(assignment));
    Ok((given, secrets))
}

/// Parses a file in the format of systemd's `EnvironmentFile=`.
fn variables(text: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut letters = text.chars();
    loop {
        let rest = letters.as_str().trim_start();
        let Some(line) = rest.lines().next() else { return found };
        match line.split_once('=') {
            Some((name, _)) if !line.starts_with(['#', ';']) => {
                letters = rest[name.len() + 1..].chars();
                found.push((name.trim().to_owned(), value(&mut letters)));
            }
            _ => letters = rest[line.len()..].chars(),
        }
    }
}

/// Reads a value up to the end of its line. A quoted value can span several lines.
fn value(letters: &mut Chars<'_>) -> String {
    let mut text = String::new();
    // The length of the value without trailing white space.
    let mut end = 0;
    let mut plain = false;
    while let Some(letter) = letters.next() {
        match letter {
            '\n' => break,
            '\'' if !plain => text.extend(letters.by_ref().take_while(|&letter| letter != '\'')),
            '"' if !plain => quoted(letters, &mut text),
            _ if letter.is_whitespace() => {
                text.extend(plain.then_some(letter));
                continue;
            }
            '\\' => {
                plain = true;
                text.extend(letters.next().filter(|&letter| letter != '\n'));
            }
            _ => {
                plain = true;
                text.push(letter);
            }
        }
        end = text.len();
    }
    text.truncate(end);
    text
}

/// Reads up to the closing quote. As in a shell, `\` is kept before a character that needs no escape.
fn quoted(letters: &mut Chars<'_>, text: &mut String) {
    while let Some(letter) = letters.next().filter(|&letter| letter != '"') {
        match letter {
            '\\' => match letters.next() {
                Some('\n') | None => {}
                Some(letter @ ('"' | '\\' | '`' | '$')) => text.push(letter),
                Some(letter) => text.extend(['\\', letter]),
            },
            _ => text.push(letter),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_read_as_the_unit_reads_them() {
        let text = "# note\n\nAQUIFER_CONFIG_A=\"x\\\"y\\\\z\\$\"\n AQUIFER_CONFIG_B = plain \nC='raw\\'\n; other=1\n";
        let read = variables(text);
        let expected = [("AQUIFER_CONFIG_A", "x\"y\\z$"), ("AQUIFER_CONFIG_B", "plain"), ("C", "raw\\")];
        assert_eq!(read, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    #[test]
    fn values_have_several_lines_up_to_the_closing_quote() {
        let text = "A=\"-----BEGIN KEY-----\nB=c\n-----END KEY-----\"\nC='x\n#y'\nD=one\\\ntwo \nE=\"\\n\"\nno variable\nF=";
        let expected = [
            ("A", "-----BEGIN KEY-----\nB=c\n-----END KEY-----"),
            ("C", "x\n#y"),
            ("D", "onetwo"),
            ("E", "\\n"),
            ("F", ""),
        ];
        assert_eq!(variables(text), expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    #[test]
    fn the_file_beside_the_configuration_has_the_secrets() {
        let dir = tempfile::tempdir().expect("a directory");
        let config = dir.path().join("aquifer.properties");
        fs::write(&config, "node.id=7\nstore.url=file:///s\n").expect("written");
        fs::write(dir.path().join(SECRETS), "AQUIFER_CONFIG_STORE_S3_SECRET_KEY=\"hush\"\n")
            .expect("written");
        let overrides = crate::arguments::ConfigOverrides { assignments: vec!["node.id=8".to_owned()] };
        let given = options(&Installed { config: Some(config), overrides }).expect("both can be read");
        assert_eq!(given.get("store.s3.secret.key").map(|(value, _)| value), Some("hush"));
        assert_eq!(given.get("node.id").map(|(value, _)| value), Some("8"));
    }
}
