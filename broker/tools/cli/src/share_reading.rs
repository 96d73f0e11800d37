//! `aquifer consume --share-group`

use aquifer_kafka_client::{Acknowledgement, ConsumedRecord, ShareConsumer};
use clap::ValueEnum;

use crate::output::{Outcome, Printed};

/// The values of `--acknowledge`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Verdict {
    /// The record was processed.
    Accept,
    /// The record is delivered again, until its delivery count reaches the limit.
    Release,
    /// The record is not delivered again, and goes to the group's dead-letter topic if it has one.
    Reject,
}

/// Prints and acknowledges up to `limit` records. Leaves the group also after an error and after Ctrl-C.
pub(crate) async fn read(
    mut consumer: ShareConsumer<'_>,
    limit: u64,
    verdict: Verdict,
    mut print: impl AsyncFnMut(&[ConsumedRecord]) -> Printed,
) -> Outcome {
    let acknowledgement = match verdict {
        Verdict::Accept => Acknowledgement::Accept,
        Verdict::Release => Acknowledgement::Release,
        Verdict::Reject => Acknowledgement::Reject,
    };
    let mut interrupted = Box::pin(tokio::signal::ctrl_c());
    let reading = async {
        let mut left = limit;
        while left > 0 {
            // Only the poll is interrupted, so every printed record is acknowledged.
            let records = tokio::select! {
                records = consumer.poll(left) => records?,
                _ = &mut interrupted => break,
            };
            let printed = print(&records).await;
            if !matches!(printed, Ok(true)) {
                consumer.acknowledge(Acknowledgement::Release).await?;
                return printed.map(drop);
            }
            consumer.acknowledge(acknowledgement).await?;
            left = left.saturating_sub(records.len() as u64);
        }
        Ok(())
    };
    let outcome = Box::pin(reading).await;
    consumer.close().await;
    outcome
}
