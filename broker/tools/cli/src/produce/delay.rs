//! Reports why a write takes long. The client retries for a minute, and prints nothing itself.

use std::pin::pin;
use std::time::Duration;

use aquifer_kafka_client::Client;
use tokio::time::timeout;

use crate::output::note;
use crate::progress::Progress;

/// An ordinary change of a leader takes less time.
const SILENCE_LIMIT: Duration = Duration::from_secs(3);

/// Awaits a call of `client`. If the call takes long, prints the reason, and again whenever the reason changes.
pub(super) async fn explained<T>(client: &Client, progress: &Progress, call: impl Future<Output = T>) -> T {
    let mut call = pin!(call);
    // An earlier call has recovered from this error.
    client.take_retried_error();
    let mut reported = None;
    loop {
        if let Ok(result) = timeout(SILENCE_LIMIT, &mut call).await {
            return result;
        }
        let reason = match client.take_retried_error() {
            Some(error) => format!("{error}; retrying for up to {:?}", client.retry_limit()),
            None if reported.is_none() => "the broker has not responded yet".to_owned(),
            None => continue,
        };
        if reported.as_ref() != Some(&reason) {
            progress.suspend(|| note(&format!("aquifer: waiting to write: {reason}")));
            reported = Some(reason);
        }
    }
}
