use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

fn transaction(producer_id: i64, first_offset: i64, last_offset: i64) -> AbortedTransaction {
    AbortedTransaction { producer_id, first_offset, last_offset }
}

/// A meta stream: chunks by entry, and the next entry.
#[derive(Default)]
struct MetaStream {
    chunks: BTreeMap<u64, Bytes>,
    start: u64,
    end: u64,
}

impl MetaStream {
    /// Commits a checkpoint and performs the cleanup. Returns the state that the checkpoint restores.
    fn commit(&mut self, aborted: &mut Aborted) -> Aborted {
        let Attachments { payloads, oldest_entry, .. } = aborted.attach(self.end);
        self.start = oldest_entry.unwrap_or(self.end);
        let entries = payloads.len() as u64 + 1;
        self.chunks.extend((self.end..).zip(payloads));
        self.chunks = self.chunks.split_off(&self.start);
        self.end += entries;
        let mut out = Writer::default();
        aborted.write(&mut out);
        for entry in aborted.committed(self.end, out.0.len() as u64) {
            aborted.rewrite(entry, &self.chunks[&entry]);
        }
        Aborted::read(&mut Reader(&out.0)).unwrap()
    }

    fn between(&self, aborted: &Aborted, from: i64, end: i64) -> Vec<AbortedTransaction> {
        let mut selection = aborted.select(from, end);
        for chunk in &mut selection.chunks {
            chunk.payload.get_or_insert_with(|| self.chunks[&chunk.entry.unwrap()].clone());
        }
        selection.in_memory().unwrap()
    }
}

#[test]
fn a_range_query_returns_the_overlapping_transactions() {
    let mut aborted = Aborted::default();
    aborted.push(transaction(1, 5, 9));
    aborted.push(transaction(2, 2, 12));
    aborted.push(transaction(3, 13, 15));
    aborted.form_chunks(2);
    let producers = |from, end| -> Vec<i64> {
        aborted.select(from, end).in_memory().unwrap().iter().map(|it| it.producer_id).collect()
    };
    assert!(producers(0, 2).is_empty());
    assert_eq!(producers(0, 3), [2]);
    assert_eq!(producers(9, 10), [1, 2], "a marker counts: it ends what the consumer skips");
    assert_eq!(producers(10, 14), [2, 3]);
    assert!(producers(16, 99).is_empty());
}

#[test]
fn outdated_checkpoints_and_chunks_in_memory_stay_bounded() {
    let (mut aborted, mut stream) = (Aborted::default(), MetaStream::default());
    for offset in 0..200_000 {
        aborted.push(transaction(7, 2 * offset, 2 * offset + 1));
    }
    aborted.form_chunks(8_000);
    stream.commit(&mut aborted);
    for _ in 0..200 {
        stream.commit(&mut aborted);
        assert!(
            stream.end - stream.start <= 25 + 2 * (SPARE_CHECKPOINTS + 10),
            "{}",
            stream.end - stream.start
        );
        assert!(aborted.chunks.iter().filter(|chunk| chunk.payload.is_some()).count() <= 4);
    }
    assert_eq!(stream.between(&aborted, 0, i64::MAX).len(), 200_000);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// For any overlaps and trims, a range query returns the same transactions as a full scan, before and
    /// after a checkpoint.
    #[test]
    fn a_range_query_equals_a_full_scan(
        steps in prop::collection::vec((0..6i64, 1..40i64, 0..12u8), 0..300),
        length in 1..20usize,
        from in 0..900i64,
        width in 0..200i64,
        trimmed in 0..900i64,
    ) {
        let (mut aborted, mut stream) = (Aborted::default(), MetaStream::default());
        let (mut all, mut last) = (Vec::new(), 0);
        for (id, (gap, span, action)) in (0..).zip(steps) {
            last += gap + 1;
            all.push(transaction(id, (last - span).max(0), last));
            aborted.push(all[all.len() - 1]);
            aborted.form_chunks(length);
            match action {
                0 => aborted = stream.commit(&mut aborted),
                1..=3 => drop(stream.commit(&mut aborted)),
                // A checkpoint that is discarded.
                4 => drop(aborted.attach(stream.end)),
                _ => {}
            }
        }
        let end = from + width;
        let reaches = |one: &&AbortedTransaction| one.last_offset >= from && one.first_offset < end;
        let expected: Vec<_> = all.iter().filter(reaches).copied().collect();
        prop_assert_eq!(&stream.between(&aborted, from, end), &expected);
        let mut unattached = Aborted { chunks: VecDeque::new(), recent: all };
        unattached.form_chunks(length);
        prop_assert_eq!(&stream.between(&Aborted::from(Vec::from(unattached)), from, end), &expected);
        aborted.trim(trimmed.min(from));
        let restored = stream.commit(&mut aborted);
        prop_assert_eq!(&stream.between(&restored, from, end), &expected);
        aborted.trim(i64::MAX);
        prop_assert!(aborted.is_empty());
    }
}
