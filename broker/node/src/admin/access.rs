//! `aquifer access`: users and ACLs from a file, through a running node.

use std::error::Error;
use std::fs::File;
use std::io::{self, Read as _, stdin};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use aquifer_admin::{AccessSpec, AdminClient, Changes, MAX_BODY_BYTES, routes};
use aquifer_cli::{OutputFormat, show, warn, without_bom};

use crate::admin::{print_result, socket};
use crate::arguments::{AccessCommand, Apply};

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
enum FileError {
    #[error("{path}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path} is larger than {MAX_BODY_BYTES} bytes; split it and apply the parts one after another")]
    Long { path: PathBuf },
    #[error("{path}: {reason}")]
    Wrong { path: PathBuf, reason: String },
}

/// Runs a subcommand of `aquifer access`.
pub(crate) async fn run(command: &AccessCommand) -> Result<ExitCode, Box<dyn Error>> {
    let AccessCommand::Apply(Apply { file, dry_run, format, admin }) = command;
    let bytes = read(file)?;
    // Validate the file locally, so that an error can name it.
    AccessSpec::read(&bytes).map_err(|reason| FileError::Wrong { path: file.clone(), reason })?;
    let route = if *dry_run { routes::PREVIEW_ACCESS } else { routes::APPLY_ACCESS };
    let client = AdminClient::new(socket(admin)?);
    let changes: Changes = client.send(route, bytes).await?;
    if matches!(format, OutputFormat::Text) {
        changes.warnings.iter().for_each(|warning| warn(warning));
    }
    match (changes.changes.as_slice(), *format) {
        ([], OutputFormat::Text) => show("no changes"),
        (all, _) => {
            let preview = if *dry_run { "\ndry run: nothing was changed" } else { "" };
            print_result(*format, &changes, &(all.join("\n") + preview));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn read(path: &Path) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    let most = MAX_BODY_BYTES as u64 + 1;
    let read = match path.to_str() {
        Some("-") => stdin().lock().take(most).read_to_end(&mut bytes),
        _ => File::open(path).and_then(|file| file.take(most).read_to_end(&mut bytes)),
    };
    read.map_err(|source| FileError::Read { path: path.to_owned(), source })?;
    match bytes.len() <= MAX_BODY_BYTES {
        true => without_bom(&bytes)
            .map(<[u8]>::to_vec)
            .map_err(|reason| FileError::Wrong { path: path.to_owned(), reason: reason.to_owned() }),
        false => Err(FileError::Long { path: path.to_owned() }),
    }
}
