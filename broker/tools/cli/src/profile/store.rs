//! The files of a user's profiles.
//!
//! ```text
//!   $XDG_CONFIG_HOME/aquifer/profiles/NAME.properties     a client properties file
//!   $XDG_CONFIG_HOME/aquifer/profiles/current             the name of the current profile
//! ```

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

const EXTENSION: &str = ".properties";
const CURRENT: &str = "current";
const MAX_NAME_BYTES: usize = 64;
/// An existing name is suggested if it differs from the requested one in at most this many characters.
const MAX_TYPOS: usize = 2;

/// The directory of the profiles; `None` if the user has no home directory.
pub(crate) struct ProfileStore(pub(super) Option<PathBuf>);

impl ProfileStore {
    pub(crate) fn of_user() -> Self {
        // The XDG specification ignores relative paths.
        let absolute = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let base = absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute("HOME")?.join(".config")));
        Self(base.map(|base| base.join("aquifer/profiles")))
    }

    fn directory(&self) -> Result<&Path, String> {
        self.0
            .as_deref()
            .ok_or_else(|| "cannot locate the profiles; set $HOME or $XDG_CONFIG_HOME".to_owned())
    }

    /// The path of a profile that may not exist.
    pub(super) fn path(&self, name: &str) -> Result<PathBuf, String> {
        if !is_name(name) {
            return Err(format!(
                "'{name}' is not a valid profile name; use up to {MAX_NAME_BYTES} letters, digits, '.', '_' and '-', and start \
                 with a letter or a digit"
            ));
        }
        Ok(self.directory()?.join(format!("{name}{EXTENSION}")))
    }

    /// The path of an existing profile.
    pub(super) fn find(&self, name: &str) -> Result<PathBuf, String> {
        let path = self.path(name)?;
        if path.try_exists().map_err(|error| failed("read", &path, &error))? {
            return Ok(path);
        }
        let names = self.names()?;
        let distance =
            |known: &&String| strsim::damerau_levenshtein(&known.to_lowercase(), &name.to_lowercase());
        let advice = match names.iter().min_by_key(distance) {
            Some(known) if distance(&known) <= MAX_TYPOS => format!("did you mean '{known}'?"),
            Some(_) => "`aquifer profile list` shows the existing profiles".to_owned(),
            None => "create it with `aquifer profile create`".to_owned(),
        };
        Err(format!("profile '{name}' does not exist; {advice}"))
    }

    /// The names of all profiles, sorted.
    pub(super) fn names(&self) -> Result<Vec<String>, String> {
        let directory = self.directory()?;
        let entries = match fs::read_dir(directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| failed("read", directory, &error))?,
        };
        let name =
            |entry: fs::DirEntry| Some(entry.file_name().to_str()?.strip_suffix(EXTENSION)?.to_owned());
        let mut names: Vec<_> = entries.flatten().filter_map(name).filter(|name| is_name(name)).collect();
        names.sort();
        Ok(names)
    }

    /// The name that `aquifer profile use` has stored.
    pub(super) fn current(&self) -> Result<Option<String>, String> {
        let Some(directory) = &self.0 else { return Ok(None) };
        let path = directory.join(CURRENT);
        match fs::read_to_string(&path) {
            Ok(text) => Ok(Some(text.trim().to_owned()).filter(|name| !name.is_empty())),
            // A service account often inherits a `$HOME` that it cannot enter, and has no profiles there.
            Err(error) if error.kind() == ErrorKind::NotFound || !directory.is_dir() => Ok(None),
            Err(error) => Err(failed("read", &path, &error)),
        }
    }

    pub(super) fn set_current(&self, name: Option<&str>) -> Result<(), String> {
        self.write(&self.directory()?.join(CURRENT), &format!("{}\n", name.unwrap_or_default()))
    }

    /// Replaces a file atomically. Only the user can read it.
    pub(super) fn write(&self, path: &Path, text: &str) -> Result<(), String> {
        let directory = self.directory()?;
        let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
        created.map_err(|error| failed("create", directory, &error))?;
        let temporary = directory.join(format!(".{}.tmp", std::process::id()));
        let written = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary).and_then(
            |mut file| {
                file.write_all(text.as_bytes())?;
                file.sync_all()?;
                fs::rename(&temporary, path)
            },
        );
        written.map_err(|error| {
            let _ = fs::remove_file(&temporary);
            failed("write", path, &error)
        })
    }
}

fn is_name(name: &str) -> bool {
    name.len() <= MAX_NAME_BYTES
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

pub(super) fn failed(action: &str, path: &Path, error: &io::Error) -> String {
    format!("cannot {action} {}: {error}", path.display())
}
