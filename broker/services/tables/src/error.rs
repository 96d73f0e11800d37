//! The errors of tables.

use aquifer_client::ProposeError;
use aquifer_iceberg::FormatError;
use aquifer_objects::{ErrorKind, StoreError};

/// Why a turn or an operation has failed. An owner retries after every error.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    /// A request to the warehouse has failed.
    #[error("the warehouse (table.store.url) has failed: {0}")]
    Warehouse(#[from] StoreError),
    /// The quorum is unavailable, or has rejected a change.
    #[error(transparent)]
    Metadata(#[from] ProposeError),
    /// A library could not encode a file.
    #[error("could not write a file of the table: {0}")]
    Encoding(#[from] FormatError),
    /// A file of the table is missing or cannot be decoded.
    #[error(
        "cannot read {url}: {reason}; restore the file, or build the table again from the topic's records with \
         `aquifer table drop --keep-files`"
    )]
    Damaged {
        /// The file.
        url: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The warehouse has a version that this cluster has not committed.
    #[error(
        "another program or cluster has written {0}; stop it, give readers only read access, and run `aquifer table resume`, which \
         discards its changes"
    )]
    Foreign(String),
    /// The table has changed during the turn, usually because its former owner has completed a commit.
    #[error("the table has changed during a commit")]
    Superseded,
    /// Any other reason, with its remedy.
    #[error("{0}")]
    Other(String),
}

impl TableError {
    /// A missing file is damage, unlike the other failures of a read.
    pub(crate) fn of_read(url: String, error: StoreError) -> Self {
        match error.kind {
            ErrorKind::NotFound | ErrorKind::Truncated => {
                Self::Damaged { url, reason: "it is missing or truncated".to_owned() }
            }
            _ => error.into(),
        }
    }
}

impl From<String> for TableError {
    fn from(reason: String) -> Self {
        Self::Other(reason)
    }
}

pub(crate) type Result<T, E = TableError> = std::result::Result<T, E>;
