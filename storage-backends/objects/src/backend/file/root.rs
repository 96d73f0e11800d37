//! Detects that a store's directory has been replaced or unmounted.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use parking_lot::Mutex;

use crate::error::{AttemptError, ErrorKind};

/// A store's directory. An unmounted volume leaves an empty or missing directory, where writes would not
/// reach the volume and existing objects would appear lost.
#[derive(Debug)]
pub(super) struct Root {
    path: PathBuf,
    /// Device and inode when it was last known to be the store's.
    known: Mutex<(u64, u64)>,
}

impl Root {
    /// Records `path` as the store's directory.
    pub(super) fn open(path: PathBuf) -> io::Result<Self> {
        let known = Mutex::new(identity(&path)?);
        Ok(Self { path, known })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Fails if the directory has been replaced. A different directory is accepted if it is not empty, as
    /// after a remount.
    pub(super) fn check(&self) -> Result<(), AttemptError> {
        let is_there = || {
            let found = identity(&self.path)?;
            let mut known = self.known.lock();
            if *known != found && fs::read_dir(&self.path)?.next().is_some() {
                *known = found;
            }
            Ok::<_, io::Error>(*known == found)
        };
        let reason = match is_there() {
            Ok(true) => return Ok(()),
            Ok(false) => "the directory is empty and is not the one that was opened at startup".to_owned(),
            Err(error) => error.to_string(),
        };
        let path = self.path.display();
        Err(AttemptError::none(
            ErrorKind::Unavailable,
            format!("check that the volume is mounted at {path}: {reason}"),
        ))
    }
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    let metadata = fs::metadata(path)?;
    Ok((metadata.dev(), metadata.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_not_taken_for_the_volume_that_was_mounted_there() {
        let around = tempfile::tempdir().unwrap();
        let (here, elsewhere) = (around.path().join("store"), around.path().join("elsewhere"));
        fs::create_dir(&here).unwrap();
        let root = Root::open(here.clone()).unwrap();
        root.check().unwrap();
        fs::rename(&here, &elsewhere).unwrap();
        assert_eq!(root.check().unwrap_err().kind, ErrorKind::Unavailable);
        fs::create_dir(&here).unwrap();
        assert_eq!(root.check().unwrap_err().kind, ErrorKind::Unavailable);
        fs::write(here.join("cluster"), "").unwrap();
        root.check().unwrap();
    }
}
