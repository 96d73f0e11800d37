//! Reloads certificates whose files change, and warns of those that expire.

use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::blocking;
use tokio::time::{Instant, sleep};
use tracing::{error, warn};

use crate::ValidityProblem;

/// How often files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How often a certificate that expires soon, or has expired, is logged.
const WARNING_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The certificates of a port.
pub trait Renewable: Send + Sync + 'static {
    /// Reloads them if their source has changed, logs the outcome, and returns whether new ones are in use. Blocks.
    fn renew(&self) -> bool;

    /// A current or imminent problem with the validity period of the port's certificate.
    fn expiry_concern(&self) -> Option<ValidityProblem>;
}

/// Runs until it is dropped.
pub async fn keep_current(certificates: Arc<impl Renewable>) {
    let mut warned: Option<Instant> = None;
    loop {
        if warned.is_none_or(|warned| warned.elapsed() >= WARNING_INTERVAL) {
            match certificates.expiry_concern() {
                Some(concern @ ValidityProblem::ExpiresSoon { .. }) => warn!("{concern}"),
                Some(concern) => error!("{concern}"),
                None => {}
            }
            warned = Some(Instant::now());
        }
        sleep(POLL_INTERVAL).await;
        let certificates = certificates.clone();
        match blocking(move || certificates.renew()).await {
            Ok(true) => warned = None,
            Ok(false) => {}
            Err(error) => warn!("could not check the TLS certificates for changes: {error}"),
        }
    }
}
