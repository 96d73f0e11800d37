//! The two files that a mirror keeps free for its rewrites.

use aquifer_wal::MirrorError;

use super::cluster::small;
use super::read_back::{Host, copy_of, frames_of};

/// The free space in files, rounded, at which a half-full mirror rejects a burst that arrives during one disk write.
async fn files_kept_free(is_trimmed: bool) -> u64 {
    let host = Host::new(small()).await;
    let burst = [(3, frames_of(3, 16, 60_000).await), (4, frames_of(4, 16, 60_000).await)];
    // This seal pins the oldest file without taking a window.
    host.store.seal(copy_of(9), 1_000).await.expect("sealed");
    for owner in [1, 2] {
        host.store(owner, &frames_of(owner, 16, 60_000).await).await;
    }
    host.store.retain(|segment| segment == 9 && !is_trimmed);
    let appended = burst.into_iter().try_for_each(|(owner, frames)| {
        let copy = host.store.begin(copy_of(owner))?;
        frames.into_iter().try_for_each(|frame| copy.append(frame))
    });
    assert!(matches!(appended, Err(MirrorError::Full { .. })), "{appended:?}");
    let file_bytes = small().file_bytes.expect("it is set");
    (host.store.usage().room_bytes + file_bytes / 2) / file_bytes
}

#[tokio::test(start_paused = true)]
async fn a_trimmed_file_counts_towards_the_reserve_before_its_trim_is_durable() {
    assert_eq!(files_kept_free(false).await, 2);
    assert_eq!(files_kept_free(true).await, 1);
}
