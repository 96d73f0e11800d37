//! Protects the node's files, which hold records and credentials, from the machine's other users.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use aquifer_settings::Settings;
use rustix::fs::Mode;
use rustix::process::umask;
use url::Url;

/// Makes all files that this process and its children create private, including those that libraries create.
///
/// A umask that already excludes other users stays: with 027 or 007 the operator shares the files with a group.
pub fn create_private() {
    let inherited = umask(Mode::RWXG | Mode::RWXO);
    if inherited.contains(Mode::RWXO) {
        umask(inherited);
    }
}

/// A warning for each data directory that holds files which every user of the machine can read.
pub fn warnings(settings: &Settings) -> Vec<String> {
    let storage = settings.storage.as_ref();
    let directory =
        |url: &str| Url::parse(url).ok().filter(|url| url.scheme() == "file")?.to_file_path().ok();
    let directories: [(&str, Option<PathBuf>); 4] = [
        ("metadata.dir", Some(settings.metadata_dir.clone())),
        ("wal.dir", storage.map(|storage| storage.wal_dir.clone())),
        ("store.url", storage.and_then(|storage| directory(&storage.url))),
        ("store.secondary.url", storage.and_then(|storage| directory(&storage.secondary.as_ref()?.url))),
    ];
    let exposed = directories.into_iter().filter_map(|(option, directory)| {
        let directory = directory?.canonicalize().ok().filter(|directory| is_exposed(directory))?;
        let shown = directory.display();
        Some(format!(
            "every user of this machine can read files in {shown} ({option}); run: chmod -R o= {shown}"
        ))
    });
    exposed.collect()
}

/// Checks only the top level, because a store may have millions of files.
fn is_exposed(directory: &Path) -> bool {
    const ENTRIES: usize = 64;
    let others_may = |path: &Path, bit: Mode| {
        fs::metadata(path)
            .is_ok_and(|metadata| Mode::from_raw_mode(metadata.permissions().mode()).contains(bit))
    };
    let mut entries = fs::read_dir(directory).into_iter().flatten().flatten().take(ENTRIES);
    directory.ancestors().all(|path| others_may(path, Mode::XOTH))
        && entries.any(|entry| others_may(&entry.path(), Mode::ROTH))
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;

    use super::*;

    #[test]
    fn a_readable_file_counts_only_if_its_directory_can_be_entered() {
        let directory = tempfile::tempdir_in("/tmp").expect("a directory");
        let file = directory.path().join("log");
        fs::write(&file, "records").expect("written");
        for (of_directory, of_file, expected) in
            [(0o755, 0o644, true), (0o750, 0o644, false), (0o755, 0o640, false)]
        {
            fs::set_permissions(directory.path(), Permissions::from_mode(of_directory)).expect("it is ours");
            fs::set_permissions(&file, Permissions::from_mode(of_file)).expect("it is ours");
            assert_eq!(is_exposed(directory.path()), expected, "{of_directory:o} {of_file:o}");
        }
    }
}
