//! The spool, which carries an outage of the object store.

use std::fmt::Result;
use std::time::Duration;

use aquifer_stream::Streams;

use super::text::single;

pub(super) fn write(text: &mut String, streams: &Streams) -> Result {
    let Some(status) = streams.spool_status() else { return Ok(()) };
    let seconds = |time: Option<Duration>| time.map_or(0, |time| time.as_secs().max(1));
    let gauges = [
        (
            "aquifer_store_away_seconds",
            "For how long this broker has parked its objects in the spool; 0 while the store takes them.",
            seconds(streams.outage()),
        ),
        ("aquifer_spool_used_bytes", "Size of the files in this broker's spool.", status.used_bytes),
        (
            "aquifer_spool_room_bytes",
            "How much more this broker's spool can take; 0 once it is full.",
            status.room_bytes,
        ),
        (
            "aquifer_spool_full_in_seconds",
            "Estimate of when this broker's spool is full; 0 while it does not grow.",
            seconds(status.full_in),
        ),
        (
            "aquifer_spool_waiting_objects",
            "Objects of the cluster that lie in spools, and not in the store yet.",
            status.waiting_objects,
        ),
        ("aquifer_spool_waiting_bytes", "Bytes of those, each counted once.", status.waiting_bytes),
        (
            "aquifer_spool_stored_in_seconds",
            "Estimate of when the store has them all; 0 while they do not become fewer.",
            seconds(status.stored_in),
        ),
        (
            "aquifer_spool_single_copy_objects",
            "Those that only one live broker holds.",
            status.single_objects,
        ),
        (
            "aquifer_spool_unreadable_objects",
            "Those that no live broker holds: consumers wait for them.",
            status.unreadable_objects,
        ),
    ];
    gauges.into_iter().try_for_each(|(name, help, value)| single(text, name, false, help, value))?;
    let help = "Bytes that this broker uploaded from its spool.";
    single(text, "aquifer_spool_uploaded_bytes_total", true, help, streams.stats().caught_up_bytes)
}
