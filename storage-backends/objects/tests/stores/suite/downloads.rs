use aquifer_objects::{Effect, ErrorKind, Operation, Store};

use super::{Subject, pattern};

/// The GET requests, the bytes that they returned, and the retries of all requests.
fn counters(store: &Store) -> [u64; 3] {
    let metrics = store.metrics();
    let gets = &metrics.operations[Operation::Get as usize];
    [gets.attempts, gets.bytes, metrics.retries]
}

pub(crate) async fn a_download_is_one_request(subject: &Subject) {
    let (store, whole) = (&subject.store, pattern(9, 5 << 20));
    store.put_new("downloads/long", vec![whole.clone()]).await.expect("it is new");
    let lengths = [1, 16_000, 0, 200_000, 1 << 20, 3, (2 << 20) + 1, 131_072, 16_000];
    let (start, total) = (4097, lengths.iter().sum::<usize>());
    let before = counters(store);
    let mut download = store.download("downloads/long", start as u64..(start + total) as u64);
    let mut position = start;
    for length in lengths {
        let read = download.read(length).await.expect("it is there");
        assert!(read == whole.slice(position..position + length), "{length} bytes at {position}");
        assert_eq!(store.metrics().download_bytes_in_flight, 0);
        position += length;
    }
    let after = counters(store);
    let [gets, bytes, retries] = [0, 1, 2].map(|counter| after[counter] - before[counter]);
    assert_eq!((gets, bytes), (1 + retries, total as u64));
}

pub(crate) async fn a_download_stays_within_its_range_and_its_object(subject: &Subject) {
    let (store, whole) = (&subject.store, pattern(9, 1000));
    store.put_new("downloads/short", vec![whole.clone()]).await.expect("it is new");
    let mut download = store.download("downloads/short", 10..20);
    assert_eq!(download.read(11).await.expect_err("past the range").kind, ErrorKind::Invalid);
    assert_eq!(download.read(10).await.expect("it is there"), whole.slice(10..20));
    assert_eq!(download.read(1).await.expect_err("past the range").kind, ErrorKind::Invalid);
    for range in [0..1001, 1000..1001, 5000..6000] {
        let error = store.download("downloads/short", range.clone()).read(1).await.expect_err("past the end");
        assert_eq!((error.kind, error.effect), (ErrorKind::Truncated, Effect::None), "{range:?}: {error}");
    }
    let error = store.download("downloads/absent", 0..1).read(1).await.expect_err("never written");
    assert_eq!(error.kind, ErrorKind::NotFound);
}
