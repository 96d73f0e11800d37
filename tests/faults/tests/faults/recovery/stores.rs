//! The options of each kind of store, and the files of a directory store.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use aquifer_services::{Hdfs, Minio};

use super::cluster::Settings;

const BUCKET: &str = "aquifer";

pub(crate) async fn start_minio() -> Minio {
    let minio = Minio::start().await.expect("MinIO starts");
    minio.create_bucket(BUCKET);
    minio
}

/// The options for a folder in MinIO. `prefix` is `store` or `store.secondary`.
pub(crate) fn on_minio(prefix: &str, minio: &Minio, folder: &str) -> Settings {
    vec![
        (format!("{prefix}.url"), format!("s3://{BUCKET}/{folder}")),
        (format!("{prefix}.s3.endpoint"), minio.endpoint()),
        (format!("{prefix}.s3.access.key"), Minio::ACCESS_KEY.to_owned()),
        (format!("{prefix}.s3.secret.key"), Minio::ACCESS_KEY.to_owned()),
    ]
}

pub(crate) fn on_hdfs(prefix: &str, hdfs: &Hdfs, folder: &str) -> Settings {
    vec![(format!("{prefix}.url"), format!("hdfs://{}/aquifer/{folder}", hdfs.address()))]
}

pub(crate) fn in_directory(store: &Path) -> Settings {
    vec![("store.url".to_owned(), format!("file://{}", store.display()))]
}

/// All files below a directory, which a running cluster may change meanwhile.
pub(crate) fn files(dir: &Path) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { BTreeSet::from([path]) }).collect()
}

/// The data objects that contain a text, each with the position of the text.
pub(crate) fn objects_with(store: &Path, text: &str) -> Vec<(PathBuf, usize)> {
    let find = |path: PathBuf| {
        let position =
            fs::read(&path).ok()?.windows(text.len()).position(|bytes| bytes == text.as_bytes())?;
        Some((path, position))
    };
    files(&store.join("data")).into_iter().filter_map(find).collect()
}
