use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

/// The socket of the systemd journal.
const JOURNAL: &str = "/run/systemd/journal/socket";
/// Finds the lines in the journal: `journalctl -t aquifer-audit`.
const IDENTIFIER: &str = "aquifer-audit";

/// The destination of audit lines. Its methods block.
#[derive(Debug)]
pub(crate) enum Target {
    File(LogFile),
    Journal { socket: UnixDatagram, path: PathBuf },
}

/// A log file that another program, such as logrotate, may rename at any time.
#[derive(Debug)]
pub(crate) struct LogFile {
    path: PathBuf,
    open: Option<File>,
    /// The last line is incomplete, so the next write must begin a new line.
    torn: bool,
}

impl Target {
    /// The journal of this machine.
    pub(crate) fn journal() -> io::Result<Self> {
        Self::journal_at(Path::new(JOURNAL))
    }

    fn journal_at(path: &Path) -> io::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        // Checks that the journal is listening.
        socket.connect(path)?;
        Ok(Self::Journal { socket: UnixDatagram::unbound()?, path: path.to_owned() })
    }

    /// Opens the file at `path`, and creates it if necessary.
    pub(crate) fn file(path: PathBuf) -> io::Result<Self> {
        let open = Some(open(&path)?);
        Ok(Self::File(LogFile { torn: is_torn(&path), path, open }))
    }

    /// Waits until the written lines are on the disk.
    pub(crate) fn sync(&self) -> io::Result<()> {
        match self {
            Self::File(LogFile { open: Some(file), .. }) if file.metadata()?.is_file() => file.sync_data(),
            _ => Ok(()),
        }
    }

    /// Writes lines, which must not include their line breaks.
    ///
    /// # Errors
    /// The number of unwritten lines, and the cause.
    pub(crate) fn write(&mut self, lines: &[String]) -> Result<(), (usize, io::Error)> {
        match self {
            Self::File(file) => file.write(lines),
            Self::Journal { socket, path } => {
                for (written, line) in lines.iter().enumerate() {
                    // 5 is "notice".
                    let entry = format!("SYSLOG_IDENTIFIER={IDENTIFIER}\nPRIORITY=5\nMESSAGE={line}\n");
                    // The journal may have been restarted meanwhile: its socket is looked up each time.
                    socket
                        .send_to(entry.as_bytes(), &*path)
                        .map_err(|error| (lines.len() - written, error))?;
                }
                Ok(())
            }
        }
    }
}

impl LogFile {
    fn write(&mut self, lines: &[String]) -> Result<(), (usize, io::Error)> {
        if !self.open.as_ref().is_some_and(|file| self.is_at_its_place(file)) {
            self.open = Some(open(&self.path).map_err(|error| (lines.len(), error))?);
            self.torn = false;
        }
        let Some(file) = &mut self.open else { return Ok(()) };
        let mut text = if self.torn { "\n".to_owned() } else { String::new() };
        for line in lines {
            text.push_str(line);
            text.push('\n');
        }
        let mut rest = text.as_bytes();
        while !rest.is_empty() {
            let error = match file.write(rest) {
                Ok(0) => io::ErrorKind::WriteZero.into(),
                Ok(written) => {
                    rest = &rest[written..];
                    continue;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => error,
            };
            // A part of a line would look like tampering, so it is removed if possible.
            let written = &text.as_bytes()[..text.len() - rest.len()];
            let part = written.iter().rev().take_while(|byte| **byte != b'\n').count() as u64;
            let removed = || file.set_len(file.metadata()?.len().saturating_sub(part));
            self.torn = (self.torn && written.is_empty()) || (part > 0 && removed().is_err());
            // Complete lines must not be written again.
            let unwritten = rest.iter().filter(|byte| **byte == b'\n').count();
            return Err((unwritten.min(lines.len()), error));
        }
        self.torn = false;
        Ok(())
    }

    /// Whether the path still leads to this file.
    fn is_at_its_place(&self, file: &File) -> bool {
        let same =
            |at: std::fs::Metadata, open: std::fs::Metadata| (at.dev(), at.ino()) == (open.dev(), open.ino());
        self.path.metadata().is_ok_and(|at| file.metadata().is_ok_and(|open| same(at, open)))
    }
}

/// Whether a crash has cut off the last line of a file.
fn is_torn(path: &Path) -> bool {
    let Some(last) = path.metadata().ok().and_then(|found| found.len().checked_sub(1)) else { return false };
    let mut byte = [0];
    File::open(path).and_then(|file| file.read_exact_at(&mut byte, last)).is_ok() && byte != *b"\n"
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o640).open(path)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn lines(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn a_rotated_file_is_created_again() {
        let dir = tempfile::tempdir().expect("a directory");
        let (path, moved) = (dir.path().join("audit.log"), dir.path().join("audit.log.1"));
        let mut target = Target::file(path.clone()).expect("made");
        target.write(&lines(&["one", "two"])).expect("written");
        fs::rename(&path, &moved).expect("moved");
        target.write(&lines(&["three"])).expect("written");
        assert_eq!(fs::read_to_string(moved).expect("there"), "one\ntwo\n");
        assert_eq!(fs::read_to_string(path).expect("there"), "three\n");
    }

    #[test]
    fn a_torn_line_is_terminated_before_the_next_line() {
        let mut target = Target::file("/dev/full".into()).expect("opens");
        let (lost, error) = target.write(&lines(&["one", "two"])).expect_err("the disk is full");
        assert_eq!((lost, error.kind()), (2, io::ErrorKind::StorageFull));

        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(&file, "one\ntw").expect("written");
        Target::file(file.path().to_owned()).expect("opens").write(&lines(&["three"])).expect("written");
        assert_eq!(fs::read_to_string(&file).expect("there"), "one\ntw\nthree\n");
    }

    #[test]
    fn the_journal_gets_an_entry_for_each_line() {
        // `TMPDIR` may be too long for the address of a socket.
        let dir = tempfile::tempdir_in("/tmp").expect("a directory");
        let path = dir.path().join("socket");
        assert!(Target::journal_at(&path).is_err(), "nobody listens");
        let journal = UnixDatagram::bind(&path).expect("bound");
        let mut target = Target::journal_at(&path).expect("somebody listens");
        target.write(&lines(&["{}", "{\"a\":1}"])).expect("taken");
        let mut bytes = [0; 200];
        for line in ["{}", "{\"a\":1}"] {
            let length = journal.recv(&mut bytes).expect("an entry");
            let entry = String::from_utf8_lossy(&bytes[..length]);
            assert_eq!(entry, format!("SYSLOG_IDENTIFIER=aquifer-audit\nPRIORITY=5\nMESSAGE={line}\n"));
        }
    }
}
