use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::SystemTime;

/// Distinguishes a file from the one that replaced it, without reading either.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileVersion {
    modified: Option<SystemTime>,
    inode: u64,
    bytes: u64,
}

impl FileVersion {
    /// The present version; `None` if the file is inaccessible. Blocks.
    pub fn of(path: &Path) -> Option<Self> {
        let file = std::fs::metadata(path).ok()?;
        Some(Self { modified: file.modified().ok(), inode: file.ino(), bytes: file.len() })
    }
}
