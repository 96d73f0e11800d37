//! Runs the asynchronous part of a command.

use std::error::Error;
use std::pin::Pin;

use aquifer_daemon::runtime;
use tokio::runtime::Runtime;

/// Runs a command that connects to a cluster.
pub(crate) fn ask<T>(work: impl Future<Output = Result<T, Box<dyn Error>>>) -> Result<T, Box<dyn Error>> {
    let runtime = runtime()?;
    let outcome = block_on(&runtime, work);
    // A pending read of standard input must not keep the process from exiting.
    runtime.shutdown_background();
    outcome
}

/// Runs `work` as a trait object, so that the runtime's generic code is not compiled again for each command.
pub(crate) fn block_on<T>(runtime: &Runtime, work: impl Future<Output = T>) -> T {
    let work: Pin<Box<dyn Future<Output = T>>> = Box::pin(work);
    runtime.block_on(work)
}
