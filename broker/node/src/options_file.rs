//! The options of a node that a quickstart starts, as a file for `serve`, `doctor`, `bundle` and `node`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use aquifer_properties::escape;
use aquifer_settings::{Origin, RawConfig, is_secret};

/// Its name, as in Kafka.
pub(crate) const NAME: &str = "server.properties";
/// The node's log, beside it.
pub(crate) const LOG: &str = "log";

/// The file cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write {path}: {reason}", path = path.display())]
pub(crate) struct Unwritten {
    path: PathBuf,
    reason: String,
}

/// What was given, but for secrets in the environment: they stay there.
pub(crate) fn options(given: &RawConfig) -> BTreeMap<String, String> {
    let stays = |name: &str, origin: &Origin| is_secret(name) && matches!(origin, Origin::Environment(_));
    let given = given.all().filter(|(name, _, origin)| !stays(name, origin));
    given.map(|(name, value, _)| (name.to_owned(), value.to_owned())).collect()
}

/// Writes it whole or not at all. Only its owner can read it: it may hold secrets.
pub(crate) fn write(path: &Path, options: &BTreeMap<String, String>) -> Result<(), Unwritten> {
    let staged = path.with_extension("properties.new");
    let written = || {
        let mut text = "# Written by `aquifer quickstart` at each of its starts.\n".to_owned();
        text.extend(options.iter().map(|(name, value)| format!("{name}={}\n", escape(value))));
        let mut file = File::options().create(true).truncate(true).write(true).mode(0o600).open(&staged)?;
        file.write_all(text.as_bytes())?;
        fs::rename(&staged, path)
    };
    written().map_err(|error| Unwritten { path: path.to_owned(), reason: error.to_string() })
}
