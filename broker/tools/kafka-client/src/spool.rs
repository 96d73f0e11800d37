//! Describes the state of a broker's spool, in the same words for the broker's own health check and for tools.

use aquifer_types::Counted;
use indicatif::BinaryBytes;

/// What needs attention by the numbers of a broker's spool, a sentence each.
pub fn spool_concerns(is_store_away: bool, room_bytes: u64, unreadable_objects: u64) -> Vec<String> {
    let away = is_store_away.then(|| match room_bytes {
        0 => "the object store is away, and the spool is full".to_owned(),
        room => format!(
            "the object store is away: records wait in the spool, which has room for {} more",
            BinaryBytes(room)
        ),
    });
    let unreadable = (unreadable_objects > 0).then(|| {
        let objects = Counted(unreadable_objects as usize, "object");
        format!(
            "no live broker holds {objects} that the object store has not yet: start the nodes that are down"
        )
    });
    away.into_iter().chain(unreadable).collect()
}
