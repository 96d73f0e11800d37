use std::fmt;

use aquifer_harness::{LIMIT, run_script};

/// A client counts as unaffected if each latency is at most this multiple of the control's, plus its margin.
const FACTOR: f64 = 10.0;
/// The names of the latencies in the order of `scripts/latency.py`, with their margins in milliseconds. The margins absorb
/// a stall of a busy machine. A client that has to wait behind other clients is delayed far longer.
const MARGINS: [(&str, f64); 4] = [
    ("produce p50", 500.0),
    ("produce p99", 3_000.0),
    ("end-to-end p50", 500.0),
    ("end-to-end p99", 3_000.0),
];

/// The latencies of a well-behaved client, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Latency([f64; 4]);

impl Latency {
    /// Creates the topic, and writes and reads 200 records per second.
    ///
    /// # Panics
    /// If a record is not acknowledged or not read.
    pub async fn measure(bootstrap: &str, topic: &str, seconds: u64) -> Self {
        let arguments = [bootstrap, topic, &seconds.to_string(), "200"];
        let lines = run_script("latency.py", &arguments, "latency", LIMIT).await;
        let numbers: Vec<f64> = lines[0].split(' ').filter_map(|word| word.parse().ok()).collect();
        Self(*numbers.first_chunk().expect("the script prints four latencies"))
    }

    /// Compares these latencies with `control`, which was measured on the same node without the fault.
    ///
    /// # Panics
    /// If one of them is much higher.
    pub fn assert_close_to(self, control: Self) {
        for (((name, margin), measured), baseline) in MARGINS.into_iter().zip(self.0).zip(control.0) {
            let bound = FACTOR * baseline + margin;
            assert!(measured <= bound, "{name} is over {bound:.0} ms: {self}; control: {control}");
        }
    }
}

impl fmt::Display for Latency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [produce_p50, produce_p99, p50, p99] = self.0;
        write!(f, "produce p50 {produce_p50} ms, p99 {produce_p99} ms, end-to-end p50 {p50} ms, p99 {p99} ms")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTROL: Latency = Latency([2.0, 15.0, 3.0, 20.0]);

    #[test]
    fn a_short_stall_is_within_the_bound() {
        Latency([10.0, 1_500.0, 12.0, 1_500.0]).assert_close_to(CONTROL);
    }

    #[test]
    #[should_panic(expected = "end-to-end p50 is over 530 ms")]
    fn a_consumer_that_always_waits_exceeds_the_bound() {
        Latency([2.0, 15.0, 1_000.0, 2_000.0]).assert_close_to(CONTROL);
    }
}
