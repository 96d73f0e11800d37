//! Counts successful logins, reads and writes. The first of a kind gets a line immediately, and later ones get a periodic summary.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;

use crate::event::{Actor, Event};

/// A summary is written early when it has this many offset ranges. Producers that share a partition have one for each batch.
const MAX_RANGES: usize = 1_000;
/// A client chooses its id in each request, and could otherwise fill the log.
const MAX_CLIENT_IDS: usize = 100;

/// A read or a write of one partition.
#[derive(Clone, Debug)]
pub struct Access {
    /// The partition's index.
    pub partition: i32,
    /// The offsets, if they are known.
    pub offsets: Option<RangeInclusive<i64>>,
    /// The size of the records.
    pub bytes: usize,
}

/// What one line reports beside its event.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Usage {
    #[serde(skip)]
    pub(crate) times: u64,
    #[serde(skip_serializing_if = "is_zero")]
    bytes: u64,
    /// For each partition, the first and the last offset of each range, in ascending order.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    offsets: BTreeMap<i32, Vec<[i64; 2]>>,
    #[serde(skip)]
    pub(crate) ranges: usize,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Usage {
    fn add(&mut self, access: Option<Access>) {
        self.times += 1;
        let Some(Access { partition, offsets, bytes }) = access else { return };
        self.bytes += bytes as u64;
        let Some((mut first, mut last)) = offsets.map(RangeInclusive::into_inner) else { return };
        let ranges = self.offsets.entry(partition).or_default();
        let from = ranges.partition_point(|range| range[1] < first - 1);
        let to = ranges.partition_point(|range| range[0] - 1 <= last);
        if from < to {
            (first, last) = (first.min(ranges[from][0]), last.max(ranges[to - 1][1]));
        }
        ranges.splice(from..to, [[first, last]]);
        self.ranges = self.ranges + 1 - (to - from);
    }
}

/// The counts of one event. Only the connections of one client share its lock.
#[derive(Debug)]
pub(crate) struct Counter {
    pub(crate) event: Event,
    /// `None` before the first use.
    usage: Mutex<Option<Usage>>,
}

impl Counter {
    /// Counts a use, and returns a usage that must be written now.
    pub(crate) fn add(&self, access: Option<Access>) -> Option<Usage> {
        let mut usage = self.usage.lock();
        let is_first = usage.is_none();
        let usage = usage.get_or_insert_default();
        usage.add(access);
        (is_first || usage.ranges >= MAX_RANGES).then(|| std::mem::take(usage))
    }
}

/// The counters of the clients that are connected, or that were active in the current period.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    counters: HashMap<Event, Arc<Counter>>,
    /// The client ids that each user at each address has begun to use in this period.
    client_ids: HashMap<(String, String), HashSet<String>>,
}

impl Counters {
    pub(crate) fn of(&mut self, mut event: Event) -> Arc<Counter> {
        let Actor { user, address, client_id, .. } = &mut event.actor;
        let known = self.client_ids.entry((user.clone(), address.clone())).or_default();
        if known.len() < MAX_CLIENT_IDS {
            known.insert(client_id.clone());
        } else if !known.contains(client_id) {
            "*".clone_into(client_id);
        }
        let counter = self.counters.entry(event);
        Arc::clone(
            counter.or_insert_with_key(|event| {
                Arc::new(Counter { event: event.clone(), usage: Mutex::default() })
            }),
        )
    }

    /// Ends the period, and returns its summaries.
    pub(crate) fn summaries(&mut self) -> Vec<(Event, Usage)> {
        let mut summaries = Vec::new();
        self.client_ids.clear();
        self.counters.retain(|event, counter| {
            // A connection may add to the counter until it has dropped its reference.
            let is_referenced = Arc::strong_count(counter) > 1;
            let usage = counter.usage.lock().as_mut().map(std::mem::take).filter(|usage| usage.times > 0);
            let was_used = usage.is_some();
            summaries.extend(usage.map(|usage| (event.clone(), usage)));
            was_used || is_referenced
        });
        summaries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn surplus_client_ids_share_a_counter() {
        let mut counters = Counters::default();
        for number in 0..1_000 {
            let actor = Actor { client_id: number.to_string(), ..Actor::default() };
            counters.of(Event { actor, ..Event::of_node("Read", String::new()) });
        }
        assert_eq!(counters.counters.len(), MAX_CLIENT_IDS + 1);
    }

    #[test]
    fn ranges_are_joined_only_where_they_touch() {
        let mut usage = Usage::default();
        for offsets in [10..=19, 30..=39, 0..=4, 20..=25, 50..=50, 24..=31, 10..=12] {
            usage.add(Some(Access { partition: 3, offsets: Some(offsets), bytes: 1 }));
        }
        let line = serde_json::to_string(&usage).expect("JSON");
        assert_eq!(
            (line.as_str(), usage.ranges),
            (r#"{"bytes":7,"offsets":{"3":[[0,4],[10,39],[50,50]]}}"#, 3)
        );
    }
}
