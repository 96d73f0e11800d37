//! Chains the lines of the audit log with an HMAC, and verifies such a chain.
//!
//! ```text
//!   {…the event…,"seq":8,"prev":"MAC of line 7","mac":"HMAC-SHA-256 of everything before this field"}
//! ```
//!
//! Each line can be verified alone, so a rotated file needs no predecessor.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use ring::hmac;
use serde::{Deserialize, Serialize};

const MAC_FIELD: &str = ",\"mac\":\"";
/// MACs are truncated to this many bytes.
const MAC_BYTES: usize = 16;
/// The end of a log file that is searched for its last line. No line is longer.
const TAIL_BYTES: u64 = 256 << 10;

/// The key of a chain.
#[derive(Debug, Clone)]
pub struct ChainKey(hmac::Key);

/// A line's place in its chain. The default precedes the first line.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ChainPosition {
    pub(crate) sequence: u64,
    mac: String,
}

/// The fields of a line that a verification reads.
#[derive(Deserialize)]
struct Fields {
    seq: u64,
    prev: String,
    time: String,
    event: String,
    #[serde(default)]
    action: String,
    #[serde(default)]
    times: u64,
}

impl ChainKey {
    /// From `audit.secret`.
    pub fn new(secret: &str) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()))
    }

    fn mac(&self, text: &str) -> String {
        hmac::sign(&self.0, text.as_bytes()).as_ref()[..MAC_BYTES].iter().fold(
            String::new(),
            |mut hex, byte| {
                _ = write!(hex, "{byte:02x}");
                hex
            },
        )
    }

    /// Makes a JSON object the line that follows `previous`.
    pub(crate) fn seal(&self, line: &mut String, previous: &ChainPosition) -> ChainPosition {
        let sequence = previous.sequence + 1;
        line.pop();
        _ = write!(line, ",\"seq\":{sequence},\"prev\":\"{}\"", previous.mac);
        let mac = self.mac(line);
        _ = write!(line, "{MAC_FIELD}{mac}\"}}");
        ChainPosition { sequence, mac }
    }

    /// The fields and the position of an unchanged line.
    fn open(&self, line: &str) -> Option<(Fields, ChainPosition)> {
        let (signed, mac) = line.strip_suffix("\"}")?.rsplit_once(MAC_FIELD)?;
        let fields: Fields = serde_json::from_str(line).ok().filter(|_| self.mac(signed) == mac)?;
        let position = ChainPosition { sequence: fields.seq, mac: mac.to_owned() };
        Some((fields, position))
    }

    /// The number of an unchanged line.
    pub fn sequence_of(&self, line: &str) -> Option<u64> {
        self.open(line).map(|(fields, _)| fields.seq)
    }
}

/// The end of a node's chain. A small file keeps it across restarts, because the log may be rotated while the node is stopped.
#[derive(Debug)]
pub(crate) struct Chain {
    pub(crate) key: ChainKey,
    pub(crate) last: ChainPosition,
    bookmark: PathBuf,
}

impl Chain {
    /// Continues from the bookmark, or from the log's last line if a crash has left the bookmark behind. Blocks.
    pub(crate) fn resume(key: ChainKey, bookmark: PathBuf, log: Option<&Path>) -> Self {
        let noted = fs::read_to_string(&bookmark).ok().and_then(|text| {
            let (sequence, mac) = text.trim_end().split_once(' ')?;
            let is_mac = mac.chars().all(|digit| digit.is_ascii_hexdigit());
            Some(ChainPosition { sequence: sequence.parse().ok().filter(|_| is_mac)?, mac: mac.to_owned() })
        });
        let tail = log.and_then(|path| tail(path).ok()).unwrap_or_default();
        let written = tail.lines().rev().find_map(|line| key.open(line)).map(|(_, position)| position);
        let last =
            noted.into_iter().chain(written).max_by_key(|position| position.sequence).unwrap_or_default();
        Self { key, last, bookmark }
    }

    /// Notes the last line that was written. The text has a fixed length, so one write replaces it. Blocks.
    pub(crate) fn advance(&mut self, last: ChainPosition) -> io::Result<()> {
        self.last = last;
        let file =
            File::options().create(true).write(true).truncate(false).mode(0o600).open(&self.bookmark)?;
        file.write_all_at(format!("{:020} {}\n", self.last.sequence, self.last.mac).as_bytes(), 0)
    }
}

fn tail(path: &Path) -> io::Result<String> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
    file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The result of a verification.
#[derive(Debug, Default, Serialize)]
pub struct Verification {
    /// Whether there are no problems.
    pub intact: bool,
    /// The number of unchanged lines.
    pub lines: usize,
    /// The `seq` and the time of the first of them.
    pub first: Option<(u64, String)>,
    /// The `seq` and the time of the last of them.
    pub last: Option<(u64, String)>,
    /// Changed, inserted, reordered and missing lines. The list ends after [`Verifier::MAX_PROBLEMS`] entries.
    pub problems: Vec<String>,
    /// What the node itself has reported as missing from the log.
    pub notes: Vec<String>,
}

/// Verifies the lines of one node's log, oldest first.
#[derive(Debug)]
pub struct Verifier {
    key: ChainKey,
    /// `None` at the start, and after a changed line.
    previous: Option<ChainPosition>,
    is_running: bool,
    found: Verification,
}

impl Verifier {
    /// The number of problems that are listed.
    pub const MAX_PROBLEMS: usize = 20;

    /// A verifier that has seen no line.
    pub fn new(key: ChainKey) -> Self {
        Self { key, previous: None, is_running: false, found: Verification::default() }
    }

    /// Checks the next line. `place` names it in messages.
    pub fn line(&mut self, line: &str, place: impl Fn() -> String) {
        let Some((fields, position)) = self.key.open(line) else { return self.unverified(line, place) };
        let seq = fields.seq;
        let problem = match self.previous.replace(position) {
            None => None,
            Some(previous) if seq == previous.sequence + 1 && fields.prev == previous.mac => None,
            Some(ChainPosition { sequence, .. }) if seq > sequence + 1 => {
                Some(format!("the lines with seq {} to {} are missing", sequence + 1, seq - 1))
            }
            Some(ChainPosition { sequence, .. }) => Some(format!(
                "seq {seq} does not continue the preceding line (seq {sequence}); lines were repeated or reordered, come from \
                 another node, or begin a new chain"
            )),
        };
        if let Some(problem) = problem {
            self.problem(&place(), &problem);
        }
        match (fields.event.as_str(), fields.action.as_str()) {
            ("dropped", _) => self.found.notes.push(format!("{}: the node dropped {} events", place(), fields.times)),
            ("change", crate::event::START) if std::mem::replace(&mut self.is_running, true) => self.found.notes.push(format!(
                "{}: the node started at {} without having stopped in order, so its last events are missing",
                place(),
                fields.time
            )),
            ("change", crate::event::STOP) => self.is_running = false,
            _ => self.is_running |= self.found.first.is_none() && seq > 1,
        }
        self.found.lines += 1;
        self.found.first.get_or_insert_with(|| (seq, fields.time.clone()));
        self.found.last = Some((seq, fields.time));
    }

    fn unverified(&mut self, line: &str, place: impl Fn() -> String) {
        if line.contains(MAC_FIELD) && line.ends_with('}') {
            self.problem(&place(), "the line was changed, or was written with another audit.secret");
            self.previous = None;
        } else if !line.is_empty() {
            self.problem(&place(), "the line has no MAC; it was inserted, written without audit.secret, or cut off by a crash of the host");
        }
    }

    fn problem(&mut self, place: &str, problem: &str) {
        if self.found.problems.len() < Self::MAX_PROBLEMS {
            self.found.problems.push(format!("{place}: {problem}"));
        }
    }

    /// The result. The lines must include those with the numbers `from` and `until`, because a chain cannot reveal a removed end.
    pub fn finish(mut self, from: Option<u64>, until: Option<u64>) -> Verification {
        let Some(((first, _), (last, _))) = self.found.first.clone().zip(self.found.last.clone()) else {
            self.found.problems =
                vec!["no line has a valid MAC; check the files and audit.secret".to_owned()];
            return self.found;
        };
        let early = from.filter(|from| *from < first).map(|from| (from, first - 1));
        let late = until.filter(|until| *until > last).map(|until| (last + 1, until));
        for (from, until) in early.into_iter().chain(late) {
            self.found.problems.push(format!("the lines with seq {from} to {until} are missing"));
        }
        self.found.intact = self.found.problems.is_empty();
        self.found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chained(secret: &str, actions: &[&str]) -> Vec<String> {
        let (key, mut last) = (ChainKey::new(secret), ChainPosition::default());
        let seal = |action: &&str| {
            let mut line = format!(r#"{{"time":"t","event":"change","action":"{action}"}}"#);
            last = key.seal(&mut line, &last);
            line
        };
        actions.iter().map(seal).collect()
    }

    fn verified(lines: &[&String], until: Option<u64>) -> Verification {
        let mut verifier = Verifier::new(ChainKey::new("secret"));
        lines.iter().for_each(|line| verifier.line(line, String::new));
        verifier.finish(None, until)
    }

    #[test]
    fn every_kind_of_tampering_is_reported() {
        let [a, b, c] = &chained("secret", &["a", "b", "c"])[..] else { unreachable!() };
        let (changed, foreign) = (b.replace("\"b\"", "\"x\""), chained("secret", &["x", "b"]).remove(1));
        let (forged, plain) = (chained("guess", &["a", "b"]).remove(1), r#"{"event":"change"}"#.to_owned());
        for (lines, until, problem) in [
            (&[a, &changed, c][..], None, "was changed"),
            (&[a, &forged, c], None, "was changed"),
            (&[a, c], None, "seq 2 to 2 are missing"),
            (&[b, a, c], None, "reordered"),
            (&[a, b, b, c], None, "repeated"),
            (&[a, &foreign], None, "another node"),
            (&[a, &plain, b], None, "no MAC"),
            (&[&plain, a, b], None, "no MAC"),
            (&[&plain], None, "no line has a valid MAC"),
            (&[a, b], Some(3), "seq 3 to 3 are missing"),
        ] {
            let problems = verified(lines, until).problems;
            assert!(problems.first().is_some_and(|first| first.contains(problem)), "{problem}: {problems:?}");
        }
        for intact in [&[a, b, c][..], &[b, c]] {
            assert_eq!(verified(intact, Some(3)).problems, [""; 0]);
        }
    }

    #[test]
    fn a_start_without_a_stop_is_noted() {
        let lines = chained("secret", &["Start", "Stop", "Start", "a", "Start"]);
        let found = verified(&Vec::from_iter(&lines), None);
        assert_eq!((found.problems.len(), found.notes.len()), (0, 1));
    }

    #[test]
    fn a_chain_resumes_from_the_later_of_its_bookmark_and_its_log() {
        let dir = tempfile::tempdir().expect("a directory");
        let (log, bookmark) = (dir.path().join("log"), dir.path().join("bookmark"));
        let resume = || Chain::resume(ChainKey::new("secret"), bookmark.clone(), Some(&log));
        fs::write(&log, chained("secret", &["a"]).join("\n")).expect("written");
        let mut chain = resume();
        chain.advance(chain.last.clone()).expect("written");
        fs::write(&log, "").expect("rotated");
        assert_eq!((resume().last.sequence, resume().last), (1, chain.last));
        fs::write(&log, chained("secret", &["a", "b"]).join("\n")).expect("written");
        assert_eq!(resume().last.sequence, 2);
    }
}
