//! `aquifer audit verify`, which checks the chain of a node's audit log.

use std::error::Error;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use aquifer_audit::{ChainKey, Verification, Verifier};
use aquifer_cli::OutputFormat;
use aquifer_types::Counted;
use clap::{Args, Subcommand};

use crate::admin::print_result;

/// The exit code if the log is not intact.
const TAMPERED: u8 = 3;
/// The variable that also gives the node its `audit.secret`.
const SECRET_VARIABLE: &str = "AQUIFER_CONFIG_AUDIT_SECRET";
/// The first bytes of a file that gzip has compressed.
const GZIP: [u8; 2] = [0x1f, 0x8b];
/// Those of bzip2, xz and Zstandard.
const OTHER_COMPRESSIONS: [&[u8]; 3] = [b"BZh", b"\xfd7zXZ", b"\x28\xb5\x2f\xfd"];

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// Check that no line of a node's audit log was changed, inserted or removed.
    ///
    /// It needs the node's `audit.secret`, and no running node. Exits with 3 if the log is not intact.
    Verify(Verify),
}

#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// The current and the rotated files of one node, in any order, or `-` for standard input.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// A file that contains only `audit.secret`, or the node's `secrets.env`. By default, the secret is read from the variable `AQUIFER_CONFIG_AUDIT_SECRET`.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// The `seq` of a line that the log must still have at its beginning, such as the last line of the previous verification.
    #[arg(long, value_name = "SEQ")]
    from: Option<u64>,
    /// The `seq` that the log must have reached, from the metric `aquifer_audit_sequence`.
    #[arg(long, value_name = "SEQ")]
    until: Option<u64>,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    format: OutputFormat,
}

pub(crate) fn run(AuditCommand::Verify(arguments): &AuditCommand) -> Result<ExitCode, Box<dyn Error>> {
    let secret = match &arguments.secret_file {
        Some(path) => std::fs::read_to_string(path).map_err(unreadable(path))?,
        None => std::env::var(SECRET_VARIABLE).map_err(|_| {
            format!("the node's audit.secret is required; use --secret-file, or set {SECRET_VARIABLE}")
        })?,
    };
    let assigned = secret.lines().find_map(|line| line.strip_prefix(SECRET_VARIABLE)?.strip_prefix('='));
    let key = ChainKey::new(assigned.map_or(secret.trim(), |value| value.trim().trim_matches(['"', '\''])));
    let mut files = Vec::new();
    for path in &arguments.files {
        let first = || Ok(lines(path)?.map_while(Result::ok).find_map(|line| key.sequence_of(&line)));
        let first: io::Result<_> = if is_stdin(path) { Ok(None) } else { first() };
        files.push((first.map_err(unreadable(path))?, path));
    }
    files.sort();
    let mut verifier = Verifier::new(key);
    for (_, path) in files {
        for (number, line) in (1_u64..).zip(lines(path).map_err(unreadable(path))?) {
            verifier.line(&line.map_err(unreadable(path))?, || format!("{}:{number}", path.display()));
        }
    }
    let found = verifier.finish(arguments.from, arguments.until);
    print_result(arguments.format, &found, &text(&found, arguments));
    Ok(if found.intact { ExitCode::SUCCESS } else { ExitCode::from(TAMPERED) })
}

fn is_stdin(path: &Path) -> bool {
    path == Path::new("-")
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("cannot read {}: {error}", path.display())
}

fn lines(path: &Path) -> io::Result<impl Iterator<Item = io::Result<String>>> {
    let mut reader: Box<dyn BufRead> = if is_stdin(path) {
        Box::new(io::stdin().lock())
    } else {
        Box::new(BufReader::new(File::open(path)?))
    };
    let start = reader.fill_buf()?;
    if OTHER_COMPRESSIONS.iter().any(|magic| start.starts_with(magic)) {
        return Err(io::Error::other("only gzip is supported; decompress the file first"));
    }
    if start.starts_with(&GZIP) {
        reader = Box::new(BufReader::new(flate2::bufread::MultiGzDecoder::new(reader)));
    }
    Ok(reader.split(b'\n').map(|line| Ok(String::from_utf8_lossy(&line?).into_owned())))
}

fn text(found: &Verification, arguments: &Verify) -> String {
    let mut lines: Vec<_> = found.problems.iter().map(|problem| format!("NOT INTACT: {problem}")).collect();
    lines.extend(found.notes.iter().map(|note| format!("note: {note}")));
    if let Some(((first, from), (last, until))) = found.first.as_ref().zip(found.last.as_ref()) {
        let verdict = if found.intact { "intact" } else { "unchanged" };
        lines.push(format!(
            "{verdict}: {}, from seq {first} ({from}) to seq {last} ({until})",
            Counted(found.lines, "line")
        ));
        if arguments.from.is_none() && *first > 1 {
            lines.push(format!(
                "not checked: the lines before seq {first} are missing or were rotated away; use --from"
            ));
        }
        if arguments.until.is_none() {
            lines.push("not checked: lines after the last one may have been removed; use --until".to_owned());
        }
    }
    lines.join("\n")
}
