//! `aquifer link import-users`: reads SCRAM credentials from a Kafka cluster's files.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use aquifer_admin::{ImportRequest, routes};
use aquifer_cli::without_bom;
use aquifer_link::tools::ScramExport;
use serde_json::json;

use super::{Result, warn};
use crate::arguments::AdminArgs;

/// A request must stay below the size limit of the admin API.
const CREDENTIALS_PER_REQUEST: usize = 500;

pub(super) async fn import(path: &Path, replace: bool, admin: &AdminArgs) -> Result<ExitCode> {
    let mut export = ScramExport::default();
    let read =
        if path.is_dir() { read_metadata(path, &mut export) } else { read_description(path, &mut export) };
    read.map_err(|error| format!("{}: {error}", path.display()))?;
    let users = export.into_users();
    if users.is_empty() {
        return Err(format!(
            "{} contains no SCRAM credentials; see `aquifer link import-users --help`",
            path.display()
        )
        .into());
    }
    let (client, mut kept) = (admin.client()?, BTreeSet::<String>::new());
    for users in users.chunks(CREDENTIALS_PER_REQUEST) {
        let body = serde_json::to_vec(&ImportRequest { users: users.to_vec(), replace })?;
        kept.extend(client.send::<Vec<String>>(routes::IMPORT_USERS, body).await?);
    }
    for user in &kept {
        warn(&format!(
            "user '{user}' keeps the credentials that this cluster has; add --replace to replace them"
        ));
    }
    let imported: BTreeSet<_> =
        users.iter().map(|it| &it.user).filter(|user| !kept.contains(*user)).collect();
    admin.print(
        &json!({ "imported": imported, "kept": kept }),
        &format!("imported {} user(s)", imported.len()),
    );
    Ok(ExitCode::SUCCESS)
}

fn read_description(path: &Path, export: &mut ScramExport) -> Result<()> {
    let bytes = fs::read(path)?;
    let text = std::str::from_utf8(without_bom(&bytes)?)
        .map_err(|_| "the file is not text; for a metadata log, name its directory")?;
    export.read_description(text)?;
    if !text.ends_with(['\n', '\r']) {
        warn(&format!(
            "{} does not end with a line break, so it may be truncated; check the number of users",
            path.display()
        ));
    }
    Ok(())
}

/// Applies the newest snapshot, and the log after it. The name of each file begins with an offset.
fn read_metadata(directory: &Path, export: &mut ScramExport) -> Result<()> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        files.extend(
            name.split(['-', '.'])
                .next()
                .and_then(|offset| offset.parse::<i64>().ok())
                .map(|at| (at, path.clone())),
        );
    }
    files.sort();
    let with_extension = |wanted: &str| {
        Vec::<&(i64, PathBuf)>::from_iter(
            files.iter().filter(|(_, path)| path.extension().is_some_and(|it| it == wanted)),
        )
    };
    let (snapshot, segments) = (with_extension("checkpoint").pop(), with_extension("log"));
    let from = snapshot.map_or(0, |(end, _)| *end);
    let Some(first) = segments.iter().rposition(|(start, _)| *start <= from) else {
        return Err(
            "the directory has no complete metadata log; name a controller's __cluster_metadata-0".into()
        );
    };
    let snapshot = snapshot.map(|(_, path)| (path, 0));
    for (path, from) in snapshot.into_iter().chain(segments[first..].iter().map(|(_, path)| (path, from))) {
        let is_complete = export
            .read_metadata(fs::read(path)?.into(), from)
            .map_err(|reason| format!("{}: {reason}", path.display()))?;
        if !is_complete {
            let problem = format!(
                "{} ends within a batch, so credentials may be missing; copy it again",
                path.display()
            );
            // A running controller may have been appending to its last segment.
            if segments.last().is_some_and(|(_, last)| last != path) {
                return Err(problem.into());
            }
            warn(&problem);
        }
    }
    Ok(())
}
