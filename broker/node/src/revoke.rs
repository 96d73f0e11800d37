//! `aquifer certs revoke`: adds certificates of the cluster's CA to its revocation list, `DIR/crl.pem`.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use aquifer_tls::{Revocations, pem_certificate, serial_from};
use aquifer_types::Counted;
use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, date_time_ymd};

use crate::certs::{self, LAST_YEAR};

/// Writes the list with these certificates and all earlier ones, and returns the instructions for the operator.
pub(crate) fn revoke(dir: &Path, keystores: &[PathBuf]) -> Result<String, Box<dyn Error>> {
    let (ca_path, path) = (dir.join("ca.pem"), dir.join("crl.pem"));
    let ca = pem_certificate(&ca_path).ok_or_else(|| {
        format!("found no CA in {}; use --dir with the directory of `aquifer certs`", ca_path.display())
    })?;
    let mut serials = BTreeSet::new();
    if path.exists() {
        let earlier =
            Revocations::read(&path, &[&ca]).map_err(|error| format!("{}: {error}", path.display()))?;
        serials.extend(earlier.serials().map(<[u8]>::to_vec));
    }
    for keystore in keystores {
        let name = keystore.display();
        let certificate =
            pem_certificate(keystore).ok_or_else(|| format!("cannot read a PEM certificate from {name}"))?;
        let serial = serial_from(&ca, &certificate).filter(|_| certificate != ca);
        serials.insert(
            serial.ok_or_else(|| {
                format!("{name} is not a certificate that {} has issued", ca_path.display())
            })?,
        );
    }
    #[expect(clippy::disallowed_methods, reason = "a command that no simulation runs")]
    let (now, count) = (SystemTime::now(), serials.len());
    let entry = |serial: Vec<u8>| RevokedCertParams {
        serial_number: serial.into(),
        revocation_time: now.into(),
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: now.into(),
        // The list is complete until the next revocation, so it does not expire before the certificates do.
        next_update: date_time_ymd(LAST_YEAR, 1, 1),
        crl_number: (now.duration_since(UNIX_EPOCH)?.as_millis() as u64).into(),
        issuing_distribution_point: None,
        revoked_certs: serials.into_iter().map(entry).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let staged = dir.join("crl.pem.new");
    let _ = fs::remove_file(&staged);
    certs::write(&staged, &list.signed_by(&certs::authority(dir)?.1)?.pem()?, 0o644)?;
    fs::rename(&staged, &path)?;
    Ok(format!(
        "{} lists {}.\nCopy it to every node, as the file that ssl.crl.location names. A running node reads it within 10 s.",
        path.display(),
        Counted(count, "revoked certificate")
    ))
}
