//! The checks around the opening of a WAL that may be the only copy of its records.

use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_wal::{Opened, WalConfig};
use tokio::time::timeout;
use tracing::error;

use crate::Result;
use crate::config::WalMode;
use crate::start::BrokerDeps;

/// How long a standalone node may take to apply its own metadata log.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(60);

/// The configuration with which the WAL is opened.
pub(crate) async fn wal_config(
    deps: &BrokerDeps,
    metadata: &MetadataClient,
    disposable: bool,
) -> Result<WalConfig> {
    let BrokerDeps { config, port, .. } = deps;
    let is_local = config.mode == WalMode::Local;
    match port {
        Some(_) if is_local => metadata.wait_until_current().await,
        Some(_) => {}
        None => timeout(CATCH_UP_LIMIT, metadata.wait_until_current()).await.map_err(|_| {
            format!("the metadata was not loaded within {CATCH_UP_LIMIT:?}; check the disk and the free space of metadata.dir")
        })?,
    }
    let image = metadata.image();
    // A graceful shutdown uploads all records, and releases the segments.
    let disposable = disposable || (is_local && image.segments_of(config.node).next().is_none());
    Ok(aquifer_stream::wal_config(&image, config.node, WalConfig { disposable, ..config.wal.clone() }))
}

/// Refuses metadata that is older than the WAL, and reports damage that has not prevented the opening.
pub(crate) fn check(deps: &BrokerDeps, metadata: &MetadataClient, wal: &mut Opened) -> Result<()> {
    if deps.config.mode == WalMode::Local {
        aquifer_stream::check_metadata_age(&metadata.image(), wal, deps.config.wal.accept_loss)?;
    }
    if let Some(finding) = &wal.damage {
        error!(
            finding,
            "starting with a damaged WAL, because the damaged part is not needed or its loss was accepted; check the disk of wal.dir"
        );
    }
    Ok(())
}
