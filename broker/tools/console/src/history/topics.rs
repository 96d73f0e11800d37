//! The traffic of each topic on one broker over time, in bounded memory.

use std::collections::{HashMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::MINUTE_MS;

/// A sample keeps the busiest topics, and those whose charts were requested.
const MAX_BUSIEST: usize = 1000;
/// The most recently requested topics are kept however little traffic they have.
const MAX_REQUESTED: usize = 100;
/// The samples that are kept in full resolution: 16 minutes.
const FINE_SAMPLES: usize = 96;
/// The samples of one minute that are kept: six hours.
const COARSE_SAMPLES: usize = 360;

/// Bytes in, records in, bytes out, and bytes out that were older than the log cache; since the broker's start.
pub type TopicCounters = [u64; 4];

/// The rates per second, in the order of [`TopicCounters`].
pub type TopicTraffic = [f32; 4];

/// The traffic of a topic on one broker during one sample. Nodes exchange it as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct TopicPoint {
    /// Its beginning, in milliseconds since 1970.
    pub begin_ms: i64,
    /// Its end.
    pub at_ms: i64,
    /// `None` if the topic was not kept because too many other topics were busier.
    pub traffic: Option<TopicTraffic>,
}

/// The last hours of the topics of a broker. `K` identifies a topic.
#[derive(Debug)]
pub struct TopicHistory<K> {
    fine: Tier<K>,
    coarse: Tier<K>,
    /// All topics with traffic in the last sample.
    current: Option<Vec<(K, TopicTraffic)>>,
    /// The most recent request is last.
    requested: VecDeque<K>,
}

#[derive(Debug)]
struct Tier<K> {
    last: Option<(i64, HashMap<K, TopicCounters>)>,
    samples: VecDeque<Sample<K>>,
}

#[derive(Debug)]
struct Sample<K> {
    begin_ms: i64,
    at_ms: i64,
    /// Sorted by topic.
    topics: Box<[(K, TopicTraffic)]>,
    /// Whether a topic that is absent had no traffic.
    is_complete: bool,
}

impl<K> Default for TopicHistory<K> {
    fn default() -> Self {
        let tier = || Tier { last: None, samples: VecDeque::new() };
        Self { fine: tier(), coarse: tier(), current: None, requested: VecDeque::new() }
    }
}

impl<K: Copy + Ord + std::hash::Hash> TopicHistory<K> {
    /// Takes the counters at `now_ms`. They must not restart when a partition moves.
    pub fn add(&mut self, now_ms: i64, counters: HashMap<K, TopicCounters>) {
        let minute = |ms: i64| ms.div_euclid(MINUTE_MS);
        if self.coarse.last.as_ref().is_none_or(|(then_ms, _)| minute(*then_ms) != minute(now_ms)) {
            self.coarse.add(now_ms, counters.clone(), &self.requested, COARSE_SAMPLES);
        }
        self.current = self.fine.add(now_ms, counters, &self.requested, FINE_SAMPLES);
    }

    /// The topics that had traffic in the last sample; `None` before the first sample.
    pub fn current(&self) -> Option<&[(K, TopicTraffic)]> {
        self.current.as_deref()
    }

    /// The points of a topic since `since_ms`. Later samples keep the topic even if it is not among the busiest.
    pub fn request(&mut self, topic: K, since_ms: i64) -> Vec<TopicPoint> {
        self.requested.retain(|other| *other != topic);
        self.requested.push_back(topic);
        if self.requested.len() > MAX_REQUESTED {
            self.requested.pop_front();
        }
        let fine_from = self.fine.samples.front().map_or(i64::MAX, |first| first.begin_ms);
        // The last minute that is used overlaps the first fine samples, and replaces them.
        let is_needed = |sample: &&Sample<K>| since_ms < fine_from && sample.begin_ms < fine_from;
        let coarse: Vec<_> = self.coarse.samples.iter().filter(is_needed).collect();
        let coarse_to = coarse.last().map_or(i64::MIN, |last| last.at_ms);
        let fine = self.fine.samples.iter().filter(|sample| sample.begin_ms >= coarse_to);
        let samples = coarse.into_iter().chain(fine).filter(|sample| sample.at_ms >= since_ms);
        let points = samples.map(|Sample { begin_ms, at_ms, topics, is_complete }| {
            let found = topics.binary_search_by_key(&topic, |(key, _)| *key).ok().map(|at| topics[at].1);
            TopicPoint {
                begin_ms: *begin_ms,
                at_ms: *at_ms,
                traffic: found.or(is_complete.then_some([0.0; 4])),
            }
        });
        points.collect()
    }
}

impl<K: Copy + Ord + std::hash::Hash> Tier<K> {
    /// Adds a sample, and returns all topics that had traffic in it.
    fn add(
        &mut self,
        at_ms: i64,
        counters: HashMap<K, TopicCounters>,
        requested: &VecDeque<K>,
        max_samples: usize,
    ) -> Option<Vec<(K, TopicTraffic)>> {
        let previous = self.last.take();
        let (_, now) = &*self.last.insert((at_ms, counters));
        let (begin_ms, then) = previous.filter(|(then_ms, _)| *then_ms < at_ms)?;
        let seconds = (at_ms - begin_ms) as f32 / 1000.0;
        let traffic = |topic: &K| -> TopicTraffic {
            let [now, then] = [now, &then].map(|counters| counters.get(topic).copied().unwrap_or_default());
            std::array::from_fn(|at| now[at].saturating_sub(then[at]) as f32 / seconds)
        };
        let bytes = |[bytes_in, _, bytes_out, _]: &TopicTraffic| bytes_in + bytes_out;
        let mut active: Vec<_> =
            now.keys().map(|topic| (*topic, traffic(topic))).filter(|(_, it)| bytes(it) > 0.0).collect();
        let is_complete = active.len() <= MAX_BUSIEST;
        if !is_complete {
            active
                .select_nth_unstable_by(MAX_BUSIEST, |one, other| bytes(&other.1).total_cmp(&bytes(&one.1)));
        }
        let mut topics: Vec<_> = active.iter().take(MAX_BUSIEST).copied().collect();
        topics.extend(requested.iter().map(|topic| (*topic, traffic(topic))));
        topics.sort_unstable_by_key(|(topic, _)| *topic);
        topics.dedup_by_key(|(topic, _)| *topic);
        if self.samples.len() == max_samples {
            self.samples.pop_front();
        }
        self.samples.push_back(Sample { begin_ms, at_ms, topics: topics.into(), is_complete });
        Some(active)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Topic `n` receives `n` bytes per second.
    fn add(history: &mut TopicHistory<u64>, round: u64, topics: u64) {
        let counters = (0..topics).map(|topic| (topic, [topic * round * 10, 0, 0, 0]));
        history.add(round.cast_signed() * 10_000, counters.collect());
    }

    #[test]
    fn hours_of_points_are_contiguous_and_bounded() {
        let mut history = TopicHistory::default();
        (0..2503).for_each(|round| add(&mut history, round, 3));
        let points = history.request(2, 0);
        assert!(points.len() <= FINE_SAMPLES + COARSE_SAMPLES);
        assert!(points.windows(2).all(|pair| pair[0].at_ms == pair[1].begin_ms));
        assert!(points.iter().all(|point| point.traffic == Some([2.0, 0.0, 0.0, 0.0])));
        assert!(25_020_000 - points[0].begin_ms >= 6 * 60 * MINUTE_MS);
        assert_eq!(history.request(0, 25_020_000)[0].traffic, Some([0.0; 4]), "an idle topic");
    }

    #[test]
    fn a_quiet_topic_among_many_is_unknown_until_its_chart_is_requested() {
        let mut history = TopicHistory::default();
        (0..2).for_each(|round| add(&mut history, round, 100_000));
        assert_eq!(history.fine.samples[0].topics.len(), MAX_BUSIEST);
        assert_eq!(history.current().map(<[_]>::len), Some(99_999));
        assert_eq!(history.request(5, 0)[0].traffic, None);
        assert!(history.request(99_000, 0)[0].traffic.is_some());
        add(&mut history, 2, 100_000);
        assert_eq!(history.request(5, 0)[1].traffic, Some([5.0, 0.0, 0.0, 0.0]));
    }
}
