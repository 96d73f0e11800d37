//! Describes the state of a broker's spool, in the same words for the broker's own health check and for tools.

use aquifer_types::Counted;
use indicatif::BinaryBytes;

/// The problems that a broker's spool metrics show, one sentence each.
pub fn spool_concerns(is_store_unavailable: bool, room_bytes: u64, unreadable_objects: u64) -> Vec<String> {
    let away = is_store_unavailable.then(|| match room_bytes {
        0 => "the object store is unavailable, and the spool is full".to_owned(),
        room => format!(
            "the object store is unavailable: records are being spooled, and the spool has {} free",
            BinaryBytes(room)
        ),
    });
    let unreadable = (unreadable_objects > 0).then(|| {
        let objects = Counted(unreadable_objects as usize, "object");
        format!(
            "{objects} not yet uploaded to the object store, with no spool replica on a live broker: start \
             the nodes that are down"
        )
    });
    away.into_iter().chain(unreadable).collect()
}
