use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use aquifer_admin::Secrets;
use aquifer_runtime::Clock;
use flate2::Compression;
use flate2::write::GzEncoder;

/// A compressed archive of text files, with secrets redacted.
pub(super) struct Archive {
    tar: tar::Builder<GzEncoder<File>>,
    /// The archive's top-level directory.
    name: String,
    secrets: Secrets,
    written_s: u64,
}

impl Archive {
    /// Creates an archive that only its owner can read.
    pub(super) fn create(path: &Path, name: String, secrets: Secrets) -> io::Result<Self> {
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        let tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        let written_s = Clock::system().wall_ms().unsigned_abs() / 1000;
        Ok(Self { tar, name, secrets, written_s })
    }

    pub(super) fn add(&mut self, name: &str, text: &str) -> io::Result<()> {
        let text = self.secrets.hide(text);
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(self.written_s);
        self.tar.append_data(&mut header, format!("{}/{name}", self.name), text.as_bytes())
    }

    pub(super) fn finish(self) -> io::Result<()> {
        let mut file = self.tar.into_inner()?.finish()?;
        file.flush()?;
        file.sync_all()
    }
}
