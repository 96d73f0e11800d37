use std::fs;
use std::path::{Path, PathBuf};

use aquifer_services::PrivateCa;

use crate::BenchError;

/// Generates the broker's TLS key. All systems use the same key type and file format.
pub(super) fn make(directory: &Path) -> Result<(), BenchError> {
    let keys = PrivateCa::new();
    let written = fs::create_dir_all(directory)
        .and_then(|()| fs::write(keystore(directory), keys.key + &keys.certificate))
        .and_then(|()| fs::write(authority(directory), keys.ca));
    written.map_err(BenchError::io(format!("write keys to {}", directory.display())))
}

/// PEM with the key and its certificate.
pub(super) fn keystore(directory: &Path) -> PathBuf {
    directory.join("keystore.pem")
}

/// The PEM file with the CA certificate that clients trust.
pub(super) fn authority(directory: &Path) -> PathBuf {
    directory.join("authority.pem")
}
