//! `aquifer store probe`

use std::path::Path;
use std::time::Duration;

use aquifer_cli::{Outcome, show};
use aquifer_daemon::{logging, runtime};
use aquifer_runtime::{Clock, Random};
use aquifer_settings::store_options;

use crate::arguments::ConfigOverrides;
use crate::configuration::given;
use crate::executor::block_on;

/// Shorter than a node's retry time, because an operator is waiting for the result.
const PROBE_RETRIES: Duration = Duration::from_secs(20);

/// The store lacks a capability that Aquifer requires. This is an error, because scripts check the exit code.
#[derive(Debug, thiserror::Error)]
#[error("Aquifer cannot use the object store at {url}: see the lines marked FAILS")]
struct UnusableStore {
    url: String,
}

pub(crate) fn run(url: &str, config: Option<&Path>, overrides: &ConfigOverrides) -> Outcome {
    // The report shows the retries, so their warnings are not logged.
    logging::start("error");
    let mut options = store_options(&given(config, overrides)?, url)?;
    options.retry.within = options.retry.within.min(PROBE_RETRIES);
    block_on(&runtime()?, async {
        let store = aquifer_objects::open(url, &options, Clock::system(), Random::from_os()).await?;
        let report = aquifer_objects::probe(&store).await;
        show(&report.to_string());
        if report.usable() {
            Ok(())
        } else {
            Err(UnusableStore { url: aquifer_options::redact_url(url) }.into())
        }
    })
}
