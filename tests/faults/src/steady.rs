use std::fmt;
use std::time::Duration;

use aquifer_harness::Script;

/// Time limit for one script command, including interruptions.
const LIMIT: Duration = Duration::from_secs(120);

/// A constant-rate producer that measures the gaps between acknowledgements.
#[derive(Debug)]
pub struct Steady(Script);

/// A topic, and what is written to it.
#[derive(Clone, Copy, Debug)]
pub struct Flow {
    /// The number of partitions.
    pub partitions: u32,
    /// The number of partitions that are written to.
    pub written: u32,
    /// Records per second for each written partition.
    pub per_second: u32,
    /// The initial size of each written partition.
    pub fill_mib: u32,
}

impl Steady {
    /// Makes a topic and begins to write to it.
    pub async fn start(bootstrap: &str, topic: &str, flow: Flow) -> Self {
        let Flow { partitions, written, per_second, fill_mib } = flow;
        let numbers = [partitions, written, per_second, fill_mib].map(|number| number.to_string());
        let [partitions, written, per_second, fill_mib] = numbers.each_ref().map(String::as_str);
        let arguments = [bootstrap, topic, partitions, written, per_second, fill_mib];
        let mut script = Script::start("steady.py", &arguments).await;
        script.expect("going", FILLED).await;
        Self(script)
    }

    /// Waits for `records` more acknowledgements in each written partition.
    pub async fn flows(&mut self, records: u32) {
        self.0.tell(&format!("each {records}")).await;
        self.0.expect("flows", LIMIT).await;
    }

    /// Resets the measured gaps.
    pub async fn mark(&mut self) {
        self.0.tell("mark").await;
        self.0.expect("marked", LIMIT).await;
    }

    /// The longest time between two acknowledgements since [`Self::mark`], for each written partition.
    pub async fn gaps(&mut self) -> Vec<Duration> {
        self.numbers("gaps").await.into_iter().map(Duration::from_millis).collect()
    }

    /// Who leads each partition.
    ///
    /// # Panics
    /// If one has no leader.
    pub async fn leaders(&mut self) -> Vec<u16> {
        let leaders = self.numbers("leaders").await.into_iter();
        leaders.map(|node| u16::try_from(node).expect("a node's id")).collect()
    }

    async fn numbers(&mut self, word: &str) -> Vec<u64> {
        self.0.tell(word).await;
        let said = self.0.expect(word, LIMIT).await;
        said.split(' ').map(|number| number.parse().expect("a number")).collect()
    }

    /// Stops the producer, checks that all records were acknowledged, and returns their number.
    ///
    /// # Panics
    /// If the script reports no number.
    pub async fn end(mut self) -> u64 {
        self.0.tell("enough").await;
        self.0.expect("ended", LIMIT).await.parse().expect("a number")
    }
}

/// Time limit for filling the partitions.
const FILLED: Duration = Duration::from_secs(1_800);

/// The durations of a repeated operation.
#[derive(Clone, Debug, Default)]
pub struct Times(Vec<Duration>);

impl Times {
    /// Records one duration.
    pub fn add(&mut self, time: Duration) {
        self.0.push(time);
        self.0.sort_unstable();
    }

    fn percentile(&self, percent: usize) -> Duration {
        let last = self.0.len().saturating_sub(1);
        self.0.get((self.0.len() * percent / 100).min(last)).copied().unwrap_or_default()
    }
}

impl Extend<Duration> for Times {
    fn extend<I: IntoIterator<Item = Duration>>(&mut self, times: I) {
        times.into_iter().for_each(|time| self.add(time));
    }
}

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [half, most, longest] = [50, 99, 100].map(|percent| self.percentile(percent).as_millis());
        write!(f, "p50 {half} ms, p99 {most} ms, at most {longest} ms ({} times)", self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_computed_from_the_recorded_times() {
        let mut times = Times::default();
        assert_eq!(times.to_string(), "p50 0 ms, p99 0 ms, at most 0 ms (0 times)");
        times.extend((1..=100).rev().map(Duration::from_millis));
        assert_eq!(times.to_string(), "p50 51 ms, p99 100 ms, at most 100 ms (100 times)");
    }
}
